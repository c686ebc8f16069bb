/** Iterates over a tar archive's entries. Unread bodies are skipped. */
import type { Readable } from 'node:stream'
import { createTarDecoder, type ParsedTarEntry } from 'modern-tar'

export async function* tarEntries(bytes: Readable): AsyncGenerator<ParsedTarEntry, void, undefined> {
  const decoder = createTarDecoder({ strict: true })
  const feeding = feedParser(bytes, decoder.writable.getWriter())
  const reader = decoder.readable.getReader()

  try {
    for (;;) {
      const { value, done } = await reader.read()
      if (done) break
      yield value
      if (!value.body.locked) await skipBody(value.body)
    }
  } finally {
    bytes.destroy()
    await reader.cancel().catch(() => undefined)
    await feeding
  }
}

/** Reads and discards a tar entry's body. Cancelling the stream instead could affect the next entry. */
async function skipBody(body: ReadableStream<Uint8Array>): Promise<void> {
  const reader = body.getReader()
  while (!(await reader.read()).done);
}

/** Writes an archive's bytes to the tar parser. An error is thrown to the code that reads the parsed entries. */
async function feedParser(bytes: Readable, writer: WritableStreamDefaultWriter<Uint8Array>): Promise<void> {
  try {
    for await (const chunk of bytes) {
      await writer.ready
      await writer.write(chunk as Uint8Array)
    }
    await writer.close()
  } catch (error) {
    await writer.abort(error).catch(() => undefined)
  }
}
