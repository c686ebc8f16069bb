import { createHash, randomBytes } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { zstdCompressSync } from 'node:zlib'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { type Content, startContent } from '../../../../src/host/downloads/content.ts'
import { UPLOAD_CHUNK_BYTES } from '../../../../src/host/os/sources/upload-requests.ts'
import { Uploads } from '../../../../src/host/os/sources/uploads.ts'
import { testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'

const MIB = 2 ** 20
const DAY_MS = 24 * 3_600_000

let directory: string
let content: Content
let uploads: Uploads
let kept: readonly string[]
let now: number
let free: number

const open = () =>
  Uploads.open({
    directory,
    content,
    keep: async (sums) => {
      kept = sums
    },
    now: () => now,
    freeBytes: async () => free,
  })

beforeEach(async () => {
  directory = testDirectory()
  const log = (): void => undefined
  const origin = { caFile: null, env: {} }
  content = await startContent({
    directory: join(directory, 'content'),
    bytesPerSecond: null,
    origin,
    log,
    count: log,
  })
  now = 1e12
  free = 1e12
  uploads = await open()
})
afterEach(async () => {
  await uploads?.stop()
  await content?.stop()
})

function newFile() {
  const bytes = randomBytes(100)
  const sha256 = createHash('sha256').update(bytes).digest('hex')
  const wanted = { sha256, size: bytes.length, form: 'file-system', isSigned: false } as const
  return {
    ...wanted,
    begin: (isOnPeer = false) => uploads.begin(wanted, async () => isOnPeer),
    add: (offset: number, piece: Uint8Array = bytes.subarray(offset, offset + 50)) =>
      uploads.add({ sha256, offset }, zstdCompressSync(piece)),
  }
}
const parts = async () => (await readdir(join(directory, 'uploads'))).filter((name) => name.endsWith('.part'))

describe('a chunked file upload to a machine', () => {
  it('tolerates duplicate and out-of-order chunks, and is shared with other machines only when complete', async () => {
    const file = newFile()
    expect([await file.begin(), await file.add(50), await file.add(0), await file.add(0)]).toEqual([
      0, 0, 50, 50,
    ])
    expect(await content.isShared(file.sha256)).toBe(false)
    expect([await file.add(50), await file.add(50), await file.begin()]).toEqual([100, 100, 100])
    expect(await content.isShared(file.sha256)).toBe(true)
  })

  it('completes without transferring data if another member already has the file', async () => {
    expect(await newFile().begin(true)).toBe(100)
  })

  it('is discarded if its content does not match the declared checksum', async () => {
    const file = newFile()
    await file.begin()
    await expect(file.add(0, randomBytes(100))).rejects.toMatchObject({ code: 'MUSTER_E_CONTENT_CHECKSUM' })
    expect(await parts()).toEqual([])
    expect(await content.find(file.sha256)).toBeNull()
  })

  it('is rejected if a chunk arrives before the upload was started, exceeds the declared file size, or exceeds the maximum chunk size', async () => {
    const file = newFile()
    await expect(file.add(0)).rejects.toMatchObject({
      code: 'MUSTER_E_CONTENT_FILE',
      message: expect.stringContaining('no upload'),
    })
    await file.begin()
    await expect(file.add(0, randomBytes(101))).rejects.toMatchObject({
      code: 'MUSTER_E_CONTENT_FILE',
      message: expect.stringContaining('declared size'),
    })
    await expect(file.add(0, Buffer.alloc(UPLOAD_CHUNK_BYTES + 1))).rejects.toMatchObject({
      code: 'MUSTER_E_CONTENT_FILE',
      message: expect.stringContaining('decompressed'),
    })
  })

  it('is rejected if it would leave too little free disk space, even after older uploads are evicted', async () => {
    await newFile().begin()
    free = 200 * MIB
    const file = newFile()
    await expect(file.begin()).rejects.toThrow(/needs 257 MiB .* 200 MiB are free/)
    expect(kept).toEqual([file.sha256])
  })

  it('evicts an older incomplete upload if the limit of four concurrent uploads is reached', async () => {
    for (let i = 0; i < 6; i++) await newFile().begin()
    expect(await parts()).toHaveLength(4)
  })

  it.each([DAY_MS, -DAY_MS])(
    'is deleted if still incomplete after the system clock has moved by %d ms, which is a full day',
    async (ms) => {
      const file = newFile()
      await file.begin()
      await file.add(0)
      await uploads.stop()
      now += ms / 2
      uploads = await open()
      expect(await parts()).toHaveLength(1)
      now += ms / 2
      await uploads.sweep()
      expect([await parts(), kept]).toEqual([[], []])
    },
  )
})

it('a periodic sweep that fails is repeated at the next interval', async () => {
  await uploads.stop()
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  onTestFinished(() => void vi.useRealTimers())
  const keep = vi.fn(async (): Promise<void> => undefined)
  uploads = await Uploads.open({ directory, content, keep })
  // Vitest fails the run if this rejection is not handled.
  keep.mockClear().mockRejectedValueOnce(new Error('the disk is failing'))

  vi.advanceTimersByTime(2 * 10 * 60_000)

  await eventually(() =>
    expect(keep.mock.settledResults).toMatchObject([{ type: 'rejected' }, { type: 'fulfilled' }]),
  )
})
