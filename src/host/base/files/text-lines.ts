/** Splits a stream into lines at LF only. `node:readline` also splits at U+2028, which JSON may contain. */
export async function* textLines(stream: AsyncIterable<Uint8Array | string>): AsyncGenerator<string, void> {
  const decoder = new TextDecoder()
  let currentLineParts: string[] = []

  for await (const chunk of stream) {
    const text = typeof chunk === 'string' ? chunk : decoder.decode(chunk, { stream: true })
    const [continuation = '', ...newLines] = text.split('\n')
    currentLineParts.push(continuation)

    for (const lineStart of newLines) {
      yield currentLineParts.join('')
      currentLineParts = [lineStart]
    }
  }

  const lastLine = currentLineParts.join('')
  if (lastLine !== '') yield lastLine
}
