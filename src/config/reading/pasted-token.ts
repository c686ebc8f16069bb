/** Extracts the network token from pasted text, despite line wrapping, quotes, `NAME=`, prompts or JSON. */
import { parseToken, TokenError } from '../../core/base/token.ts'
import { readEdgevpnToken } from './edgevpn.ts'
import { bareValue } from './pasted-text.ts'

const WHITESPACE = /[\s\u00A0\u00AD\u200B-\u200F\u2028\u2029\u2060\uFEFF]+/g
const MUSTER_TOKEN = /muster1[1-9A-HJ-NP-Za-km-z]+/g
const BASE64 = /^[A-Za-z0-9+/_-]+={0,2}$/
/** The prefix of every EdgeVPN token, which is `otp` in base64. */
const EDGEVPN = 'b3Rw'
const TEXT_MAX = 16_384
const LINES_MAX = 64

export function bareToken(text: string): string {
  const found = tokenAsWritten(text)
  if (text.length > TEXT_MAX || readEdgevpnToken(found)?.missing.length === 0) return found
  // Undo the quoted-printable encoding of email, which ends each wrapped line with = and writes a real = as =3D.
  const decoded = tokenAsWritten(
    text
      .replace(/=\s+/g, '')
      .replaceAll('=3D', '=')
      .replace(/=(20|0[9AD])/g, ' '),
  )
  return readEdgevpnToken(decoded)?.missing.length === 0 ? decoded : found
}

/**
 * Extracts a network token from pasted text, without undoing the quoted-printable encoding of email. Release 3613af61
 * read tokens this way, so existing clusters may use the result as their token.
 */
export function tokenAsWritten(text: string): string {
  if (text.length > TEXT_MAX) return text
  const own = [
    ...(text.match(MUSTER_TOKEN) ?? []),
    ...(text.replace(WHITESPACE, '').match(MUSTER_TOKEN) ?? []),
    ...unwrappedCandidates(text, 'muster1'),
  ]
  const [first] = own
  if (first !== undefined) return own.find(isMusterToken) ?? first
  return edgevpnToken(text) ?? text
}

function isMusterToken(text: string): boolean {
  try {
    parseToken(text)
    return true
  } catch (error) {
    if (error instanceof TokenError) return false
    throw error
  }
}

/** Finds an EdgeVPN token in the text, preferring a candidate that is not truncated. */
function edgevpnToken(text: string): string | null {
  const lines = text.split('\n').map(bareValue)
  const runs: string[] = []
  let run = ''
  for (const line of [...lines, '']) {
    if (BASE64.test(line)) {
      run += line
    } else if (run !== '') {
      runs.push(run)
      run = ''
    }
  }
  const found = [
    ...lines,
    ...unwrappedCandidates(text, EDGEVPN),
    ...runs,
    text.replace(WHITESPACE, ''),
  ].flatMap((each) => {
    const token = readEdgevpnToken(each)
    return token === null ? [] : [{ text: each, isWhole: token.missing.length === 0 }]
  })
  return (found.find(({ isWhole }) => isWhole) ?? found.at(-1))?.text ?? null
}

/** Matches one line of a wrapped token with surrounding punctuation, such as an email's `>` or a shell's `\`. */
const PIECE = /^[^A-Za-z0-9+/]*([A-Za-z0-9+/]+)[^A-Za-z0-9+/]*$/

/**
 * Lists candidates for a token that may be wrapped over several lines. The first candidate is the token's first line,
 * and each further candidate appends the next line.
 */
function unwrappedCandidates(text: string, start: string): string[] {
  const at = text.indexOf(start)
  if (at === -1) return []
  const [first = '', ...rest] = text.slice(at).split('\n', LINES_MAX)
  const found = [/^[A-Za-z0-9+/]+/.exec(first)?.[0] ?? '']
  for (const line of rest) {
    const piece = PIECE.exec(line)?.[1]
    if (piece === undefined) break
    found.push(`${found.at(-1)}${piece}`)
  }
  return found
}
