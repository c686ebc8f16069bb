/** Makes text from others safe to show: people paste tokens, and one character can reverse all after it. */

export const REDACTED = '[secret]'

const TOKEN = /()muster1[1-9A-HJ-NP-Za-km-z]{20,}/g

/** Group 1 is kept. Bound repeats that could start at many places: anyone with a pod can write log lines. */
const SECRET_PATTERNS: readonly RegExp[] = [
  TOKEN,
  /()\/key\/swarm\/psk\S*[\s\S]*/g,
  /()-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----[\s\S]*?(?:-----END [A-Z0-9 ]*PRIVATE KEY-----|$)/g,
  // The same in base64, as in kubeconfigs. Certificates begin alike.
  /()\bLS0tLS1CRUdJTi[\w+/=-]{20,}/g,
  // Tokens of k3s (with and without the CA hash), of kubeadm (also in k3s and k0s), of service accounts.
  /()K10[0-9a-f]{64}::\S+/g,
  /()\b[a-z0-9]{6}\.[a-z0-9]{16}\b/g,
  /()(?<![\w-])eyJ[\w-]{10,}\.[\w-]+\.[\w-]*/g,
  /(\b(?:Basic|Bearer)\s+)[\w.~+/=-]{8,}/gi,
  // postgres://user:password@host, user:password@tcp(host).
  /(:\/\/[^\s/@:]{0,256}:)(?!\d+\/)[^\s"']{1,128}(?=@)/g,
  /((?<![\w.-])[\w.-]{1,64}:)[^\s"'@]{1,128}(?=@(?:tcp|unix)\()/g,
]

/** A value after a name such as `token`. Group 1 is kept. */
const NAMED_SECRET =
  /((?:token|password|passwd|passphrase|secret|psk|(?:private|secret|access|preshared)[-_ ]?key|client-key-data)\\?["']?\s*[=:]\s*)(?:\\?"[^"]*"?|'[^']*'?|[^\s,;&"'}]+)/gi

const withoutShapes = (text: string): string =>
  SECRET_PATTERNS.reduce((shown, shape) => shown.replace(shape, `$1${REDACTED}`), text)

export const redactSecrets = (text: string): string =>
  withoutShapes(text).replace(NAMED_SECRET, `$1${REDACTED}`)

/** After a colon, a short word or the start of a command, with more to follow. */
const SENTENCE_GOES_ON = /^: `?[a-z]{1,12},? /

/**
 * Like {@link redactSecrets}, but keeps the words of “… prints the token: write it into …”. Never use it for a
 * program's output, where a password may look like such a word.
 */
export const redactOwnSentence = (text: string): string =>
  withoutShapes(text).replace(NAMED_SECRET, (found, name: string, at: number, whole: string) =>
    SENTENCE_GOES_ON.test(whole.slice(at + name.length - 2)) ? found : `${name}${REDACTED}`,
  )

const SPACE = /[\s\p{Zl}\p{Zp}]+/gu
/** Control and format characters. */
const UNSEEN = /[\p{Cc}\p{Cf}]/gu

/** One line of printable characters. */
export const printableText = (text: string): string =>
  text.toWellFormed().replace(SPACE, ' ').replace(UNSEEN, '')

/** For muster's own sentences, which {@link redactSecrets} would garble: “with this token: …”. */
export const plainText = (text: string): string => printableText(text).replace(TOKEN, REDACTED)

/** For commands' reasons, which everyone can read. */
export const redactedText = (text: string): string => redactSecrets(printableText(text))

interface By {
  readonly who: string
  readonly why: string | null
}

/** An older release may have put the text into the plan unchanged. */
export const redactedAuthor = <T extends By>(by: T): T => ({
  ...by,
  who: redactedText(by.who),
  why: by.why === null ? null : redactedText(by.why),
})

export const mapTexts = <T>(value: T, change: (text: string) => string): T => changed(value, change) as T

function changed(value: unknown, change: (text: string) => string): unknown {
  if (typeof value === 'string') return change(value)
  if (Array.isArray(value)) return value.map((item) => changed(item, change))
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, changed(item, change)]))
}
