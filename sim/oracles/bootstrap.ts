/**
 * Checks rules 1, 2 and 30 during bootstrap: there is one genesis, and promises and acceptances are persisted before
 * they are sent.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import { contentOf, short } from './contents.ts'
import type { BootstrapOracle, Copies } from './types.ts'
import type { Violate } from './watch.ts'

interface Statements {
  readonly promises: Map<number, NodeId>
  /** The previously accepted genesis that each promise reported, by term. */
  readonly reportedGeneses: Map<number, string>
  readonly acceptances: Map<number, string>
  readonly proposals: Map<number, string>
  highestPromise: number
}

/** The time within which gossip must spread the existence of a genesis. */
const KNOWN_AFTER_MS = 20_000

/** An independent quorum formula, because oracles must not rely on the core. */
const quorumOf = (expect: number): number => (expect === 1 ? 1 : Math.floor((expect + 1) / 2) + 1)

export function createBootstrapOracle(
  violate: Violate,
  byzantineIds: ReadonlySet<NodeId>,
  leastExpect: number,
  world: () => World,
  copies: Copies,
): BootstrapOracle {
  const statements = new Map<NodeId, Statements>()
  const geneses = new Map<string, NodeId>()
  const promisers = new Set<NodeId>()
  /** The nodes that have persisted each acceptance, keyed by `term genesis`. */
  const accepted = new Map<string, Set<NodeId>>()

  const statementsOf = (id: NodeId): Statements => {
    let entry = statements.get(id)
    if (entry === undefined) {
      entry = {
        promises: new Map(),
        reportedGeneses: new Map(),
        acceptances: new Map(),
        proposals: new Map(),
        highestPromise: -1,
      }
      statements.set(id, entry)
    }
    return entry
  }

  const exemption = (): string | null => {
    const surplus = promisers.size + copies.surplus(promisers) - (leastExpect === 1 ? 1 : leastExpect + 1)
    if (surplus > 0) return `${surplus} more machines promised than expect and slack allow`
    return [...promisers].some((id) => byzantineIds.has(id))
      ? 'a Byzantine node takes part in bootstrap'
      : null
  }

  const once = <K, V>(map: Map<K, V>, key: K, value: V, what: string, id: NodeId): void => {
    const known = map.get(key)
    if (known !== undefined && known !== value) {
      violate(2, `${id} ${what} twice in term ${String(key)}: ${String(known)} and ${String(value)}`)
    }
    map.set(key, value)
  }

  const notePromise = (id: NodeId, inTerm: number, candidate: NodeId): void => {
    promisers.add(id)
    once(statementsOf(id).promises, inTerm, candidate, 'promised', id)
  }

  const noteAcceptance = (id: NodeId, inTerm: number, genesis: string): void => {
    once(statementsOf(id).acceptances, inTerm, genesis, 'accepted', id)
    const key = `${inTerm} ${genesis}`
    const set = accepted.get(key) ?? new Set()
    set.add(id)
    accepted.set(key, set)
  }

  const noteBootstrap = (id: NodeId, now: Durable['founding'], before: Durable['founding'] | null): void => {
    if (now.candidate !== null) notePromise(id, now.term, now.candidate)
    const inTerm = now.accepted?.layers.at(-1)?.term ?? -1
    if (now.accepted !== null) noteAcceptance(id, inTerm, contentOf(now.accepted.genesis))
    if (before === null) return
    const acceptedBefore = before.accepted?.layers.at(-1)?.term ?? -1
    if (now.term < before.term)
      violate(2, `${id} went back from bootstrap term ${before.term} to ${now.term}`)
    if (inTerm < acceptedBefore) violate(2, `${id} forgot what it accepted in term ${acceptedBefore}`)
    if (now.term === before.term && before.candidate !== null && now.candidate !== before.candidate) {
      violate(2, `${id} changed its promise of term ${now.term}`)
    }
  }

  const heldSince = new Map<NodeId, number>()
  const noteGenesis = (id: NodeId, certified: NonNullable<Durable['genesis']>): void => {
    const genesis = contentOf(certified.genesis)
    heldSince.set(id, world().now)
    if (!geneses.has(genesis)) {
      geneses.set(genesis, id)
      const others = [...geneses.keys()]
      if (others.length > 1 && exemption() === null) {
        violate(1, `two geneses are certified: ${others.map(short).join(' and ')} (the second on ${id})`)
      }
      if (others.length > 1 && world().isRack) {
        violate(30, `machines that started together formed two clusters (the second on ${id})`)
      }
    }
    const { term, acceptances } = certified.certificate
    const acceptors = accepted.get(`${term} ${genesis}`) ?? new Set()
    const count = new Set(
      acceptances.map(({ node }) => node).filter((node) => acceptors.has(node) || byzantineIds.has(node)),
    ).size
    const withoutPromise = certified.genesis.members.find(
      ({ id: member }) => !promisers.has(member) && !byzantineIds.has(member),
    )
    const byzantine = certified.genesis.members.find(
      ({ id: member }) => byzantineIds.has(member) && !promisers.has(member),
    )
    if (withoutPromise !== undefined || byzantine !== undefined) {
      violate(9, `${id} holds a genesis with ${withoutPromise?.id ?? byzantine?.id}, who never promised`)
    }
    if (count < quorumOf(certified.genesis.expect)) {
      violate(9, `${id} holds a genesis that only ${count} really accepted in term ${term}`)
    }
  }

  /** A node that has long been connected to a peer with a genesis must know about that genesis. */
  const checkPeerGenesis = (machine: Machine): void => {
    const { network, machines, now } = world()
    const isAwake = (other: Machine | undefined): boolean =>
      other !== undefined && !other.paused && now - other.awakeSince >= KNOWN_AFTER_MS
    if (byzantineIds.size > 0 || !isAwake(machine)) return
    const holder = network.peersOf(machine.index, KNOWN_AFTER_MS).find((index) => {
      const since = heldSince.get(machines[index]?.keys.id ?? machine.keys.id)
      return since !== undefined && isAwake(machines[index]) && now - since >= KNOWN_AFTER_MS
    })
    if (holder !== undefined) {
      violate(1, `${machine.keys.id} promises although its peer ${machines[holder]?.name} has a genesis`)
    }
  }

  const checkSent = (machine: Machine, to: NodeId, message: Message): void => {
    const { id } = machine.keys
    const onDisk = machine.disk.durable?.founding
    switch (message.kind) {
      case 'promise': {
        const { promise } = message
        notePromise(id, promise.term, to)
        checkPeerGenesis(machine)
        const isOnDisk =
          onDisk !== undefined &&
          (onDisk.term > promise.term || (onDisk.term === promise.term && onDisk.candidate === to))
        if (!isOnDisk) violate(2, `${id} promised term ${promise.term} before it was on its disk`)
        const mine = statementsOf(id)
        mine.highestPromise = Math.max(mine.highestPromise, promise.term)
        const { accepted: word } = promise
        once(
          mine.reportedGeneses,
          promise.term,
          word === null ? 'nothing' : `${word.term} ${word.genesis}`,
          'promised',
          id,
        )
        const earlier = Math.max(-1, ...[...mine.acceptances.keys()].filter((t) => t < promise.term))
        if ((promise.accepted?.term ?? -1) < earlier) {
          violate(2, `${id} promised term ${promise.term} without saying that it accepted in term ${earlier}`)
        }
        return
      }
      case 'accepted': {
        const mine = statementsOf(id)
        const heldTerm = onDisk?.accepted?.layers.at(-1)?.term ?? -1
        if (heldTerm < message.term)
          violate(2, `${id} accepted in term ${message.term} before it was on its disk`)
        if (mine.highestPromise > message.term) {
          violate(2, `${id} accepted in term ${message.term} after it promised ${mine.highestPromise}`)
        }
        return
      }
      case 'prepare':
        if ((onDisk?.term ?? -1) < message.term && onDisk !== undefined) {
          violate(2, `${id} is a candidate in term ${message.term}, but its disk knows ${onDisk.term}`)
        }
        return
      case 'propose':
        once(statementsOf(id).proposals, message.term, contentOf(message.proposal.genesis), 'proposed', id)
        return
      default:
        return
    }
  }

  return {
    geneses: () => geneses.size,
    exemption,
    persisted: (id, durable, before) => {
      if (durable.founding !== before?.founding) noteBootstrap(id, durable.founding, before?.founding ?? null)
      if (durable.genesis === (before?.genesis ?? null)) return
      if (durable.genesis === null) violate(2, `${id} forgot its genesis`)
      else {
        noteGenesis(id, durable.genesis)
        const held = before?.genesis ?? null
        if (held !== null && contentOf(held.genesis) !== contentOf(durable.genesis.genesis)) {
          violate(2, `${id} changed its genesis`)
        }
      }
    },
    sent: checkSent,
  }
}
