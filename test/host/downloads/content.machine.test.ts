import { execFile } from 'node:child_process'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import * as timing from '../../../src/core/base/timing.ts'
import { PartialFile } from '../../../src/host/downloads/partial-file.ts'
import { artefactOf, type ContentNode, MEBIBYTE, randomContent, sha256, testNodes } from './nodes.ts'

/** A generous timeout. It is not a performance requirement. */
const SOON = { timeout: 120_000, interval: 20 }

/**
 * A node downloads from the origin server itself if the peer that it waits for stalls for a few seconds, which can
 * happen on a busy disk. Tests that count the origin's bytes disable these timeouts. test/core/file-sources.test.ts
 * covers the timeouts with a fake clock.
 */
function disableOriginFallback(): void {
  const timeouts: Record<
    'CONTENT_PEER_OFFER_TIMEOUT_MS' | 'DOWNLOAD_STAGGER_DELAY_MS' | 'CONTENT_STALL_TIMEOUT_MS',
    number
  > = timing
  for (const name of [
    'CONTENT_PEER_OFFER_TIMEOUT_MS',
    'DOWNLOAD_STAGGER_DELAY_MS',
    'CONTENT_STALL_TIMEOUT_MS',
  ] as const) {
    const spy = vi.spyOn(timeouts, name, 'get').mockReturnValue(3_600_000)
    onTestFinished(() => spy.mockRestore())
  }
}

const allConnected = async (all: readonly ContentNode[]): Promise<void> => {
  await vi.waitFor(() => {
    for (const { peer } of all) expect(peer.network.connected()).toHaveLength(all.length - 1)
  }, SOON)
}

const fetched = (all: readonly ContentNode[]): Record<string, unknown>[] =>
  all.flatMap(({ log }) => log.filter(({ event }) => event === 'content.fetched').map(({ fields }) => fields))

