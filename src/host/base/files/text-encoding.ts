/** Decodes text files in UTF-8 or, as Windows tools write them, in UTF-16. */
import { isUtf8 } from 'node:buffer'

/** Either the text with LF line endings, or the 1-based number of the first line with invalid bytes. */
export type DecodedText =
  { readonly text: string; readonly brokenLine: null } | { readonly text: null; readonly brokenLine: number }

export const decodeText = (bytes: Uint8Array): DecodedText => decode(bytes, normaliseText)

/** Like `decodeText`, but keeps the Unicode separators and byte-order marks that a YAML or JSON value may contain. */
export const decodeYaml = (bytes: Uint8Array): DecodedText => decode(bytes, normaliseYaml)

function decode(bytes: Uint8Array, normalise: (text: string) => string): DecodedText {
  const encoding = detectEncoding(bytes)
  try {
    const text = new TextDecoder(encoding, { fatal: true }).decode(bytes)
    return { text: normalise(withoutPadding(text)), brokenLine: null }
  } catch {
    return { text: null, brokenLine: findBrokenLine(bytes, encoding) }
  }
}

/** Trailing characters to strip: Ctrl-Z from DOS, and NULs from programs that write whole blocks. */
const PADDING_CHARACTERS = '\0\u001A'

function withoutPadding(text: string): string {
  let end = text.length
  while (end > 0 && PADDING_CHARACTERS.includes(text.charAt(end - 1))) end--
  return text.slice(0, end)
}

/** Normalises line endings, and removes all byte-order marks (concatenated files have several). */
const normaliseText = (text: string): string =>
  text.replace(/\r\n?|[\u0085\u2028\u2029]/g, '\n').replaceAll('\uFEFF', '')

const normaliseYaml = (text: string): string =>
  /[\r\n]/.test(text) ? text.replace(/\r\n?/g, '\n').replace(/(?<=^|\n)\uFEFF+/g, '') : normaliseText(text)

/**
 * Detects a text's encoding. muster's input files start with an ASCII character, so a zero in the first two bytes
 * indicates UTF-16 even without a byte-order mark.
 */
function detectEncoding([first, second]: Uint8Array): 'utf-8' | 'utf-16le' | 'utf-16be' {
  if ((first === 0xff && second === 0xfe) || (first !== 0 && second === 0)) return 'utf-16le'
  if ((first === 0xfe && second === 0xff) || (first === 0 && second !== 0)) return 'utf-16be'
  return 'utf-8'
}

function findBrokenLine(bytes: Uint8Array, encoding: string): number {
  if (encoding !== 'utf-8') return 1

  let line = 1
  for (let start = 0; start < bytes.length; line++) {
    const end = bytes.indexOf(0x0a, start)
    const lineBytes = bytes.subarray(start, end === -1 ? bytes.length : end)
    if (!isUtf8(lineBytes)) return line
    start += lineBytes.length + 1
  }
  return line
}
