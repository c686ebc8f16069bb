import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { millis, type NodeId, nodeId } from '../../src/core/base/ids.ts'
import {
  CONTENT_PEER_OFFER_TIMEOUT_MS,
  CONTENT_STALL_TIMEOUT_MS,
  DOWNLOAD_STAGGER_DELAY_MS,
} from '../../src/core/base/timing.ts'
import {
  artefactSchema,
  chooseSource,
  DOWNLOADERS_PER_PEER_MAX,
  downloadSequence,
  type FilePeer,
  type FileSource,
  type SourceView,
} from '../../src/core/file-sources.ts'

const ARTEFACT = 'ab'.repeat(32)
const NODES = ['a', 'b', 'c', 'd'].map(nodeId)
const ORDER = downloadSequence(ARTEFACT, NODES)
const at = (position: number): NodeId => ORDER[position] ?? nodeId('none')
const NOW = 100_000

const peer = (position: number, fields: Partial<FilePeer> = {}): FilePeer => ({
  ...{
    id: at(position),
    bytes: 0,
    hasWholeFile: false,
    needsFile: true,
    isFetchingFromOrigin: false,
    isFetchingFromPeer: false,
  },
  ...{ hasFailed: false, followers: 0, isFar: false, isSlow: false, movedAt: millis(NOW) },
  ...fields,
})
const completePeer = (position: number, fields: Partial<FilePeer> = {}): FilePeer =>
  peer(position, { bytes: 1_000, hasWholeFile: true, needsFile: false, ...fields })

/** Chooses a source for the node at this position in the download order, just after it starts searching. */
const choose = (position: number, others: readonly FilePeer[], more: Partial<SourceView> = {}): FileSource =>
  chooseSource({
    ...{ sha256: ARTEFACT, self: at(position), now: millis(NOW), bytes: 0, size: 1_000, source: null },
    ...{ idleSince: millis(NOW), isPatient: true, originAt: millis(0), peers: others, isComplete: true },
    ...more,
  })
const idleFor = (ms: number): Partial<SourceView> => ({ idleSince: millis(NOW - ms) })
const from = (position: number, others = 0): FileSource => ({ kind: 'member', id: at(position), others })

describe('when choosing a peer to download a file from, a node', () => {
  it('prefers an idle peer among the peers that have downloaded more of the file', () => {
    expect(choose(0, [peer(1, { bytes: 10 }), peer(2)])).toEqual(from(1))
    expect(choose(0, [peer(1, { bytes: 10, followers: 1 }), peer(2, { bytes: 9 })])).toEqual(from(2))
    expect(choose(0, [completePeer(1), peer(2, { bytes: 2_000 })])).toEqual(from(1))
  })

  it('picks only a peer that has more of the file than the node has, so that two nodes cannot wait for each other', () => {
    const behind = [peer(1, { bytes: 50 }), peer(2, { bytes: 49 })]
    expect(choose(0, behind, { bytes: 50, originAt: null }).kind).toBe('none')
  })

  it('picks a peer that is busy with another upload only if no idle peer is about to have the missing data', () => {
    const busy = completePeer(1, { followers: 1 })
    expect(choose(0, [busy])).toEqual(from(1, 1))
    expect(choose(0, [completePeer(1, { followers: DOWNLOADERS_PER_PEER_MAX })]).kind).toBe('none')
    const next = peer(2, { bytes: 580, isFetchingFromPeer: true })
    const half = { bytes: 600, source: at(1) }
    expect(choose(0, [busy, next], half).kind).toBe('none')
    expect(choose(0, [busy, { ...next, bytes: 100 }], half), 'long before it would have').toEqual(from(1, 1))
    expect(choose(0, [busy, next], { ...half, isPatient: false })).toEqual(from(1, 1))
  })

  it('keeps its current peer even when both have the same amount of the file, unless the peer’s download has stalled', () => {
    const source = peer(1, { bytes: 50, isFetchingFromOrigin: true })
    const following = { bytes: 50, source: at(1) }
    expect(choose(0, [source], following)).toEqual(from(1))
    const stalled = { ...source, movedAt: millis(NOW - CONTENT_STALL_TIMEOUT_MS) }
    expect(choose(0, [stalled], following)).toEqual({ kind: 'origin' })
  })

  it('switches from a slow peer to an idle peer, but not to a peer that already uploads to two nodes', () => {
    const slow = completePeer(1, { isSlow: true })
    expect(choose(0, [slow, completePeer(2)], { source: at(1) })).toEqual(from(2))
    expect(choose(0, [slow, completePeer(2, { followers: 2 })], { source: at(1) })).toEqual(from(1))
  })

  it('prefers a peer at the same site, so that only one machine downloads over the WAN link', () => {
    const far = completePeer(1, { isFar: true })
    expect(choose(0, [far, peer(2)])).toEqual(from(1))
    expect(choose(2, [far, peer(0)]).kind).toBe('none')
    expect(choose(2, [far, peer(0)], idleFor(DOWNLOAD_STAGGER_DELAY_MS))).toEqual(from(1))
    expect(choose(2, [far, peer(0, { bytes: 1 })], { source: at(1) })).toEqual(from(0))
    const busy = peer(0, { bytes: 1, followers: DOWNLOADERS_PER_PEER_MAX })
    expect(choose(2, [far, busy], { source: at(1) }), 'no free one near').toEqual(from(1))
  })
})

