/** Tests what happens to uploads, kept images and cached layers if the disk or a peer fails. */
import { randomBytes } from 'node:crypto'
import {
  existsSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmdirSync,
  rmSync,
} from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { zstdCompressSync } from 'node:zlib'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { computeBlockIds, selectMissingBlocks } from '../../../../src/host/downloads/blocks/blocks.ts'
import type { Content } from '../../../../src/host/downloads/content.ts'
import type { QueryPeer } from '../../../../src/host/net/rpc/peers.ts'
import { type OsUpdater, startOsUpdater } from '../../../../src/host/os/os-updater.ts'
import { imagePeers } from '../../../../src/host/os/sources/image-peers.ts'
import { KeptImages } from '../../../../src/host/os/sources/kept-images.ts'
import { LayerCache } from '../../../../src/host/os/sources/layer-cache.ts'
import { Uploads, type UploadsOptions } from '../../../../src/host/os/sources/uploads.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { readyStatus } from '../../api/fixtures.ts'
import { skippableClock } from '../../downloads/clocks.ts'
import { failNextSync, loneContent } from '../../downloads/lone-content.ts'
import { digestOf } from '../images/containers.ts'
import { NO_PEERS } from './no-peers.ts'

const BYTES = randomBytes(8_192)
const SHA256 = digestOf(BYTES)
const REQUEST = { sha256: SHA256, size: BYTES.length, form: 'file-system', isSigned: false } as const
const { signal } = new AbortController()

const directory = useEmptyDirectory()
let content: Content
beforeEach(async () => {
  content = (await loneContent(join(directory, 'content'))).content
})

/** Makes every replacement of a file fail, until the returned function is called. */
function blockWrites(name: string): () => void {
  const temporary = join(directory, `${name}.new`)
  mkdirSync(temporary)
  return () => rmdirSync(temporary)
}

/** Waits until a download without a source has ended, and skips its waiting time. */
async function withoutWaiting<T>(action: () => Promise<T>): Promise<T> {
  const skip = skippableClock()
  const result = action()
  result.catch(() => undefined)
  await eventually(() => expect(content.activeDownloads()).toHaveLength(1))
  skip(10_001)
  return await result
}

