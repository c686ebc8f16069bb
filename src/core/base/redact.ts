/** Makes untrusted text safe to display by removing secrets, control characters and bidirectional overrides. */

export const REDACTED = '[secret]'

const NETWORK_TOKEN = /()muster1[1-9A-HJ-NP-Za-km-z]{20,}/g

/**
 * Patterns that match secrets. Capture group 1 is a prefix that stays visible. Avoid repetitions that backtrack without
 * a bound, because any pod can write the log lines that are scanned (ReDoS).
 */
const SECRET_PATTERNS: readonly RegExp[] = [
  NETWORK_TOKEN,
  /()\/key\/swarm\/psk\S*[\s\S]*/g,
  /()-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----[\s\S]*?(?:-----END [A-Z0-9 ]*PRIVATE KEY-----|$)/g,
  // Base64-encoded PEM keys, as in kubeconfigs. This also matches certificates, which have the same prefix.
  /()\bLS0tLS1CRUdJTi[\w+/=-]{20,}/g,
  // Tokens of k3s (with or without the CA hash), kubeadm bootstrap tokens, and service account tokens.
  /()K10[0-9a-f]{64}::\S+/g,
  /()\b[a-z0-9]{6}\.[a-z0-9]{16}\b/g,
  /()(?<![\w-])eyJ[\w-]{10,}\.[\w-]+\.[\w-]*/g,
  /(\b(?:Basic|Bearer)\s+)[\w.~+/=-]{8,}/gi,
  // Passwords in connection strings: postgres://user:password@host and user:password@tcp(host).
  /(:\/\/[^\s/@:]{0,256}:)(?!\d+\/)[^\s"']{1,128}(?=@)/g,
  /((?<![\w.-])[\w.-]{1,64}:)[^\s"'@]{1,128}(?=@(?:tcp|unix)\()/g,
]

/** Matches the value after a key such as `token` or `password`. Group 1, the key, is not redacted. */
const NAMED_SECRET =
  /((?:token|password|passwd|passphrase|secret|psk|(?:private|secret|access|preshared)[-_ ]?key|client-key-data)\\?["']?\s*[=:]\s*)(?:\\?"[^"]*"?|'[^']*'?|[^\s,;&"'}]+)/gi

const redactPatterns = (text: string): string =>
  SECRET_PATTERNS.reduce((redacted, pattern) => redacted.replace(pattern, `$1${REDACTED}`), text)

export const redactSecrets = (text: string): string =>
  redactPatterns(text).replace(NAMED_SECRET, `$1${REDACTED}`)

/** Matches a colon that is followed by prose or a command instead of a secret value. */
const PROSE_AFTER_COLON = /^: `?[a-z]{1,12},? /

/**
 * Like {@link redactSecrets}, but preserves prose such as “… prints the token: write it into …”. Never use this
 * function for program output, where a password may look like an ordinary word.
 */
export const redactMusterMessage = (text: string): string =>
  redactPatterns(text).replace(NAMED_SECRET, (match, name: string, offset: number, fullText: string) =>
    PROSE_AFTER_COLON.test(fullText.slice(offset + name.length - 2)) ? match : `${name}${REDACTED}`,
  )

const WHITESPACE = /[\s\p{Zl}\p{Zp}]+/gu
/** Matches Unicode control and format characters. */
const INVISIBLE = /[\p{Cc}\p{Cf}]/gu

/** Reduces text to a single line of printable characters. */
export const printableText = (text: string): string =>
  text.toWellFormed().replace(WHITESPACE, ' ').replace(INVISIBLE, '')

/** Redacts only network tokens. Use it for muster's own messages, which {@link redactSecrets} would garble. */
export const plainText = (text: string): string => printableText(text).replace(NETWORK_TOKEN, REDACTED)

/** Sanitises user text that every member can read, such as the reason given for a command. */
export const redactedText = (text: string): string => redactSecrets(printableText(text))

interface Author {
  readonly who: string
  readonly why: string | null
}

/** Redacts a command's author and reason, which an older release may have stored in the plan unredacted. */
export const redactedAuthor = <T extends Author>(author: T): T => ({
  ...author,
  who: redactedText(author.who),
  why: author.why === null ? null : redactedText(author.why),
})

/** Applies `transform` to every string in a value, including those in nested arrays and objects. */
export const mapTexts = <T>(value: T, transform: (text: string) => string): T =>
  mapStrings(value, transform) as T

function mapStrings(value: unknown, transform: (text: string) => string): unknown {
  if (typeof value === 'string') return transform(value)
  if (Array.isArray(value)) return value.map((item) => mapStrings(item, transform))
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, mapStrings(item, transform)]))
}

/**
 * Escapes the control characters in a line, to prevent terminal injection. JSON.stringify does not escape
 * DEL, U+0080 to U+009F or bidirectional controls.
 */
export const escapeControls = (line: string): string =>
  line.replace(/(?!\n$)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) =>
    character
      .split('')
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
      .join(''),
  )
