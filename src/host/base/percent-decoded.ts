/** Decodes a part of a URL. Returns the text unchanged if it has an invalid escape. */
export function percentDecoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}
