/**
 * Parses the challenges of an HTTP 401 (RFC 9110, section 11.6.1). There may be several, even in one header:
 * Gitea sends `Bearer realm="https://…",service="…"` and `Basic`.
 */
export interface AuthChallenge {
  /** The authentication scheme in lower case, such as `bearer`. */
  readonly scheme: string
  /** The challenge's parameters, keyed by lower-case name. */
  readonly parameters: ReadonlyMap<string, string>
}

const TOKEN = String.raw`[\w!#$%&'*+.^${'`'}|~-]+`
const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`
/** Matches one comma-separated element of a WWW-Authenticate header. An unclosed quote extends to the header's end. */
const ELEMENT = /(?:"(?:[^"\\]|\\.?)*(?:"|$)|[^",])+/g
/** Matches an HTTP authentication scheme, a parameter, or both, as in `Bearer realm="…"`. Some servers omit quotes. */
const SCHEME_OR_PARAMETER = new RegExp(
  String.raw`^(?:(?<scheme>${TOKEN})(?:\s+|$))?(?:(?<name>${TOKEN})\s*=\s*(?<value>${QUOTED}|[^\s"]+))?$`,
)
/** Matches a scheme followed by an unnamed value (token68), as in `Negotiate YII=`. */
const SCHEME_WITH_VALUE = new RegExp(String.raw`^(?<scheme>${TOKEN})\s+[\w.~+/-]+=*$`)

export function parseChallenges(header: string): AuthChallenge[] {
  const challenges: AuthChallenge[] = []
  let parameters = new Map<string, string>()

  for (const [element] of header.matchAll(ELEMENT)) {
    const text = element.trim()
    if (text === '') continue
    const { scheme, name, value } =
      (SCHEME_WITH_VALUE.exec(text) ?? SCHEME_OR_PARAMETER.exec(text))?.groups ?? {}

    // Start a new parameter map at each authentication scheme, and also at a malformed part of the header. Otherwise
    // the parameters after the malformed part would be attributed to the previous scheme.
    if (scheme !== undefined || name === undefined) parameters = new Map()
    if (scheme !== undefined) challenges.push({ scheme: scheme.toLowerCase(), parameters })
    if (name !== undefined && value !== undefined) parameters.set(name.toLowerCase(), unquoted(value))
  }
  return challenges
}

const unquoted = (value: string): string =>
  value.startsWith('"') ? value.slice(1, -1).replaceAll(/\\(.)/g, '$1') : value
