/** Tests how a download recovers from a failing peer, and how a machine ends the transfers that it serves. */

import { readFileSync } from 'node:fs'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import type { Artefact } from '../../../src/core/file-sources.ts'
import { ByteRateLimit } from '../../../src/host/downloads/byte-rate-limit.ts'
import {
  FILE_PROTOCOL,
  FILE_REQUEST,
  FILE_STREAMS_MAX,
  type FileRequest,
  fileInfoSchema,
} from '../../../src/host/downloads/file-protocol.ts'
import { getFile } from '../../../src/host/downloads/get-file.ts'
import { type ServedFile, serveFiles, wholeFile } from '../../../src/host/downloads/serve-files.ts'
import { TypedStream } from '../../../src/host/net/p2p/streams/typed-stream.ts'
import { defined } from '../../defined.ts'
import { eventually } from '../../eventually.ts'
import type { TestPeer } from '../net/p2p/peers.ts'
import { manualTimeouts, skippableClock } from './clocks.ts'
import {
  artefactOf,
  type ContentNode,
  MEBIBYTE,
  type Nodes,
  randomContent,
  sha256,
  type TestOrigin,
  testNodes,
} from './nodes.ts'

const BYTES = randomContent(MEBIBYTE)
const FIRST_BYTES = 64 * 1024
const NEVER = new Promise<never>(() => undefined)

let nodes: Nodes
let origin: TestOrigin
let artefact: Artefact
let skip: (ms: number) => void

beforeEach(async () => {
  skip = skippableClock()
  nodes = testNodes()
  origin = await nodes.origin(BYTES)
  artefact = artefactOf(BYTES, origin.url)
})

/** Starts a member that answers each request with the file that `fileFor` returns, and hangs after `hangsAfter` bytes. */
async function startSender(
  fileFor: (request: FileRequest) => ServedFile | null | Promise<never>,
  hangsAfter = Number.POSITIVE_INFINITY,
): Promise<TestPeer> {
  const peer = await nodes.startMember()
  const pace = new ByteRateLimit(null)
  let sent = 0
  pace.spend = async (bytes) => {
    sent += bytes
    if (sent > hangsAfter) await NEVER
  }
  const idle = { wants: false, asks: false, follows: false, failed: false, wrong: null }
  await serveFiles(peer.network.streams, {
    protocol: FILE_PROTOCOL,
    rateLimit: pace,
    fileStatus: async (request) => ({ ...idle, servedFile: await fileFor(request) }),
    mayDownload: () => true,
    onProtocolViolation: () => undefined,
  })
  return peer
}

const goodFile = (): ServedFile => wholeFile(BYTES, BYTES.length)

async function startNode(peerCount = 1): Promise<ContentNode> {
  const node = await nodes.start()
  await eventually(() => expect(node.peer.network.connected()).toHaveLength(peerCount))
  return node
}

async function startHolder(): Promise<ContentNode> {
  const holder = await nodes.start()
  await holder.content.adoptLocal(await nodes.file(BYTES))
  return holder
}

/** Starts a download, and returns the checksum of the stored file or the error message. */
const download = ({ content }: ContentNode, wanted: Artefact = artefact): Promise<string> =>
  content.ensure(wanted).then((path) => sha256(readFileSync(path)), String)

const logged = ({ log }: ContentNode, name: string): Record<string, unknown>[] =>
  log.filter(({ event }) => event === name).map(({ fields }) => fields)

const expectBytes = ({ content }: ContentNode, bytes: number): Promise<void> =>
  eventually(() => expect(content.activeDownloads()[0]?.progress.bytes).toBe(bytes))

