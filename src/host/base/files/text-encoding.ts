/** Decodes text files in UTF-8 or, as PowerShell writes them, in UTF-16 with a byte-order mark. */

/** Either the text with LF line endings, or the 1-based number of the first line that is not text. */
export type DecodedText =
  { readonly text: string; readonly brokenLine: null } | { readonly text: null; readonly brokenLine: number }

export function decodeText(bytes: Uint8Array): DecodedText {
  return decode(bytes, encodingOfMark(bytes), (text) => text)
}

/**
 * Decodes a file that the daemon reads from its machine. It also accepts UTF-16 without a mark, trailing NULs and
 * Unicode line separators, because a machine that was installed with such a file must still start after an update.
 */
export function decodeInstalledFile(bytes: Uint8Array): DecodedText {
  const encoding = UTF_16_BY_NUL_OFFSET[bytes.subarray(0, 2).indexOf(0)] ?? encodingOfMark(bytes)
  return decode(bytes, encoding, (text) =>
    text.replace(/\uFEFF|(?<![\0\cZ])[\0\cZ]+$/g, '').replace(/[\u0085\u2028\u2029]/g, '\n'),
  )
}

const UTF_16_BY_NUL_OFFSET = ['utf-16be', 'utf-16le']

function encodingOfMark([first, second]: Uint8Array): string {
  if (first === 0xff && second === 0xfe) return 'utf-16le'
  return first === 0xfe && second === 0xff ? 'utf-16be' : 'utf-8'
}

function decode(bytes: Uint8Array, encoding: string, convert: (text: string) => string): DecodedText {
  try {
    const text = convert(new TextDecoder(encoding, { fatal: true }).decode(bytes)).replace(/\r\n?/g, '\n')
    // Concatenated files have a byte-order mark at the start of each part.
    if (!/[\0\cZ]/.test(text)) return { text: text.replace(/(?<=^|\n)\uFEFF+/g, ''), brokenLine: null }
  } catch {
    // The error does not say where the invalid bytes are, so they are located below.
  }

  const [validStart = ''] = new TextDecoder(encoding).decode(bytes).split(/[\0\cZ\uFFFD]/, 1)
  return { text: null, brokenLine: validStart.split('\n').length }
}