describe('peer-to-peer file distribution', {
  timeout: 120_000,
}, () => {
  it('downloads a file from its URL only once if several machines need the file at the same time', async () => {
    disableOriginFallback()
    const nodes = testNodes()
    const bytes = randomContent(8 * MEBIBYTE)
    const origin = await nodes.origin(bytes)
    const all: ContentNode[] = []
    for (let i = 0; i < 5; i++) all.push(await nodes.start())
    await allConnected(all)
    const artefact = artefactOf(bytes, origin.url)
    const paths = await Promise.all(all.map(({ content }) => content.ensure(artefact)))
    for (const path of paths) expect(sha256(await readFile(path))).toBe(artefact.sha256)
    expect(origin.sent).toBeLessThan(1.2 * bytes.length)
    expect(fetched(all).map(({ fromPeers }) => fromPeers === 0)).toContain(false)
  })

  it('serves Kubernetes manifests to servers, but not to agents', async () => {
    const nodes = testNodes()
    const text = 'kind: Secret'
    const origin = await nodes.origin(Buffer.from(text))
    const [first, second, agent] = [await nodes.start(), await nodes.start(), await nodes.start()]
    nodes.agents.add(agent.peer.id)
    await allConnected([first, second, agent])
    const manifest = await first.content.adoptText('shop', text)
    await second.content.adoptFromPeer(manifest, new AbortController().signal)
    await agent.content.ensure({ ...manifest, url: origin.url })
    expect(fetched([second, agent]).map(({ fromPeers }) => fromPeers)).toEqual([text.length, 0])
  })

  it('resumes a download from the saved offset after a daemon restart', async () => {
    const nodes = testNodes()
    const bytes = randomContent(12 * MEBIBYTE)
    const origin = await nodes.origin(bytes)
    origin.perSecond = 8 * MEBIBYTE
    const artefact = artefactOf(bytes, origin.url)
    const directory = await nodes.directory()
    const first = await nodes.start({ directory })
    const ended = first.content.ensure(artefact).catch(String)
    const held = (): number => first.content.activeDownloads()[0]?.progress.bytes ?? 0
    await vi.waitFor(() => expect(held()).toBeGreaterThan(5 * MEBIBYTE), SOON)
    await first.end()
    expect(await ended).toContain('content has stopped')
    const second = await nodes.start({ directory })
    expect(sha256(await readFile(await second.content.ensure(artefact)))).toBe(artefact.sha256)
    expect(origin.requests).toHaveLength(2)
    expect(origin.requests[1]?.range).toMatch(/^bytes=[1-9]\d*-$/)
    expect(fetched([second])[0]?.fromOrigin).toBeLessThan(bytes.length)
  })

  it('resumes a download from the last received byte if the connection to the web server breaks', async () => {
    const nodes = testNodes()
    const bytes = randomContent(12 * MEBIBYTE)
    const origin = await nodes.origin(bytes)
    origin.behaviour = (_, response) => {
      origin.behaviour = null
      response.writeHead(200, { 'content-length': bytes.length })
      response.write(bytes.subarray(0, 8 * MEBIBYTE), () => response.destroy())
      return true
    }
    const { content } = await nodes.start()
    const artefact = artefactOf(bytes, origin.url)
    expect(sha256(await readFile(await content.ensure(artefact)))).toBe(artefact.sha256)
    expect(origin.requests).toHaveLength(2)
    expect(origin.requests[1]?.range).toMatch(/^bytes=[1-9]\d*-$/)
  })

  it('obtains the correct file even if a peer sends corrupt data', async () => {
    const nodes = testNodes()
    const bytes = randomContent(6 * MEBIBYTE)
    const origin = await nodes.origin(bytes)
    const artefact = artefactOf(bytes, origin.url)
    const liar = await nodes.startCorruptPeer(artefact.sha256, randomContent(bytes.length))
    const honest = await nodes.start()
    await vi.waitFor(() => expect(honest.peer.network.connected()).toContain(liar), SOON)
    expect(sha256(await readFile(await honest.content.ensure(artefact)))).toBe(artefact.sha256)
    expect(honest.count('content.liar')).toBeGreaterThan(0)
  })

  it('stays within the configured download and upload rate limits', async () => {
    const bytes = randomContent(2 * MEBIBYTE)
    for (const side of ['upload', 'download'] as const) {
      const nodes = testNodes()
      const limit = { bytesPerSecond: MEBIBYTE }
      const provider = await nodes.start(side === 'upload' ? limit : {})
      const receiver = await nodes.start(side === 'download' ? limit : {})
      const { sha256: digest } = await provider.content.adoptLocal(await nodes.file(bytes))
      const start = performance.now()
      await receiver.content.ensure({ sha256: digest, size: bytes.length, url: null, name: 'file' })
      // The limiter allows a burst of half a second, and its final delay follows the last byte.
      expect(performance.now() - start, side).toBeGreaterThan(1_000)
    }
  })

  it('serves files only to cluster members', async () => {
    disableOriginFallback()
    const nodes = testNodes()
    const bytes = randomContent(3 * MEBIBYTE)
    const origin = await nodes.origin(bytes)
    const owner = await nodes.start()
    const adopted = await owner.content.adoptLocal(await nodes.file(bytes))
    const artefact = artefactOf(bytes, origin.url)
    expect(adopted.sha256).toBe(artefact.sha256)
    const [outsider, member] = [await nodes.start(), await nodes.start()]
    nodes.revoked.add(outsider.peer.id)
    await allConnected([owner, outsider, member])
    await member.content.ensure(artefact)
    expect(origin.sent).toBe(0)
    // No member answers the outsider, so it needs the fallback to the origin.
    vi.restoreAllMocks()
    await outsider.content.ensure(artefact)
    expect(fetched([member, outsider]).map(({ fromPeers }) => fromPeers)).toEqual([bytes.length, 0])
  })

  it('reports content.checksum and stores no file if the URL serves data with the wrong checksum', async () => {
    const nodes = testNodes()
    const origin = await nodes.origin(randomContent(MEBIBYTE))
    const { content, directory } = await nodes.start()
    const artefact = artefactOf(randomContent(MEBIBYTE), origin.url)
    const controller = new AbortController()
    const pending = content.ensure(artefact, { signal: controller.signal }).catch(String)
    await vi.waitFor(() => expect(content.problems()[0]?.code).toBe('content.checksum'), SOON)
    expect(await readdir(directory)).not.toContain(artefact.sha256)
    controller.abort(new Error('nobody wants it any more'))
    expect(await pending).toContain('nobody wants it any more')
  })

  it('lets only one machine download from a URL, even if the URL serves data with the wrong checksum', async () => {
    disableOriginFallback()
    const nodes = testNodes()
    const wrong = randomContent(6 * MEBIBYTE)
    const origin = await nodes.origin(wrong)
    const all: ContentNode[] = []
    for (let i = 0; i < 4; i++) all.push(await nodes.start())
    await allConnected(all)
    const artefact = artefactOf(randomContent(MEBIBYTE), origin.url)
    const controller = new AbortController()
    const { signal } = controller
    const ensure = ({ content }: ContentNode): Promise<string> =>
      content.ensure({ ...artefact, size: null }, { signal }).catch(String)
    const hasLogged = ({ log }: ContentNode): boolean => log.some(({ event }) => event === 'content.failed')
    // Simulate a busy disk, on which the first node needs a long time to delete the corrupt file.
    const { discard } = PartialFile.prototype
    const slowDisk = vi.spyOn(PartialFile.prototype, 'discard').mockImplementationOnce(async function (
      this: PartialFile,
    ) {
      await discard.call(this)
      await vi.waitFor(() => expect(all.some(hasLogged)).toBe(true), SOON)
    })
    onTestFinished(() => slowDisk.mockRestore())
    const pending = all.map(ensure)
    await vi.waitFor(() => expect(all.every(hasLogged)).toBe(true), SOON)
    for (const { content } of all) expect(content.problems()[0]?.message).toContain(sha256(wrong))
    for (const node of all) expect(node.count('content.liar')).toBe(0)
    // A node that starts later learns of the mismatch too.
    const late = await nodes.start()
    await allConnected([...all, late])
    pending.push(ensure(late))
    await vi.waitFor(() => expect(hasLogged(late)).toBe(true), SOON)
    expect(late.content.problems()[0]?.code).toBe('content.checksum')
    expect(origin.sent).toBeLessThan(1.2 * wrong.length)
    controller.abort(new Error('nobody wants it any more'))
    await Promise.all(pending)
  })

  it('downloads a file again if the stored copy is corrupt', async () => {
    const nodes = testNodes()
    const bytes = randomContent(MEBIBYTE)
    const origin = await nodes.origin(bytes)
    const artefact = artefactOf(bytes, origin.url)
    const directory = await nodes.directory()
    const first = await nodes.start({ directory })
    const path = await first.content.ensure(artefact)
    await first.end()
    await writeFile(path, randomContent(MEBIBYTE))
    const { content } = await nodes.start({ directory })
    expect(await content.find(artefact.sha256)).toBeNull()
    expect(sha256(await readFile(await content.ensure(artefact)))).toBe(artefact.sha256)
  })

  it('stores a downloaded file as executable, and deletes the file once nothing needs it', async () => {
    const nodes = testNodes()
    const bytes = new TextEncoder().encode('#!/bin/sh\necho started\n')
    const origin = await nodes.origin(bytes)
    const { content, directory } = await nodes.start()
    const artefact = artefactOf(bytes, origin.url)
    const { stdout } = await promisify(execFile)(await content.ensure(artefact))
    expect(stdout).toBe('started\n')
    // Nothing is deleted until every user of the cache (OS, bundles and apps) has listed the files that it needs.
    expect(await content.keep([])).toEqual([])
    expect(await content.keep([artefact.sha256], 'os')).toEqual([])
    expect(await content.keep([], 'bundles')).toEqual([])
    expect(await content.keep([], 'apps')).toEqual([])
    expect(await content.keep([], 'os')).toEqual([artefact.sha256])
    expect(await readdir(directory)).toEqual(['boot'])
  })

  it('fetches a file that has no URL from a peer that offers a local copy', async () => {
    const nodes = testNodes()
    const bytes = randomContent(3 * MEBIBYTE)
    const artefact = artefactOf(bytes, null)
    const [has, wants] = [await nodes.start(), await nodes.start()]
    const path = await nodes.file(bytes)
    await has.content.offer(artefact.sha256, path)
    await has.content.offer(artefact.sha256, '/nowhere/any/more')
    expect(sha256(await readFile(await wants.content.ensure(artefact)))).toBe(artefact.sha256)
    await expect(has.content.offer('0'.repeat(64), path)).rejects.toMatchObject({
      code: 'MUSTER_E_CONTENT_CHECKSUM',
    })
  })
})