describe('a download continues from a second peer, at the same offset,', () => {
  it.each<[string, (first: TestPeer) => unknown]>([
    ['disconnects', (first) => first.network.stop()],
    // The clock stops after one measurement, because a second one would find the transfer stalled.
    ['is slow', () => vi.mocked(performance.now).mockReturnValue(performance.now() + 10_000)],
  ])('if the first peer %s', async (_, fail) => {
    const first = await startSender(goodFile, FIRST_BYTES)
    const second = await startHolder()
    const node = await startNode(2)
    nodes.revoked.add(second.peer.id)
    const stored = download(node, { ...artefact, url: null })
    await expectBytes(node, FIRST_BYTES)

    nodes.revoked.clear()
    await fail(first)

    expect(await stored).toBe(artefact.sha256)
    expect(logged(node, 'content.fetched')).toMatchObject([{ fromPeers: BYTES.length }])
    expect(logged(node, 'content.unfollowed')).not.toContainEqual(
      expect.objectContaining({ why: 'Error: it sends nothing' }),
    )
  })
})

it('a download whose source drops a corrupt file asks the peers again before it turns to the URL', async () => {
  const wrong = sha256(Buffer.from('corrupt'))
  const mayAnswer = Promise.withResolvers<void>()
  let notify: (() => void) | undefined
  const partial = {
    ...wholeFile(BYTES, FIRST_BYTES),
    isWhole: false,
    watch(onChange: () => void) {
      notify = onChange
      return () => undefined
    },
  }
  const source = await nodes.startMember()
  await serveFiles(source.network.streams, {
    protocol: FILE_PROTOCOL,
    rateLimit: new ByteRateLimit(null),
    async fileStatus() {
      const status = { wants: true, asks: true, follows: false, failed: false, wrong: null }
      if (notify === undefined) return { ...status, servedFile: partial }
      // Once the transfer has begun, the node's last report of this source stays behind the node's own offset.
      await mayAnswer.promise
      return { ...status, asks: false, failed: true, wrong, servedFile: null }
    },
    mayDownload: () => true,
    onProtocolViolation: () => undefined,
  })
  const node = await startNode()
  void download(node)
  await expectBytes(node, FIRST_BYTES)
  partial.bytes = 2 * FIRST_BYTES
  defined(notify)()
  await expectBytes(node, 2 * FIRST_BYTES)

  partial.isGone = true
  defined(notify)()
  await eventually(() => expect(logged(node, 'content.unfollowed')).toHaveLength(1))
  mayAnswer.resolve()

  await eventually(() => expect(logged(node, 'content.failed').length + origin.sent).toBeGreaterThan(0))
  expect(node.count('content.origin.asked')).toBe(0)
  expect(node.content.problems()[0]?.message).toContain(wrong)
})

