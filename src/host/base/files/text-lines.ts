/** Splits a stream into lines at LF only. `node:readline` also splits at U+2028, which JSON may contain. */
export async function* textLines(stream: AsyncIterable<Uint8Array | string>): AsyncGenerator<string, void> {
  const decoder = new TextDecoder()
  let rest: string[] = []
  for await (const piece of stream) {
    const [first = '', ...others] = (
      typeof piece === 'string' ? piece : decoder.decode(piece, { stream: true })
    ).split('\n')
    rest.push(first)
    for (const next of others) {
      yield rest.join('')
      rest = [next]
    }
  }
  const last = rest.join('')
  if (last !== '') yield last
}