describe('in peer-to-peer file sharing, a node', () => {
  it('downloads from the origin URL immediately if there are no peers', () => {
    expect(choose(0, [])).toEqual({ kind: 'origin' })
    expect(choose(0, [], { originAt: null }).kind).toBe('none')
  })

  it('agrees with all other nodes on which node downloads a given file from the origin URL first', () => {
    for (const given of [NODES, [...NODES].reverse()])
      expect(downloadSequence(ARTEFACT, given)).toEqual(ORDER)
    const firsts = Array.from({ length: 64 }, (_, i) => downloadSequence(`${i}`, NODES)[0])
    expect(new Set(firsts).size).toBe(NODES.length)
    expect(choose(0, [peer(1), peer(2)])).toEqual({ kind: 'origin' })
    expect(choose(1, [peer(0), peer(2)]).kind).toBe('none')
    expect(choose(1, [peer(0), peer(2)], idleFor(DOWNLOAD_STAGGER_DELAY_MS))).toEqual({ kind: 'origin' })
    expect(choose(2, [peer(0), peer(1)], idleFor(DOWNLOAD_STAGGER_DELAY_MS)).kind).toBe('none')
  })

  it('waits for its peers to report whether they have a file before it downloads from the origin URL', () => {
    expect(choose(0, [], { isComplete: false }).kind).toBe('none')
    expect(choose(0, [], { isComplete: false, ...idleFor(CONTENT_PEER_OFFER_TIMEOUT_MS) })).toEqual({
      kind: 'origin',
    })
  })

  it('downloads from the origin URL without waiting for a peer that does not need the file', () => {
    expect(choose(1, [peer(0, { needsFile: false })])).toEqual({ kind: 'origin' })
  })

  it('does not download from the origin URL while a peer’s download from that URL makes progress', () => {
    expect(choose(0, [peer(2, { isFetchingFromOrigin: true })]).kind).toBe('none')
    const stalled = peer(2, { isFetchingFromOrigin: true, movedAt: millis(NOW - CONTENT_STALL_TIMEOUT_MS) })
    expect(choose(0, [stalled])).toEqual({ kind: 'origin' })
  })

  it('downloads from the origin URL if a peer’s download from that URL has failed', () => {
    expect(choose(1, [peer(0, { hasFailed: true })])).toEqual({ kind: 'origin' })
  })

  it('switches from the origin URL to a peer once that peer has more of the file', () => {
    const asking = { source: 'origin', bytes: 10 } as const
    expect(choose(0, [peer(1, { bytes: 10, isFetchingFromOrigin: true })], asking)).toEqual({
      kind: 'origin',
    })
    expect(choose(0, [peer(1, { bytes: 11, isFetchingFromOrigin: true, followers: 1 })], asking)).toEqual(
      from(1, 1),
    )
  })

  it('falls back to the origin URL if a peer has the whole file but stays too busy to serve it', () => {
    const useless = completePeer(1, { followers: DOWNLOADERS_PER_PEER_MAX })
    expect(choose(0, [useless]).kind).toBe('none')
    expect(choose(0, [useless], idleFor(CONTENT_STALL_TIMEOUT_MS))).toEqual({ kind: 'origin' })
  })

  it('retries the origin URL only after its back-off has expired', () => {
    expect(choose(0, [], { originAt: millis(NOW + 1) }).kind).toBe('none')
    expect(choose(0, [], { originAt: millis(NOW) })).toEqual({ kind: 'origin' })
  })
})

interface Machine {
  readonly id: NodeId
  bytes: number
  source: FileSource
  idleSince: number
  /** A sequence number that orders machines by when they started to use their current source. */
  startedAt: number
  isUp: boolean
}

/**
 * Simulates file sharing. Machines choose a source four times a second, based on information that is up to half a
 * second old. Each link carries 100 bytes per step.
 */
class Model {
  readonly #size: number
  readonly #nodes: readonly Machine[]
  #heard: FilePeer[] = []
  #now = 0
  #begun = 0
  fromOrigin = 0

