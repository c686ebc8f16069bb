import { Readable } from 'node:stream'
import { packTar } from 'modern-tar'
import { expect, it } from 'vitest'
import { tarEntries } from '../../../../src/host/base/files/tar.ts'

it('the tar reader returns all bytes of a 300 kB file after the caller skips the one-byte file before it in the archive', async () => {
  const last = Buffer.alloc(300_000, 'x')
  const archive = await packTar([
    { header: { name: 'short', size: 1 }, body: 'x' },
    { header: { name: 'last', size: last.length }, body: last },
  ])
  // Split the archive like a file stream, so that its end has not arrived when the short entry is skipped.
  const pieces = [archive.subarray(0, 65_536), archive.subarray(65_536)]
  let length = 0
  for await (const { header, body } of tarEntries(Readable.from(pieces, { objectMode: false }))) {
    if (header.name !== 'last') continue
    for await (const piece of body) length += piece.length
  }
  expect(length).toBe(last.length)
})

it.each([
  ['is truncated', null, /truncated/i],
  ['cannot be read to its end', new Error('input/output error'), /input\/output error/],
])('the tar reader fails, and closes its input, if the archive %s', async (_, readError, message) => {
  const archive = await packTar([{ header: { name: 'file', size: 2_000 }, body: 'x'.repeat(2_000) }])
  async function* firstPart(): AsyncGenerator<Uint8Array> {
    yield archive.subarray(0, 1_024)
    if (readError !== null) throw readError
  }
  const input = Readable.from(firstPart())

  await expect(Array.fromAsync(tarEntries(input))).rejects.toThrow(message)
  expect(input.destroyed).toBe(true)
})
