/** Tests that a failed conversion of a container image names its cause, and leaves no work files behind. */
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { zstdCompressSync } from 'node:zlib'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type PrepareOptions, prepareImage } from '../../../../src/host/os/images/prepare-image.ts'
import type { PreparedImage } from '../../../../src/host/os/slot-engine.ts'
import { LayerCache } from '../../../../src/host/os/sources/layer-cache.ts'
import { Uploads } from '../../../../src/host/os/sources/uploads.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { loneContent } from '../../downloads/lone-content.ts'
import { resizeDisk, smallDisk } from '../small-disk.ts'
import { containerOf, digestOf, rootTree, tarOf, writeLayout } from './containers.ts'

const MIB = 2 ** 20

/** Converts an image that contains `payload` besides a minimal system. */
function convert(
  directory: string,
  payload: Buffer,
  options: Partial<PrepareOptions> = {},
): Promise<PreparedImage> {
  const tree = rootTree(testDirectory())
  putFile(join(tree, 'payload'), payload)
  const built = containerOf([tarOf(tree)])
  const layout = writeLayout(testDirectory(), built, built.manifest)
  return prepareImage(
    { source: `ocidir:${layout}`, digest: null, signature: null, version: null },
    {
      directory,
      keys: [],
      registries: new Map(),
      env: {},
      arch: 'x64',
      signal: new AbortController().signal,
      ensure: () => expect.unreachable(),
      ...options,
    },
  )
}

it.each([
  ['a layer is extracted', 2, /does not have enough free space to extract/],
  ['the file system is created', 8, /but the image needs/],
])('a conversion leaves nothing behind if the disk is full when %s', async (_, mebibytes, message) => {
  const disk = smallDisk(mebibytes)

  await expect(convert(disk, Buffer.alloc(4 * MIB, 1))).rejects.toMatchObject({
    code: 'MUSTER_E_SLOT_SPACE',
    message: expect.stringMatching(message),
  })
  expect(readdirSync(disk)).toEqual([])
})

it.each(['tar', 'mke2fs', 'debugfs'])('a conversion leaves nothing behind if %s fails', async (program) => {
  const directory = testDirectory()
  const programs = testDirectory()
  putFile(join(programs, program), '#!/bin/sh\necho out of memory >&2\nexit 1\n', 0o755)
  onTestFinished(() => void vi.unstubAllEnvs())
  const onProgress = (): void => void vi.stubEnv('PATH', `${programs}:${process.env.PATH}`)

  await expect(convert(directory, Buffer.alloc(1), { onProgress })).rejects.toMatchObject({
    code: 'MUSTER_E_SLOT_IMAGE',
    message: expect.stringContaining('out of memory'),
  })
  expect(readdirSync(directory)).toEqual([])
})

it.each(['unpacking', 'creating the file system'])(
  'a conversion that is cancelled at the step "%s" leaves nothing behind',
  async (step) => {
    const directory = testDirectory()
    const cancel = new AbortController()
    const onProgress = (current: string): void => {
      if (current.startsWith(step)) cancel.abort(new Error('the daemon stops'))
    }

    await expect(convert(directory, Buffer.alloc(1), { onProgress, signal: cancel.signal })).rejects.toThrow(
      'the daemon stops',
    )
    expect(readdirSync(directory)).toEqual([])
  },
)

it('a conversion deletes the cached layers if it needs their space', async () => {
  const disk = smallDisk(32)
  const cached = putFile(join(disk, 'cached-layer'), Buffer.alloc(30 * MIB))
  const keep = vi.fn(async () => rmSync(cached)).mockResolvedValueOnce()
  const { content } = await loneContent()
  const path = join(testDirectory(), 'layers.json')
  const layerCache = new LayerCache({ path, content, fetch: async () => null, keep, log: vi.fn() })

  const { digest } = await convert(disk, randomBytes(MIB), { layerCache })

  expect(readdirSync(disk)).toEqual([`${digest}.img`])
})

it('an upload reports a full disk, and resumes with the same chunk once there is room', async () => {
  const directory = smallDisk(260)
  const { content } = await loneContent(join(directory, 'content'))
  const uploads = await Uploads.open({ directory, content, keep: async () => undefined })
  onTestFinished(() => uploads.stop())
  const bytes = randomBytes(2 * MIB)
  const sha256 = digestOf(bytes)
  await uploads.begin({ sha256, size: bytes.length, form: 'file-system', isSigned: false }, async () => false)
  const send = (): Promise<number> => uploads.add({ sha256, offset: 0 }, zstdCompressSync(bytes))
  resizeDisk(directory, 1)
  await expect(send()).rejects.toMatchObject({
    code: 'MUSTER_E_CONTENT_SPACE',
    hint: expect.stringContaining('the upload resumes'),
  })

  resizeDisk(directory, 260)

  expect(await send()).toBe(bytes.length)
  expect(digestOf(readFileSync(join(directory, 'content', sha256)))).toBe(sha256)
})