describe('a download falls back to the URL', () => {
  it('if the only peer with the file sends nothing', async () => {
    const asked = Promise.withResolvers<void>()
    await startSender(({ from }) => {
      if (from !== null) asked.resolve()
      return goodFile()
    }, 0)
    const node = await startNode()
    const stored = download(node)
    await asked.promise

    skip(15_000)

    expect(await stored).toBe(artefact.sha256)
    expect(logged(node, 'content.unfollowed')[0]).toMatchObject({ why: 'Error: it sends nothing' })
    expect(logged(node, 'content.fetched')).toMatchObject([{ fromOrigin: BYTES.length }])
  })

  it('for the rest of a file that was truncated on the peer’s disk', async () => {
    const truncated = await nodes.file(BYTES.subarray(0, FIRST_BYTES))
    await startSender(() => wholeFile(truncated, BYTES.length))
    const node = await startNode()
    const stored = download(node)

    await eventually(() => {
      if (logged(node, 'content.unfollowed').length > 0) skip(1_000)
      expect(origin.requests).not.toEqual([])
    })

    expect(await stored).toBe(artefact.sha256)
    expect(node.count('content.liar')).toBe(0)
  })

  it('if a peer sends more than the file’s size, and bans that peer', async () => {
    const longer = Buffer.concat([BYTES, BYTES])
    await startSender(({ from }) => ({
      ...wholeFile(longer, BYTES.length),
      // The response has the right size, and the file grows when its transfer begins.
      watch() {
        if (from !== null) Object.assign(this, { bytes: longer.length })
        return () => undefined
      },
    }))
    const node = await startNode()

    expect(await download(node)).toBe(artefact.sha256)
    expect(logged(node, 'content.liar')).toMatchObject([{ why: expect.stringContaining('more data') }])
  })

  it('if a peer’s status is malformed, and bans that peer', async () => {
    const peer = await nodes.startMember()
    await peer.network.streams.handle(FILE_PROTOCOL, FILE_STREAMS_MAX, (_id, stream) => {
      void new TypedStream(stream, FILE_REQUEST.codec).send({ bytes: 'many' })
    })
    const node = await startNode()

    expect(await download(node)).toBe(artefact.sha256)
    expect(logged(node, 'content.liar')).toMatchObject([{ peer: peer.id }])
  })

  it('if a peer does not say whether it has the file', async () => {
    const asked = Promise.withResolvers<void>()
    await startSender(() => {
      asked.resolve()
      return NEVER
    })
    const node = await startNode()
    const stored = download(node)
    await asked.promise
    expect(origin.requests).toEqual([])

    skip(10_000)

    expect(await stored).toBe(artefact.sha256)
  })

  it('after two corrupt copies, without trying a third peer', async () => {
    for (let i = 0; i < 3; i++) await nodes.startCorruptPeer(artefact.sha256, randomContent(BYTES.length))
    const node = await startNode(3)
    const stored = download(node)

    await eventually(() => {
      // A peer is banned only after it has had time to report a corrupt origin.
      if (node.count('content.wrong') > node.count('content.liar')) skip(1_000)
      expect(node.count('content.liar')).toBe(2)
    })

    expect(await stored).toBe(artefact.sha256)
    expect(node.count('content.wrong')).toBe(2)
    expect(logged(node, 'content.fetched')).toMatchObject([{ fromOrigin: BYTES.length }])
  })

  it('if the peer that it follows cancels its own download', async () => {
    origin.behaviour = (_request, response) => {
      origin.behaviour = null
      response.write(BYTES.subarray(0, FIRST_BYTES))
      return true
    }
    const first = await nodes.start()
    const cancel = new AbortController()
    first.content.ensure(artefact, { signal: cancel.signal }).catch(() => undefined)
    await expectBytes(first, FIRST_BYTES)
    const node = await startNode()
    const stored = download(node)
    await expectBytes(node, FIRST_BYTES)

    cancel.abort()

    expect(await stored).toBe(artefact.sha256)
    expect(origin.requests).toEqual([{ range: null }, { range: `bytes=${FIRST_BYTES}-` }])
  })
})

describe('a download asks the same peer again', () => {
  it('if the peer declines to send the file', async () => {
    let transfers = 0
    await startSender(({ from }) => {
      if (from !== null) transfers += 1
      return from !== null && transfers === 1 ? null : goodFile()
    })
    const node = await startNode()

    expect(await download(node, { ...artefact, url: null })).toBe(artefact.sha256)
    expect(transfers).toBe(2)
    expect(logged(node, 'content.unfollowed')).toEqual([])
  })

  it.each([
    ['status', 60_000, null],
    ['content', 10_000, 0],
  ])('if the request for the file’s %s times out', async (_, timeoutMs, hungOffset) => {
    let hasHung = false
    let expire = (): void => undefined
    await startSender(({ from }) => {
      if (hasHung || from !== hungOffset) return goodFile()
      hasHung = true
      expire()
      return NEVER
    })
    const node = await startNode()
    expire = manualTimeouts(timeoutMs)

    expect(await download(node, { ...artefact, url: null })).toBe(artefact.sha256)
    expect(logged(node, 'content.unfollowed')).toMatchObject(
      hungOffset === null ? [] : [{ why: expect.not.stringContaining('sends nothing') }],
    )
  })
})

it('a file without a URL is reported as missing until a machine with the file connects', async () => {
  await nodes.startMember()
  const node = await startNode()
  const stored = download(node, { ...artefact, url: null })
  await eventually(() => {
    skip(1_000)
    expect(node.content.problems()).toMatchObject([
      { code: 'content.nobody-has', hint: expect.stringContaining('muster bundle load') },
    ])
  })

  await startHolder()

  expect(await stored).toBe(artefact.sha256)
})

