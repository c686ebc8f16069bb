/**
 * Copied disks: restored from an old copy, or run twice. Until a copy is detected, its breaches of rule 2 are
 * excused and counted. The rules that rest on its word (1, 3, 4, 9 and 11) bind until it really said two
 * different things, or gave its word to something older than what it forgot.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { type CertifiedPlan, type Plan, planHashOf } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import type { Counters } from '../engine/counters.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import { contentOf } from './contents.ts'
import { isBefore, type LogPosition, type Violate } from './watch.ts'

export interface Copies {
  /** Unless a copied disk excuses it. */
  readonly violate: Violate
  /** @param before what was on the disk that the copy replaced; null for a clone. */
  copied(id: NodeId, how: 'restored' | 'cloned', durable: Durable | null, before: Durable | null): void
  has(id: NodeId): boolean
  /** Two machines have this key: the disk of one says nothing about that of the other. */
  isCloned(id: NodeId): boolean
  sent(machine: Machine, to: NodeId, message: Message): void
  persisted(id: NodeId, durable: Durable): void
  /** Copies from before they held the genesis. Each can promise once more than its original (rule 1). */
  surplus(promisers: ReadonlySet<NodeId>): number
  excuse(): string | null
}

/** For a copy to ask others and be told, even over the worst links. */
const KNOWN_AFTER_MS = 20_000
const KNOWN_SOON_MS = 3_000

const NOWHERE: LogPosition = { term: -1, index: -1 }
const lastOf = (durable: Durable | null): LogPosition =>
  durable?.voting.accepted ?? durable?.certified ?? NOWHERE

/** As far back as the later plan tells. */
function continues(later: Plan, earlier: Plan): boolean {
  const told = new Set(later.history.map((line) => JSON.stringify(line)))
  const from = later.history[0]?.index ?? 0
  return earlier.history.every((line) => line.index < from || told.has(JSON.stringify(line)))
}

