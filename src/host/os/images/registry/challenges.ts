/**
 * Parses the challenges of an HTTP 401 (RFC 9110, section 11.6.1). There may be several, even in one header:
 * Gitea sends `Bearer realm="https://…",service="…"` and `Basic`.
 */
export interface AuthChallenge {
  /** In lower case, such as `bearer`. */
  readonly scheme: string
  /** By lower-case names. */
  readonly parameters: ReadonlyMap<string, string>
}

const TOKEN = String.raw`[\w!#$%&'*+.^${'`'}|~-]+`
const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`
/** An unclosed quote takes all the rest. */
const ELEMENT = /(?:"(?:[^"\\]|\\.?)*(?:"|$)|[^",])+/g
/** Some servers omit required quotes: `realm=https://…`. */
const PART = new RegExp(
  String.raw`^(?:(?<scheme>${TOKEN})(?:\s+|$))?(?:(?<name>${TOKEN})\s*=\s*(?<value>${QUOTED}|[^\s"]+))?$`,
)
/** A value without a name (token68), as in `Negotiate YII=`. */
const WITH_VALUE = new RegExp(String.raw`^(?<scheme>${TOKEN})\s+[\w.~+/-]+=*$`)

export function parseChallenges(header: string): AuthChallenge[] {
  const challenges: AuthChallenge[] = []
  let parameters = new Map<string, string>()
  for (const [element] of header.matchAll(ELEMENT)) {
    const text = element.trim()
    if (text === '') continue
    const { scheme, name, value } = (WITH_VALUE.exec(text) ?? PART.exec(text))?.groups ?? {}
    // Parameters after an unreadable element belong to no known scheme.
    if (scheme !== undefined || name === undefined) parameters = new Map()
    if (scheme !== undefined) challenges.push({ scheme: scheme.toLowerCase(), parameters })
    if (name !== undefined && value !== undefined) parameters.set(name.toLowerCase(), unquoted(value))
  }
  return challenges
}

const unquoted = (value: string): string =>
  value.startsWith('"') ? value.slice(1, -1).replaceAll(/\\(.)/g, '$1') : value
