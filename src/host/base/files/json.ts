/** Parses untrusted JSON. Returns null if the text is invalid. */
export function jsonOrNull(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return null
  }
}