export function createCopies(violate: Violate, world: () => World): Copies {
  const counters = (): Counters | undefined => world().counters
  const ids = new Map<
    NodeId,
    {
      cloned: boolean
      early: number
      /** The last position that the copy knows, or has signed since. */
      remembered: LogPosition
      forgotten: LogPosition
      forgottenPlan: Plan | null
    }
  >()
  /** By candidate and term. */
  const polls = new Map<string, LogPosition>()
  /** By an only voter, by era. */
  const newestAlone = new Map<string, CertifiedPlan>()
  /** That each node's disk had lately, newest last. */
  const held = new Map<NodeId, { readonly at: number; readonly certified: Durable['certified'] }[]>()
  const hold = (id: NodeId, certified: Durable['certified']): void => {
    const { now } = world()
    const known = held.get(id) ?? []
    if (known.at(-1)?.certified === certified) return
    // Of the older plans only the newest is kept.
    while ((known[1]?.at ?? now) <= now - KNOWN_AFTER_MS) known.shift()
    held.set(id, [...known, { at: now, certified }])
  }
  let broken: string | null = null
  const breakWord = (): void => {
    if (broken === null) counters()?.add('copied disks that gave their word in ignorance')
    broken ??= 'a copied disk broke its word before it was found'
  }
  /** A copy that was long connected with a holder of what it signed and forgot must know, and be silent. */
  const checkBeside = (machine: Machine): void => {
    const { id } = machine.keys
    const entry = ids.get(id)
    const { network, machines, now, swift } = world()
    const knownMs = swift ? KNOWN_SOON_MS : KNOWN_AFTER_MS
    if (entry === undefined || entry.cloned || now - machine.awakeSince < knownMs) return
    const holder = network.peersOf(machine.index, knownMs).find((index) => {
      const other = machines[index]
      if (other === undefined || ids.get(other.keys.id)?.cloned === true) return false
      // What the other node got only now, it had no time to tell.
      const certified = held.get(other.keys.id)?.findLast(({ at }) => now - at >= knownMs)?.certified
      return (
        certified != null &&
        !other.paused &&
        now - other.awakeSince >= knownMs &&
        network.peersOf(index, knownMs).includes(machine.index) &&
        certified.plan.era === machine.disk.durable?.certified?.plan.era &&
        certified.signatures.some(({ node }) => node === id) &&
        isBefore(entry.remembered, certified) &&
        !isBefore(entry.forgotten, certified)
      )
    })
    if (holder !== undefined) {
      violate(
        11,
        `${machine.name} speaks beside ${machines[holder]?.name}, who holds what it signed and forgot`,
      )
    }
  }

  return {
    violate: (rule, message) => {
      const who = [...ids.keys()].find((id) => message.startsWith(id))
      if (rule === 2 && who !== undefined) {
        counters()?.add('excused: a copied disk broke its word')
        // Two records of one number mislead nobody for long, and no other rule rests on them.
        if (!message.includes(' record ')) breakWord()
        return
      }
      if (broken === null) violate(rule, message)
      else counters()?.add(`excused: rule ${rule} after a copied disk broke its word`)
    },
    copied: (id, how, durable, before) => {
      const entry = ids.get(id) ?? {
        cloned: false,
        early: 0,
        remembered: NOWHERE,
        forgotten: NOWHERE,
        forgottenPlan: null,
      }
      // Where a disk was put back twice, the last copy counts: it may know more than the first one did.
      entry.remembered = lastOf(durable)
      const lost = lastOf(before)
      if (isBefore(lastOf(durable), lost) && isBefore(entry.forgotten, lost)) {
        entry.forgotten = lost
        entry.forgottenPlan = (before?.voting.accepted ?? before?.certified)?.plan ?? null
      }
      if (how === 'cloned') entry.cloned = true
      held.set(id, [{ at: world().now, certified: durable?.certified ?? null }])
      if (durable === null || durable.genesis === null) entry.early += 1
      ids.set(id, entry)
    },
    has: (id) => ids.has(id),
    isCloned: (id) => ids.get(id)?.cloned === true,
    sent: (machine, to, message) => {
      const { id } = machine.keys
      if (message.kind === 'poll' && !message.pre) {
        polls.set(`${id} ${message.term}`, { term: message.lastTerm, index: message.lastIndex })
      }
      const entry = ids.get(id)
      if (entry === undefined) return
      const { forgotten } = entry
      const candidate = message.kind === 'poll' ? id : to
      const isVote = message.kind === 'poll' || (message.kind === 'poll.answer' && message.granted)
      if ((isVote && !message.pre) || message.kind === 'signed') checkBeside(machine)
      if (isVote && !message.pre) {
        const known = polls.get(`${candidate} ${message.term}`)
        if (known !== undefined && isBefore(known, forgotten)) breakWord()
      }
      if (message.kind !== 'signed' && message.kind !== 'offer') return
      const { term, index } = message
      // Nobody can remind the copy of what it signs now.
      if (isBefore(entry.remembered, message)) entry.remembered = { term, index }
      if (message.kind === 'offer') return
      if (index < forgotten.index || (index === forgotten.index && term !== forgotten.term)) breakWord()
      // Others that forgot as much may have gone another way, and the copy with them.
      const isThere = index === forgotten.index && term === forgotten.term
      const { forgottenPlan } = entry
      if (
        isThere &&
        forgottenPlan !== null &&
        planHashOf(machine.keys.crypto, forgottenPlan) !== message.plan
      ) {
        breakWord()
        entry.forgotten = NOWHERE
      }
      // What one of two machines with one key signs, the other does not know.
      if (entry.cloned && isBefore(forgotten, { term, index })) entry.forgotten = { term, index }
    },
    persisted: (id, { certified }) => {
      hold(id, certified)
      // Nobody else can know that an only voter forgot, or that two machines have its key. So its word is
      // broken only once there are two plans of which neither continues the other.
      if (certified === null || certified.plan.voters.join() !== id) return
      const { plan } = certified
      const newest = newestAlone.get(plan.era)
      if (newest === undefined) newestAlone.set(plan.era, certified)
      else if (newest.plan !== plan) {
        const [earlier, later] = newest.index < certified.index ? [newest, certified] : [certified, newest]
        newestAlone.set(plan.era, later)
        const isOne = later.index > earlier.index || contentOf(later.plan) === contentOf(earlier.plan)
        if (ids.has(id) && !(isOne && continues(later.plan, earlier.plan))) breakWord()
      }
    },
    surplus: (promisers) =>
      [...ids].reduce((sum, [id, { early }]) => sum + (promisers.has(id) ? early : 0), 0),
    excuse: () => broken,
  }
}
