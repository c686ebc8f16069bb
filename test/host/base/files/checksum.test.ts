import { truncateSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { computeFileSha256, sha256Hex } from '../../../../src/host/base/files/checksum.ts'
import { putFile, testDirectory } from '../../../directories.ts'

it('computing the SHA-256 checksum of a 20 MB file allocates less than 5 MB of buffers', async () => {
  const path = join(testDirectory(), 'large')
  putFile(path, '')
  truncateSync(path, 20e6)
  const before = process.memoryUsage().arrayBuffers
  const checksum = await computeFileSha256(path)
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(5e6)
  expect(checksum).toBe(sha256Hex(Buffer.alloc(20e6)))
})