  constructor(count: number, size: number) {
    this.#size = size
    this.#nodes = Array.from({ length: count }, (_, i) => {
      return {
        id: nodeId(`n${i}`),
        bytes: 0,
        source: { kind: 'none', why: '' },
        idleSince: 0,
        startedAt: 0,
        isUp: true,
      }
    })
  }

  get isDone(): boolean {
    return this.#nodes.every(({ bytes, isUp }) => !isUp || bytes === this.#size)
  }

  kill(index: number): void {
    const node = this.#nodes[index]
    if (node !== undefined) node.isUp = false
  }

  step(): void {
    this.#now += 250
    if (this.#now % 500 === 0) this.#heard = this.#announced()
    for (const node of this.#nodes) if (node.isUp && node.bytes < this.#size) this.#choose(node)
    const providers = new Map(this.#nodes.map((node) => [node.id, node.bytes]))
    for (const node of this.#nodes) this.#receive(node, providers)
  }

  /** Counts the machines that download from `id`. With `by`, counts only those that started before `by`. */
  #followersOf(id: NodeId, by?: Machine): number {
    const all = this.#nodes.filter(({ isUp, source }) => isUp && source.kind === 'member' && source.id === id)
    return all.filter((node) => by === undefined || !all.includes(by) || node.startedAt < by.startedAt).length
  }

  #announced(): FilePeer[] {
    const before = new Map(this.#heard.map((fields) => [fields.id, fields]))
    return this.#nodes
      .filter(({ isUp }) => isUp)
      .map(({ id, bytes, source }) => ({
        ...{ id, bytes, hasWholeFile: bytes === this.#size, needsFile: bytes < this.#size, hasFailed: false },
        ...{ isFetchingFromOrigin: source.kind === 'origin', isFetchingFromPeer: source.kind === 'member' },
        ...{ followers: this.#followersOf(id), isFar: false, isSlow: false },
        movedAt: before.get(id)?.bytes === bytes ? (before.get(id)?.movedAt ?? millis(0)) : millis(this.#now),
      }))
  }

  #choose(node: Machine): void {
    const { id, bytes, idleSince, source } = node
    const now = source.kind === 'member' ? source.id : source.kind === 'origin' ? 'origin' : null
    const others = this.#heard
      .filter((other) => other.id !== id)
      .map((other) => (other.id === now ? { ...other, followers: this.#followersOf(other.id, node) } : other))
    const choice = chooseSource({
      ...{ sha256: ARTEFACT, self: id, now: millis(this.#now), bytes, size: this.#size },
      ...{
        source: now,
        peers: others,
        isPatient: this.#now - idleSince < CONTENT_STALL_TIMEOUT_MS || now !== null,
      },
      ...{ idleSince: millis(idleSince), originAt: millis(0), isComplete: this.#now > 500 },
    })
    // The source enforces its own limit on downloaders.
    const isTaken =
      choice.kind === 'member' && choice.id !== now && this.#followersOf(choice.id) > choice.others
    if (choice.kind !== 'member' || choice.id !== now) node.startedAt = ++this.#begun
    node.source = isTaken ? { kind: 'none', why: 'taken' } : choice
  }

  #receive(node: Machine, providers: ReadonlyMap<NodeId, number>): void {
    const { source } = node
    if (!node.isUp || source.kind === 'none' || node.bytes === this.#size) {
      node.source = { kind: 'none', why: 'whole' }
      return
    }
    const isOrigin = source.kind === 'origin'
    const provider = isOrigin ? null : this.#nodes.find(({ id }) => id === source.id)
    if (provider?.isUp === false) {
      node.source = { kind: 'none', why: 'it died' }
      return
    }
    const share = isOrigin ? 100 : 100 / Math.max(1, this.#followersOf(source.id))
    const most = isOrigin ? this.#size : (providers.get(source.id) ?? 0)
    const got = Math.max(0, Math.min(share, most - node.bytes))
    node.bytes += got
    if (got > 0) node.idleSince = this.#now
    if (isOrigin) this.fromOrigin += got
  }
}

it('peer-to-peer sharing delivers a file to all machines in about the time of one download, and reads the origin URL about once, even if some machines crash', async () => {
  const deaths = fc.array(fc.record({ node: fc.nat(9), step: fc.nat(300) }), { maxLength: 3 })
  await fc.assert(
    fc.property(fc.integer({ min: 2, max: 10 }), deaths, (count, dying) => {
      const size = 20_000
      const model = new Model(count, size)
      let steps = 0
      for (; !model.isDone && steps < 2_000; steps++) {
        for (const { node, step } of dying) if (step === steps && node < count - 1) model.kill(node)
        model.step()
      }
      const one = size / 100
      const stallTicks = (CONTENT_STALL_TIMEOUT_MS / 250) * dying.length
      expect(steps).toBeLessThan(1.3 * one + stallTicks)
      expect(model.fromOrigin).toBeLessThanOrEqual(size * (dying.length === 0 ? 1 : 1.1))
    }),
    { seed: 32, numRuns: 100 },
  )
})

it('the metadata of a file for peer-to-peer sharing is rejected if it has a malformed SHA-256, an empty name or an out-of-range size', () => {
  const good = { sha256: ARTEFACT, size: null, url: null, name: 'k3s' }
  expect(artefactSchema.parse(good)).toEqual(good)
  for (const bad of [
    { sha256: 'AB'.repeat(32) },
    { sha256: 'ab' },
    { size: 2 ** 40 },
    { size: -1 },
    { name: '' },
  ]) {
    expect(artefactSchema.safeParse({ ...good, ...bad }).success).toBe(false)
  }
})