describe('an upload', () => {
  async function openUploads(options: Partial<UploadsOptions> = {}): Promise<Uploads> {
    const keep = async (sha256s: readonly string[]): Promise<void> => void (await content.keep(sha256s, 'os'))
    const uploads = await Uploads.open({ directory, content, keep, freeBytes: async () => 1e12, ...options })
    onTestFinished(() => uploads.stop())
    return uploads
  }
  const begin = (uploads: Uploads): Promise<number> => uploads.begin(REQUEST, async () => false)
  const send = (uploads: Uploads, offset: number, end = BYTES.length): Promise<number> =>
    uploads.add({ sha256: SHA256, offset }, zstdCompressSync(BYTES.subarray(offset, end)))

  it('succeeds at once if deleting an earlier, complete upload makes enough room', async () => {
    const isFull = (): boolean => existsSync(join(directory, 'content', SHA256))
    const uploads = await openUploads({
      freeBytes: async () => (isFull() ? 0 : 1e12),
      keep: async (sha256s) => {
        // Deleting gigabytes takes a while.
        await sleep(200)
        await content.keep(sha256s, 'os')
      },
    })
    await begin(uploads)
    await send(uploads, 0)

    expect(await uploads.begin({ ...REQUEST, sha256: 'a'.repeat(64) }, async () => false)).toBe(0)
  })

  it('closes its file if the complete file cannot be moved into the store', async () => {
    const uploads = await openUploads()
    await begin(uploads)
    await send(uploads, 0, 100)
    mkdirSync(join(directory, 'content', SHA256, 'obstacle'), { recursive: true })

    await expect(send(uploads, 100)).rejects.toThrow()
    const openPaths = globSync('/proc/self/fd/*')
      .filter(existsSync)
      .map((path) => readlinkSync(path))
    expect(openPaths.filter((path) => path.startsWith(directory))).toEqual([])
  })

  it('is not deleted by the timer of an earlier, failed attempt to open the uploads', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
    onTestFinished(() => void vi.useRealTimers())
    putFile(join(directory, 'uploads.json'), JSON.stringify([{ sha256: 'a'.repeat(64), size: 1, at: 0 }]))
    const unblock = blockWrites('uploads.json')
    await expect(openUploads()).rejects.toMatchObject({ code: 'MUSTER_E_CONTENT_FILE' })
    unblock()
    const uploads = await openUploads()
    await begin(uploads)
    await send(uploads, 0, 100)

    vi.advanceTimersByTime(10 * 60_000)
    await uploads.sweep()

    expect(readdirSync(join(directory, 'uploads'))).toContain(`${SHA256}.part`)
    expect(vi.getTimerCount()).toBe(1)
  })

  it('can be finished after a background fsync has failed', async () => {
    const uploads = await openUploads()
    const half = Buffer.alloc(4 * 2 ** 20)
    const sha256 = digestOf(Buffer.concat([half, half]))
    const sendHalf = (offset: number): Promise<number> =>
      uploads.add({ sha256, offset }, zstdCompressSync(half))
    await uploads.begin({ ...REQUEST, sha256, size: 2 * half.length }, async () => false)
    await failNextSync()
    await sendHalf(0)

    expect(await sendHalf(half.length)).toBe(2 * half.length)
    expect(await content.isShared(sha256)).toBe(true)
  })

  it('repeats a delta chunk if the daemon has restarted since it compared the blocks', async () => {
    const installed = putFile(join(directory, 'active.img'), BYTES.subarray(0, 4_096))
    const options = { similarFiles: () => [installed] }
    const chunk = { sha256: SHA256, offset: 0 }
    const missingBlocks = async (uploads: Uploads): Promise<Buffer> => {
      const { lacks } = await uploads.compare(chunk, zstdCompressSync(await computeBlockIds(BYTES)))
      return zstdCompressSync(selectMissingBlocks(BYTES, Buffer.from(lacks ?? '', 'base64')))
    }
    const before = await openUploads(options)
    await begin(before)
    const blocks = await missingBlocks(before)
    await before.stop()
    const after = await openUploads(options)

    expect(await after.add({ ...chunk, only: 'lacking' }, blocks)).toBe(0)

    expect(await after.add({ ...chunk, only: 'lacking' }, await missingBlocks(after))).toBe(BYTES.length)
    expect(await content.isShared(SHA256)).toBe(true)
  })

  it('cannot be used if the only member that had the file is gone', async () => {
    const uploads = await openUploads()
    await uploads.begin(REQUEST, async () => true)

    await expect(withoutWaiting(() => uploads.finishedFile(SHA256, signal))).rejects.toMatchObject({
      message: expect.stringContaining('no connected machine has the file that was sent'),
      hint: 'run the command again',
    })
  })
})

describe('the OS updater', () => {
  let events: string[]
  async function startUpdater(): Promise<OsUpdater> {
    events = []
    const health = { commands: [], timeoutMs: 1 }
    const updater = await startOsUpdater({
      directory,
      root: directory,
      env: {},
      os: { slots: 'none', exec: null, talosNode: null, keys: [], health, registries: new Map() },
      markerDirectory: join(directory, 'notes'),
      drainer: { drain: async () => true, uncordon: async () => undefined },
      content,
      peers: NO_PEERS,
      onObserved: () => undefined,
      log: (_level, event) => void events.push(event),
    })
    onTestFinished(() => updater.stop())
    return updater
  }

  it('starts although it cannot store uploads, and accepts them once it can', async () => {
    const obstacle = putFile(join(directory, 'uploads'), '')
    const updater = await startUpdater()
    await expect(updater.beginUpload(REQUEST, async () => false)).rejects.toThrow('EEXIST')

    rmSync(obstacle)

    expect(await updater.beginUpload(REQUEST, async () => false)).toBe(0)
  })

  it('starts although it cannot write its marker file or delete an unneeded image, and logs the latter', async () => {
    putFile(join(directory, 'run'), '')
    mkdirSync(join(directory, 'content', SHA256))

    await startUpdater()

    await eventually(() => expect(events).toContain('slots.not-cleared'))
  })

  it('logs that it cannot save the list of the rollout’s images', async () => {
    blockWrites('kept.json')
    const updater = await startUpdater()
    const images = [{ digest: SHA256, arch: null, size: 1, source: null, signature: null }]

    updater.apply({ number: 1, target: { version: null, images }, window: null, step: { kind: 'wait' } })

    await eventually(() => expect(events).toContain('slots.not-kept'))
  })
})

