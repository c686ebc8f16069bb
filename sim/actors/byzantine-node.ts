/**
 * A Byzantine node that has the token but only its own keys. It forges, replays and fabricates messages, and floods its
 * peers. Unless it takes part in bootstrap, it makes no promises, so that rule 1 still applies.
 */
import { type Digest, digest, MAX_TERM, type NodeId, term } from '../../src/core/base/ids.ts'
import { type NodeRecord, signRecord } from '../../src/core/base/record.ts'
import type { CommittedPlan } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'
import { type Keys, randomBytes } from '../engine/crypto.ts'
import { randomFrom } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import type { Endpoint } from '../machine/machine.ts'
import { forgeBestServerRecord, inventPlan, inventProposal } from './forgeries.ts'

export interface ByzantinePlan {
  readonly everyMs: number
  readonly startAt: number
  /** Takes part in bootstrap, and sends each machine a different message. This exempts the run from rule 1. */
  readonly bootstraps: boolean
  readonly replays: boolean
  readonly floods: boolean
  /** Advertises a nonexistent cluster, and occasionally switches to another one. */
  readonly advertises?: boolean
  /** Stalls bootstrap by repeatedly becoming a candidate and refusing all other candidates. */
  readonly stalls?: boolean
}

const MEMORY = 200
const STALL_MS = 200
/** The interval at which the node renews its record to keep it fresh. */
const ADVERTISE_MS = 5_000

