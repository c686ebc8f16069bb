import { Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { textLines } from '../../../../src/host/base/files/text-lines.ts'

it('textLines splits only at \\n, regardless of chunk boundaries', async () => {
  const lines = ['{"why":"a\u2028b\u0085c\rd"}', '', '{"why":"Zürich"}', 'the last']
  const bytes = Buffer.from(lines.join('\n'))
  for (const size of [1, 3, bytes.length]) {
    const pieces = Array.from({ length: Math.ceil(bytes.length / size) }, (_, i) =>
      bytes.subarray(i * size, (i + 1) * size),
    )
    expect(await Array.fromAsync(textLines(Readable.from(pieces)))).toEqual(lines)
  }
})