it('a new rollout’s image is kept, and the previous one released, even if the list cannot be saved', async () => {
  const keep = vi.fn()
  const kept = new KeptImages(join(directory, 'kept.json'), keep)
  await kept.setRolloutImages(['old'])
  blockWrites('kept.json')

  await expect(kept.setRolloutImages(['new'])).rejects.toThrow('EISDIR')

  expect(keep).toHaveBeenLastCalledWith(['new'])
})

describe('the layer cache only warns', () => {
  const layers = [{ digest: `sha256:${SHA256}`, size: BYTES.length }]
  const downloads = join(directory, 'layers')
  const log = vi.fn()
  const keep = vi.fn(async () => undefined)
  let cache: LayerCache
  beforeEach(() => {
    log.mockClear()
    const fetch = async (): Promise<string> => join(directory, 'deleted')
    cache = new LayerCache({ path: join(directory, 'layers.json'), content, fetch, keep, log })
  })
  const expectWarning = (): void =>
    expect(log).toHaveBeenCalledExactlyOnceWith('warn', 'slots.layers-not-cached', expect.anything())

  it('if a cached layer was deleted just before its use', async () => {
    await cache.restore(layers, downloads, signal)

    expectWarning()
    expect(readdirSync(downloads)).toEqual([])
  })

  it('if it cannot save its list, and leaves the downloaded layer in place', async () => {
    const layer = putFile(join(downloads, SHA256), BYTES)
    blockWrites('layers.json')

    await cache.save(layers, downloads, 'amd64')

    expectWarning()
    expect(readFileSync(layer)).toEqual(BYTES)
  })

  it('if it cannot save its empty list, and still releases the layers', async () => {
    putFile(join(downloads, SHA256), BYTES)
    await cache.save(layers, downloads, 'amd64')
    blockWrites('layers.json')

    await cache.clear()

    expectWarning()
    expect(keep).toHaveBeenLastCalledWith([])
  })
})

describe('asking the other members for a part of an OS image', () => {
  const cluster = { plan: () => null, status: readyStatus }
  const unreachable: QueryPeer = () => Promise.reject(new Error('connection refused'))
  const hasFile: QueryPeer = async () => Readable.from([SHA256])
  const fetch = (ask: QueryPeer, until = signal): Promise<string | null> =>
    imagePeers(cluster, ask, content).fetch(SHA256, BYTES.length, until)

  it('finds nothing if all members are unreachable', async () => {
    const peers = imagePeers(cluster, unreachable, content)

    expect(await fetch(unreachable)).toBeNull()
    expect(await peers.conversions()).toEqual([])
    expect((await peers.images()).failed).toEqual([])
  })

  it('finds nothing, and ends the download, if the member with the file disconnects', async () => {
    expect(await withoutWaiting(() => fetch(hasFile))).toBeNull()
    await eventually(() => expect(content.activeDownloads()).toEqual([]))
  })

  it('starts the download if the first member is unreachable but another has the file, and can be cancelled', async () => {
    const ask = vi.fn(hasFile).mockImplementationOnce(unreachable)
    const cancel = new AbortController()
    const fetched = fetch(ask, cancel.signal).catch(String)
    await eventually(() => expect(content.activeDownloads()).toHaveLength(1))

    cancel.abort(new Error('cancelled'))

    expect(await fetched).toContain('cancelled')
  })
})
