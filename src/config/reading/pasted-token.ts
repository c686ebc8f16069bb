/** Extracts the network token from pasted text, despite line wrapping, quotes, `NAME=`, prompts or JSON. */
import { parseToken, TokenError } from '../../core/base/token.ts'
import { readEdgevpnToken } from './edgevpn.ts'
import { stripAssignmentAndQuotes } from './pasted-text.ts'

const WHITESPACE = /[\s\u00A0\u00AD\u200B-\u200F\u2028\u2029\u2060\uFEFF]+/g
const MUSTER_TOKEN = /muster1[1-9A-HJ-NP-Za-km-z]+/g
const BASE64 = /^[A-Za-z0-9+/_-]+={0,2}$/
/** The prefix of every EdgeVPN token, which is `otp` in base64. */
const EDGEVPN_PREFIX = 'b3Rw'
const PASTED_LENGTH_MAX = 16_384
const WRAPPED_LINES_MAX = 64

export function extractToken(text: string): string {
  const literalToken = tokenAsWritten(text)
  if (text.length > PASTED_LENGTH_MAX || readEdgevpnToken(literalToken)?.missingFields.length === 0) {
    return literalToken
  }
  // Undo the quoted-printable encoding of email, which ends each wrapped line with = and writes a real = as =3D.
  const decoded = tokenAsWritten(
    text
      .replace(/=\s+/g, '')
      .replaceAll('=3D', '=')
      .replace(/=(20|0[9AD])/g, ' '),
  )
  return readEdgevpnToken(decoded)?.missingFields.length === 0 ? decoded : literalToken
}

/**
 * Extracts a network token from pasted text, without undoing the quoted-printable encoding of email. Release 3613af61
 * read tokens this way, so existing clusters may use the result as their token.
 */
export function tokenAsWritten(text: string): string {
  if (text.length > PASTED_LENGTH_MAX) return text

  const musterCandidates = [
    ...(text.match(MUSTER_TOKEN) ?? []),
    ...(text.replace(WHITESPACE, '').match(MUSTER_TOKEN) ?? []),
    ...unwrappedCandidates(text, 'muster1'),
  ]
  const [firstCandidate] = musterCandidates
  if (firstCandidate !== undefined) return musterCandidates.find(isMusterToken) ?? firstCandidate
  return findEdgevpnToken(text) ?? text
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
function findEdgevpnToken(text: string): string | null {
  const lines = text.split('\n').map(stripAssignmentAndQuotes)
  const base64Blocks: string[] = []
  let currentBlock = ''
  for (const line of [...lines, '']) {
    if (BASE64.test(line)) {
      currentBlock += line
    } else if (currentBlock !== '') {
      base64Blocks.push(currentBlock)
      currentBlock = ''
    }
  }

  const tokens = [
    ...lines,
    ...unwrappedCandidates(text, EDGEVPN_PREFIX),
    ...base64Blocks,
    text.replace(WHITESPACE, ''),
  ].flatMap((candidate) => {
    const token = readEdgevpnToken(candidate)
    return token === null ? [] : [{ text: candidate, isWhole: token.missingFields.length === 0 }]
  })
  return (tokens.find(({ isWhole }) => isWhole) ?? tokens.at(-1))?.text ?? null
}

/** Matches one line of a wrapped token with surrounding punctuation, such as an email's `>` or a shell's `\`. */
const WRAPPED_LINE = /^[^A-Za-z0-9+/]*([A-Za-z0-9+/]+)[^A-Za-z0-9+/]*$/

/**
 * Lists candidates for a token that may be wrapped over several lines. The first candidate is the token's first line,
 * and each further candidate appends the next line.
 */
function unwrappedCandidates(text: string, prefix: string): string[] {
  const prefixOffset = text.indexOf(prefix)
  if (prefixOffset === -1) return []

  const [firstLine = '', ...followingLines] = text.slice(prefixOffset).split('\n', WRAPPED_LINES_MAX)
  const candidates = [/^[A-Za-z0-9+/]+/.exec(firstLine)?.[0] ?? '']
  for (const line of followingLines) {
    const chunk = WRAPPED_LINE.exec(line)?.[1]
    if (chunk === undefined) break
    candidates.push(`${candidates.at(-1)}${chunk}`)
  }
  return candidates
}
