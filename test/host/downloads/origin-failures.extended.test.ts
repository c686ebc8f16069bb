/** Tests how a machine without peers recovers from a failing download server or disk. */
import { mkdirSync, readdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pathToFileURL } from 'node:url'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Artefact } from '../../../src/core/file-sources.ts'
import { OFFICIAL_K3S } from '../../../src/core/kubernetes/k3s-release.ts'
import type { Content } from '../../../src/host/downloads/content.ts'
import { releaseChecksum } from '../../../src/host/downloads/k3s-release.ts'
import { testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { manualTimeouts, shortenSleeps, skippableClock } from './clocks.ts'
import { failNextSync, loneContent } from './lone-content.ts'
import { artefactOf, MEBIBYTE, randomContent, sha256, type TestOrigin, testNodes } from './nodes.ts'

const BYTES = randomContent(200_000)
const MINUTE_MS = 60_000

let origin: TestOrigin
let artefact: Artefact
let content: Content
let directory: string
let events: string[]
let delays: number[]
let skip: (ms: number) => void

beforeEach(async () => {
  delays = shortenSleeps()
  skip = skippableClock()
  origin = await testNodes().origin(BYTES)
  artefact = artefactOf(BYTES, origin.url)
  const started = await loneContent()
  content = started.content
  directory = started.directory
  events = started.events
})

/** Starts a download, and returns the checksum of the stored file or the error message. */
const download = (wanted: Artefact = artefact, signal = new AbortController().signal): Promise<string> =>
  content.ensure(wanted, { signal }).then((path) => sha256(readFileSync(path)), String)

const expectProblem = (code: string, text: string): Promise<void> =>
  eventually(() =>
    expect(content.problems()).toMatchObject([{ code, message: expect.stringContaining(text) }]),
  )

function failRequests(times: number, status: number, headers: Record<string, string> = {}): void {
  origin.behaviour = (_request, response) => {
    if (origin.requests.length > times) return false
    response.writeHead(status, headers).end()
    return true
  }
}

const partPath = (): string => join(directory, `${artefact.sha256}.part`)

describe('a download from a URL', () => {
  it('is retried with increasing delays after temporary server errors', async () => {
    failRequests(3, 503)

    expect(await download()).toBe(artefact.sha256)
    expect(delays).toEqual([1_000, 2_000, 4_000])
    expect(events).not.toContain('content.failed')
  })

  it('waits for as long as a short Retry-After header asks', async () => {
    failRequests(1, 429, { 'retry-after': '7' })

    expect(await download()).toBe(artefact.sha256)
    expect(delays).toEqual([7_000])
  })

  it.each([
    ['four temporary errors', 4, 503, {}, MINUTE_MS],
    ['one permanent error', 1, 404, {}, MINUTE_MS],
    ['a long Retry-After header', 1, 429, { 'retry-after': '1800' }, 30 * MINUTE_MS],
  ])('reports a problem after %s, and succeeds after a pause', async (_, times, status, headers, pauseMs) => {
    failRequests(times, status, headers)
    const stored = download()
    await expectProblem('content.origin', `HTTP status ${status}`)
    expect(origin.requests).toHaveLength(times)

    skip(pauseMs)

    expect(await stored).toBe(artefact.sha256)
    expect(content.problems()).toEqual([])
  })

  it('reports a closed port after four attempts', async () => {
    await origin.kill()
    void download()

    await expectProblem('content.origin', `cannot get file from ${origin.url}`)
    expect(delays).toHaveLength(3)
  })

  it('ends a redirect loop', async () => {
    failRequests(Number.POSITIVE_INFINITY, 302, { location: origin.url })
    void download()

    await expectProblem('content.origin', 'redirects more than 8 times')
    expect(origin.requests).toHaveLength(9)
  })

  it('survives any number of broken connections, as long as each delivers data', async () => {
    const step = BYTES.length / 8
    origin.behaviour = (request, response) => {
      const start = Number(/\d+/.exec(request.headers.range ?? '0')?.[0])
      if (start + step >= BYTES.length) return false
      response.writeHead(206, { 'content-range': `bytes ${start}-${BYTES.length - 1}/${BYTES.length}` })
      response.write(BYTES.subarray(start, start + step))
      const hasArrived = (): void => expect(content.activeDownloads()[0]?.progress.bytes).toBe(start + step)
      void eventually(hasArrived).then(() => response.destroy())
      return true
    }

    expect(await download()).toBe(artefact.sha256)
    expect(origin.requests).toHaveLength(8)
    expect(events).not.toContain('content.failed')
  })

  it('reports a wrong size without the password and the query of the URL', async () => {
    const url = `${origin.url.replace('//', '//shop:hunter2@')}?signature=hunter3`
    void download({ ...artefact, url, size: 7 })

    await expectProblem('content.checksum', `from ${origin.url} has 200000 bytes or more`)
  })

  it('stops reading a response without a length once it exceeds the expected size', async () => {
    origin.behaviour = (_request, response) => {
      response.write(BYTES)
      return true
    }
    void download({ ...artefact, url: `${origin.url}?signature=hunter3`, size: 7 })

    await expectProblem('content.checksum', `from ${origin.url} has`)
    expect(readFileSync(partPath())).toHaveLength(0)
  })

  it('succeeds after a pause if the server first had a file with the wrong checksum', async () => {
    origin.content = randomContent(BYTES.length)
    const stored = download()
    await expectProblem('content.checksum', sha256(origin.content))

    origin.content = BYTES
    skip(MINUTE_MS)

    expect(await stored).toBe(artefact.sha256)
  })
})

describe('a resumed download', () => {
  it('skips the bytes that it has if the server ignores the Range header', async () => {
    writeFileSync(partPath(), BYTES.subarray(0, 70_000))
    origin.behaviour = (_request, response) => Boolean(response.end(BYTES))

    expect(await download()).toBe(artefact.sha256)
    expect(origin.requests).toEqual([{ range: 'bytes=70000-' }])
  })

  it('repeats the request if the server sends another part of the file', async () => {
    writeFileSync(partPath(), BYTES.subarray(0, 70_000))
    failRequests(1, 206, { 'content-range': 'bytes 5-199999/200000' })

    expect(await download()).toBe(artefact.sha256)
    expect(origin.requests).toEqual([{ range: 'bytes=70000-' }, { range: 'bytes=70000-' }])
  })

  it('needs no request if the partial file is complete', async () => {
    writeFileSync(partPath(), BYTES)

    expect(await download()).toBe(artefact.sha256)
    expect(origin.requests).toEqual([])
  })

  it('takes HTTP status 416 as the end of a file of unknown size', async () => {
    writeFileSync(partPath(), BYTES)
    failRequests(1, 416)

    expect(await download({ ...artefact, size: null })).toBe(artefact.sha256)
    expect(origin.requests).toHaveLength(1)
  })

  it('starts again at once, without blaming the server, if the partial file was corrupt', async () => {
    writeFileSync(partPath(), randomContent(70_000))

    expect(await download()).toBe(artefact.sha256)
    expect(origin.requests).toEqual([{ range: 'bytes=70000-' }, { range: null }])
    expect(events).not.toContain('content.failed')
  })
})

it.each([
  ['is missing', null, 'content.file', 'ENOENT'],
  ['has the wrong checksum', 'other content', 'content.checksum', 'has the SHA-256'],
])('a file: URL is read again after a pause if its file %s', async (_, before, code, text) => {
  const path = join(testDirectory(), 'k3s')
  if (before !== null) writeFileSync(path, before)
  const stored = download({ ...artefact, url: pathToFileURL(path).href })
  await expectProblem(code, text)

  writeFileSync(path, BYTES)
  skip(MINUTE_MS)

  expect(await stored).toBe(artefact.sha256)
  expect(readdirSync(directory).sort()).toEqual(['boot', artefact.sha256].sort())
})

describe('the download cache', () => {
  it.each([
    ['partial', '.part'],
    ['complete', ''],
  ])('reports an unusable %s file, and finishes the download once it is gone', async (_, suffix) => {
    const obstacle = join(directory, `${artefact.sha256}${suffix}`)
    mkdirSync(obstacle)
    const stored = download()
    await expectProblem('content.file', 'EISDIR')

    rmdirSync(obstacle)

    expect(await stored).toBe(artefact.sha256)
    expect(delays).toContain(5_000)
  })

  it('reopens a finished partial file that it could not rename, and does not download it again', async () => {
    const obstacle = join(directory, artefact.sha256)
    origin.behaviour = () => {
      mkdirSync(obstacle)
      return false
    }
    const stored = download()
    await expectProblem('content.file', 'EISDIR')

    rmdirSync(obstacle)

    expect(await stored).toBe(artefact.sha256)
    expect(origin.requests).toHaveLength(1)
  })

  it('abandons a hung download if the same file is added from a local path', async () => {
    origin.behaviour = () => true
    const stored = download()
    await eventually(() => expect(origin.requests).toHaveLength(1))
    const path = join(testDirectory(), 'k3s')
    writeFileSync(path, BYTES)

    await content.adoptLocal(path)

    expect(await stored).toBe(artefact.sha256)
    expect(readdirSync(directory)).not.toContain(`${artefact.sha256}.part`)
  })

  it('resumes a cancelled download that is requested again at once', async () => {
    origin.behaviour = (_request, response) => {
      origin.behaviour = null
      response.write(BYTES.subarray(0, 1_000))
      return true
    }
    const cancel = new AbortController()
    const first = download(artefact, cancel.signal)
    await eventually(() => expect(content.activeDownloads()[0]?.progress.bytes).toBe(1_000))

    cancel.abort(new Error('cancelled'))
    expect(await first).toContain('cancelled')

    expect(await download()).toBe(artefact.sha256)
    expect(origin.requests.at(-1)).toEqual({ range: 'bytes=1000-' })
  })

  describe('while two other downloads have no source', () => {
    let blockers: AbortController
    beforeEach(async () => {
      blockers = new AbortController()
      for (const length of [1, 2]) void download(artefactOf(randomContent(length), null), blockers.signal)
      await eventually(() => expect(content.activeDownloads()).toHaveLength(2))
    })

    it('starts a third download once they are cancelled', async () => {
      const stored = download()
      await eventually(() => expect(content.activeDownloads()).toHaveLength(3))
      expect(origin.requests).toEqual([])

      blockers.abort()

      expect(await stored).toBe(artefact.sha256)
    })

    it('lets a waiting download be cancelled repeatedly', async () => {
      for (const reason of ['first', 'second']) {
        const cancel = new AbortController()
        const stored = download(artefact, cancel.signal)
        await eventually(() => expect(content.activeDownloads()).toHaveLength(3))
        cancel.abort(new Error(reason))
        expect(await stored).toContain(reason)
        await eventually(() => expect(content.activeDownloads()).toHaveLength(2))
      }

      blockers.abort()
      expect(await download()).toBe(artefact.sha256)
    })

    it('ends a waiting download when the daemon stops', async () => {
      const stored = download()
      await eventually(() => expect(content.activeDownloads()).toHaveLength(3))

      await content.stop()

      expect(await stored).toContain('content has stopped')
    })
  })

  it('keeps no part of a stream that breaks', async () => {
    async function* broken(): AsyncGenerator<Uint8Array> {
      yield BYTES.subarray(0, 1_000)
      throw new Error('the USB stick was removed')
    }

    const taken = content.storeStream(
      { ...artefact, size: BYTES.length },
      broken(),
      new AbortController().signal,
    )

    await expect(taken).rejects.toThrow('cannot store file: the USB stick was removed')
    expect(readdirSync(directory)).toEqual(['boot'])
  })

  it('reports a failed background fsync of a large file to the caller, and keeps nothing', async () => {
    await failNextSync()
    const unhandled = vi.fn()
    process.on('unhandledRejection', unhandled)
    onTestFinished(() => void process.off('unhandledRejection', unhandled))
    const pieces = Readable.from([Buffer.alloc(64 * MEBIBYTE), Buffer.alloc(1)])

    const taken = content.storeStream({ ...artefact, size: 1 }, pieces, new AbortController().signal)

    await expect(taken).rejects.toThrow('cannot store file: not enough space')
    expect(unhandled).not.toHaveBeenCalled()
    expect(readdirSync(directory)).toEqual(['boot'])
  })

  it('finishes a download after a background fsync has failed for lack of space', async () => {
    await failNextSync()
    origin.content = randomContent(9 * MEBIBYTE)
    const large = artefactOf(origin.content, origin.url)

    const stored = download(large)

    await eventually(() =>
      expect(events).toEqual(expect.arrayContaining(['content.failed', 'content.fetched'])),
    )
    expect(await stored).toBe(large.sha256)
  })

  it('removes an unfinished copy that a killed daemon left behind', async () => {
    await content.stop()
    writeFileSync(join(directory, 'adopted-1'), 'half of a file')

    await loneContent(directory)

    expect(readdirSync(directory)).toEqual(['boot'])
  })
})

describe('the download of a k3s checksum list', () => {
  const checksum = (): Promise<string> =>
    releaseChecksum(
      { ...OFFICIAL_K3S, address: origin.url },
      { version: 'v1.37.1+k3s1', arch: 'amd64' },
      { caFile: null, env: {} },
      new AbortController().signal,
    )

  it('times out after a minute if the server hangs', async () => {
    const expire = manualTimeouts(MINUTE_MS)
    origin.behaviour = () => {
      expire()
      return true
    }

    await expect(checksum()).rejects.toMatchObject({ code: 'MUSTER_E_CONTENT_ORIGIN' })
  })

  it('stops reading a response that is too long', async () => {
    origin.content = randomContent(MEBIBYTE)

    await expect(checksum()).rejects.toThrow('the response is too long')
  })
})