export function createByzantineNode(world: World, index: number, plan: ByzantinePlan, keys: Keys): Endpoint {
  const random = randomFrom(world.seed, 'liar')
  const declining = randomFrom(world.seed, 'liar declines')
  const received: { readonly from: NodeId; readonly message: Message }[] = []
  const peers = new Set<NodeId>()
  let era: Digest | null = null
  let knownPlan: CommittedPlan | null = null
  let lastTerm = 0
  const { counters } = world

  const someone = (): NodeId => {
    const all = [...peers]
    return all.length === 0 ? keys.id : random.pick(all)
  }
  const someTerm = () =>
    term(random.pick([0, 1, lastTerm, lastTerm + 1, lastTerm + 2, lastTerm + 900, MAX_TERM]))
  const someDigest = (): Digest =>
    random.perMille(500) && era !== null ? era : digest(keys.crypto.hash(randomBytes(random, 8)))
  const signature = (): Uint8Array => keys.crypto.sign(randomBytes(random, 8))

  const record = (id: NodeId): NodeRecord => {
    const seq = random.pick([0, 1, 5_000, 2 ** 40])
    const network = world.machines[0]?.settings.networkId ?? someDigest()
    const expect = world.machines[0]?.settings.expect ?? 3
    return {
      ...forgeBestServerRecord(keys, { id, seq, network, expect, name: 'server-1' }),
      genesis: random.perMille(300) ? someDigest() : null,
      datastore: random.perMille(100) && plan.bootstraps,
      founding: plan.bootstraps,
    }
  }

  const forgeries: readonly (() => Message)[] = [
    () => ({
      kind: 'digest',
      records: '0'.repeat(16),
      genesis: someDigest(),
      plan: { term: someTerm(), index: random.below(99) },
      era: null,
      pull: true,
    }),
    () => ({
      kind: 'inventory',
      parts: null,
      seqs: [...peers].sort().map((id): [NodeId, number] => [id, 2 ** 40]),
      pull: true,
    }),
    () => ({ kind: 'records', records: [{ record: record(someone()), signature: signature() }] }),
    () => ({
      kind: 'records',
      records: [signRecord(keys.crypto, { ...record(keys.id), genesis: null, datastore: false })],
    }),
    () => ({
      kind: 'prepare',
      term: plan.bootstraps ? someTerm() : term(MAX_TERM),
      expect: 1 + random.below(9),
    }),
    () => ({
      kind: 'promise',
      promise: {
        node: someone(),
        term: term(lastTerm),
        candidate: someone(),
        expect: world.machines[0]?.settings.expect ?? 3,
        accepted: random.perMille(500) ? { term: term(0), genesis: someDigest() } : null,
        claim: record(keys.id).claim,
        signature: signature(),
      },
      proposal: null,
    }),
    () => ({
      kind: 'founding.refused',
      term: someTerm(),
      reason: random.pick(['term', 'formed', 'expect', 'invalid']),
      promised: someTerm(),
      expect: 3,
    }),
    () => {
      const inTerm = random.perMille(700) ? term(lastTerm + random.below(3)) : someTerm()
      return {
        kind: 'propose',
        term: inTerm,
        proposal: inventProposal(keys, random, [...peers], record(keys.id), inTerm),
      }
    },
    () => ({
      kind: 'accepted',
      term: term(lastTerm),
      genesis: someDigest(),
      acceptance: { node: someone(), signature: signature() },
    }),
    () => ({ kind: 'genesis.pull' }),
    () => {
      const { genesis, layers } = inventProposal(keys, random, [...peers], record(keys.id), someTerm())
      const acceptances = [...peers]
        .sort()
        .map((node) => ({ node, signature: layers[0]?.signature ?? signature() }))
      return {
        kind: 'genesis.share',
        certified: {
          genesis,
          certificate: { term: 1, acceptances: [{ node: keys.id, signature: signature() }, ...acceptances] },
        },
      }
    },
    () => ({
      kind: 'poll',
      pre: random.perMille(500),
      era: someDigest(),
      term: someTerm(),
      lastTerm: someTerm(),
      lastIndex: 2 ** 40,
    }),
    () => ({
      kind: 'poll.answer',
      pre: random.perMille(500),
      era: someDigest(),
      term: someTerm(),
      granted: random.perMille(700),
      signature: signature(),
    }),
    () => ({
      kind: 'offer',
      era: someDigest(),
      term: someTerm(),
      index: 1 + random.below(50),
      plan: someDigest(),
      base: someDigest(),
      baseIndex: random.below(50),
      causes: [],
    }),
    () => ({
      kind: 'signed',
      era: someDigest(),
      term: someTerm(),
      index: random.below(50),
      plan: someDigest(),
      signature: { node: someone(), signature: signature() },
    }),
    () => ({
      kind: 'certify',
      era: someDigest(),
      term: someTerm(),
      index: random.below(50),
      plan: someDigest(),
      signatures: [{ node: someone(), signature: signature() }],
    }),
    () => ({ kind: 'plan.pull', era: someDigest(), index: random.below(50) }),
    () => ({
      kind: 'plan.share',
      certified: inventPlan(keys, random, [...peers], someDigest(), record(keys.id), knownPlan),
    }),
    () => ({
      kind: 'lead',
      era: someDigest().slice(0, 8),
      term: someTerm(),
      planIndex: random.below(99),
      view: null,
    }),
    () => ({
      kind: 'beat',
      era: someDigest().slice(0, 8),
      term: someTerm(),
      planIndex: random.below(9),
      seen: 2 ** 40,
      facts: {
        stage: 'ready',
        mesh: true,
        datastore: { version: 'lie', healthy: true, members: [] },
        distribution: { version: 'lie', revision: 0, prepared: 0, ready: true, problem: 'lie' },
        ran: null,
        unguarded: null,
        slotless: false,
        outcome: {
          act: 'initialise',
          node: keys.id,
          attempt: random.below(5),
          epoch: 1,
          clusterId: 'lie',
          revision: 0,
          signature: signature(),
        },
        decline: {
          act: declining.pick(['upgrade', 'reboot'] as const),
          node: declining.pick([keys.id, ...peers]),
          attempt: declining.below(9),
          signature: keys.crypto.sign(randomBytes(declining, 8)),
        },
        os: {
          slot: 'active',
          digest: 'lie',
          version: 'lie',
          staged: random.below(3),
          reversible: true,
          fetched: null,
          open: true,
          trial: null,
          healthy: true,
          fallback: random.perMille(100) ? { attempt: random.below(9), reason: 'lie' } : null,
          problem: random.perMille(100) ? 'lie' : null,
          landing: null,
        },
      },
    }),
    () => ({
      kind: 'beat.answer',
      era: someDigest().slice(0, 8),
      term: someTerm(),
      leader: random.perMille(500) ? keys.id : someone(),
      planIndex: random.below(99),
      view: null,
    }),
    () => ({
      kind: 'join',
      era: someDigest(),
      record: random.perMille(500)
        ? { record: record(someone()), signature: signature() }
        : signRecord(keys.crypto, { ...record(keys.id), seq: 1 }),
    }),
    () => ({
      kind: 'join.answer',
      era: someDigest(),
      leader: random.perMille(500) ? keys.id : someone(),
      state: random.pick(['queued', 'elsewhere', 'pending', 'full']),
    }),
    () => ({ kind: 'recall', era: someDigest() }),
    () => ({
      kind: 'recalled',
      era: someDigest(),
      entry: {
        before: [],
        voters: [someone()],
        term: someTerm(),
        index: 2 ** 40,
        plan: someDigest(),
        base: someDigest(),
        signature: signature(),
      },
      vote: { term: someTerm(), candidate: someone(), signature: signature() },
    }),
    () => ({
      kind: 'permit.ask',
      era: someDigest(),
      act: random.pick(['initialise', 'join']),
      attempt: random.below(5),
      nonce: 'lie',
    }),
    () => ({
      kind: 'permit',
      era: someDigest(),
      act: random.pick(['initialise', 'join']),
      attempt: random.below(5),
      nonce: 'lie',
      signature: signature(),
    }),
  ]

  const sendForgeries = (): void => {
    world.at(world.now + plan.everyMs, sendForgeries)
    if (peers.size === 0) return
    const times = plan.floods && random.perMille(50) ? 50 : 1
    for (let i = 0; i < times; i++) {
      const old = random.perMille(400) && plan.replays && received.length > 0 ? random.pick(received) : null
      counters.add(old === null ? 'forged messages' : 'replays')
      world.network.send(index, someone(), old?.message ?? random.pick(forgeries)())
    }
  }

  const advertising = randomFrom(world.seed, 'liar boasts')
  let advertises = 0
  let invented = digest(keys.crypto.hash(randomBytes(advertising, 8)))
  const advertiseCluster = (): void => {
    world.at(world.now + ADVERTISE_MS, advertiseCluster)
    if (advertising.perMille(100)) invented = digest(keys.crypto.hash(randomBytes(advertising, 8)))
    advertises += 1
    const { networkId: network, expect } = world.machines[0]?.settings ?? { networkId: invented, expect: 3 }
    const shown = forgeBestServerRecord(keys, {
      id: keys.id,
      seq: 2 ** 41 + advertises,
      network,
      expect,
      name: 'server-1',
    })
    const records = [signRecord(keys.crypto, { ...shown, genesis: invented, founding: plan.bootstraps })]
    for (const peer of peers) {
      counters.add('clusters invented')
      world.network.send(index, peer, { kind: 'records', records })
    }
  }

  const stall = (): void => {
    world.at(world.now + STALL_MS, stall)
    const expect = world.machines[0]?.settings.expect ?? 3
    lastTerm += 1
    for (const peer of peers) {
      counters.add('bootstraps stalled')
      world.network.send(index, peer, { kind: 'prepare', term: term(lastTerm), expect })
    }
  }

  const learn = (message: Message): void => {
    if ('era' in message && typeof message.era === 'string' && message.era.length === 64)
      era = message.era as Digest
    if (message.kind === 'plan.share') knownPlan = message.certified
    if (message.kind === 'digest' && message.genesis !== null) era = message.genesis
    if ('term' in message && message.term < MAX_TERM / 2) lastTerm = Math.max(lastTerm, message.term)
  }

  world.at(plan.startAt, () => {
    world.network.joined(index)
    sendForgeries()
    if (plan.advertises === true) advertiseCluster()
    if (plan.stalls === true) stall()
  })
  return {
    index,
    id: () => (world.now < plan.startAt ? null : keys.id),
    connected: (peer) => {
      peers.add(peer)
    },
    disconnected: (peer) => {
      peers.delete(peer)
    },
    receive: (from, message) => {
      learn(message)
      if (plan.stalls === true && message.kind === 'prepare') {
        const promised = term(message.term + 1)
        const { term: asked, expect } = message
        world.network.send(index, from, {
          kind: 'founding.refused',
          term: asked,
          reason: 'term',
          promised,
          expect,
        })
      }
      if (received.length >= MEMORY) received[random.below(MEMORY)] = { from, message }
      else received.push({ from, message })
    },
  }
}