describe('a machine that serves a file', () => {
  let holder: ContentNode
  let client: ContentNode
  beforeEach(async () => {
    holder = await startHolder()
    client = await startNode()
  })

  const request = (from: number | null) =>
    getFile(
      client.peer.network.streams,
      { peer: holder.peer.id, protocol: FILE_PROTOCOL, timeoutMs: 120_000 },
      { file: artefact.sha256, from, others: 0 },
      new ByteRateLimit(null),
      new AbortController().signal,
    )

  async function openStream(): Promise<TypedStream> {
    const { signal } = new AbortController()
    const stream = await client.peer.network.streams.open(
      holder.peer.id,
      FILE_PROTOCOL,
      FILE_STREAMS_MAX,
      signal,
    )
    return new TypedStream(stream, FILE_REQUEST.codec)
  }

  it('ends the transfer if the receiver is revoked meanwhile', async () => {
    const { chunks: pieces } = await request(0)
    await pieces.next()

    nodes.revoked.add(client.peer.id)

    await expect(Array.fromAsync(pieces)).rejects.toThrow()
  })

  it('no longer counts a receiver that has abandoned its transfer', async () => {
    const other = await startNode(2)
    const { chunks: pieces } = await request(0)
    await pieces.next()
    await pieces.return()

    client = other

    await eventually(async () => expect((await request(null)).followers).toBe(0))
  })

  it('closes a stream on which no request arrives in time', async () => {
    const expire = manualTimeouts(10_000)
    const { stream } = await openStream()

    await eventually(() => {
      expire()
      expect(stream.status).toBe('reset')
    })
  })

  it('resets an answered stream that the peer has not closed after 30 seconds', async () => {
    using timers = vi.spyOn(globalThis, 'setTimeout')
    const conversation = await openStream()
    await conversation.send({ file: artefact.sha256, from: null, others: 0 })
    await conversation.receive(fileInfoSchema)
    const expire = await eventually(() => defined(timers.mock.calls.findLast(([, ms]) => ms === 30_000))[0])
    expect(conversation.stream.status).toBe('open')

    expire()

    await eventually(() => expect(conversation.stream.status).toBe('reset'))
  })

  it('logs a malformed request, and keeps serving', async () => {
    const conversation = await openStream()

    await conversation.send({ file: 7 })

    await expect(conversation.receive(fileInfoSchema)).rejects.toThrow()
    expect(logged(holder, 'content.breach')).toMatchObject([{ peer: client.peer.id }])
    expect(await download(client, { ...artefact, url: null })).toBe(artefact.sha256)
  })
})

it('a download settles for a busy peer after it has waited 15 seconds for an idle one', async () => {
  const sender = await startSender(goodFile)
  const receiver = await startNode()
  // This transfer keeps the sender busy, because nothing reads it.
  await getFile(
    receiver.peer.network.streams,
    { peer: sender.id, protocol: FILE_PROTOCOL, timeoutMs: 120_000 },
    { file: artefact.sha256, from: 0, others: 0 },
    new ByteRateLimit(null),
    new AbortController().signal,
  )
  // This peer always reports progress, but never has any of the file to give.
  let polls = 0
  const follower = await nodes.startMember()
  await serveFiles(follower.network.streams, {
    protocol: FILE_PROTOCOL,
    rateLimit: new ByteRateLimit(null),
    fileStatus: async () => ({
      wants: true,
      asks: ++polls % 2 === 0,
      follows: true,
      failed: false,
      wrong: null,
      servedFile: null,
    }),
    mayDownload: () => true,
    onProtocolViolation: () => undefined,
  })
  const node = await startNode(3)
  const startedAt = performance.now()
  nodes.revoked.add(sender.id)
  const stored = download(node, { ...artefact, url: null })
  await eventually(() => expect(polls).toBeGreaterThan(1))
  nodes.revoked.clear()

  await eventually(() => {
    skip(200)
    expect(logged(node, 'content.fetched')).toMatchObject([{ fromPeers: BYTES.length }])
  })

  expect(performance.now() - startedAt).toBeGreaterThan(15_000)
  expect(performance.now() - startedAt).toBeLessThan(25_000)
  expect(await stored).toBe(artefact.sha256)
})
