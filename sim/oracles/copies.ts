/**
 * Tracks stale and cloned disks. Until a copy is detected, its violations of rule 2 are exempted and counted. The rules
 * that depend on its signatures (1, 3, 4, 9 and 11) still apply until it signs two conflicting statements, or signs
 * something older than what it has forgotten.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { type CommittedPlan, computePlanHash, type Plan } from '../../src/core/plan/plan.ts'
import type { Durable } from '../../src/core/state.ts'
import { isOnlyVoter } from '../engine/voters.ts'
import type { Counters, World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import { contentOf } from './contents.ts'
import type { Copies } from './types.ts'
import { isBefore, type LogPosition, type Violate } from './watch.ts'

/** The time that a stale node needs to query its peers, even over the slowest links. */
const KNOWN_AFTER_MS = 20_000
const KNOWN_SOON_MS = 3_000

const NOWHERE: LogPosition = { term: -1, index: -1 }
const lastOf = (durable: Durable | null): LogPosition =>
  durable?.voting.accepted ?? durable?.certified ?? NOWHERE

/** Whether the later plan extends the earlier one, as far back as its history goes. */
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
  /** The log position in each vote request, by candidate and term. */
  const polls = new Map<string, LogPosition>()
  /** The newest plan that a single voter has certified, by cluster generation. */
  const newestAlone = new Map<string, CommittedPlan>()
  /** The recent plans on each node's disk, newest last. */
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
  const markEquivocation = (): void => {
    if (broken === null) counters()?.add('copied disks that signed with stale state')
    broken ??= 'a copied disk equivocated before it was found'
  }
  /** A stale node must stop signing once it has long been connected to a peer that holds its forgotten signature. */
  const checkStaleDetected = (machine: Machine): void => {
    const { id } = machine.keys
    const entry = ids.get(id)
    const { network, machines, now, isFast } = world()
    const knownMs = isFast ? KNOWN_SOON_MS : KNOWN_AFTER_MS
    if (entry === undefined || entry.cloned || now - machine.awakeSince < knownMs) return
    const holder = network.peersOf(machine.index, knownMs).find((index) => {
      const other = machines[index]
      if (other === undefined || ids.get(other.keys.id)?.cloned === true) return false
      // Ignore plans that the peer received too recently to report.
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
        `${machine.name} still votes although its peer ${machines[holder]?.name} can prove that its disk is stale`,
      )
    }
  }

  return {
    violate: (rule, message) => {
      const who = [...ids.keys()].find((id) => message.startsWith(id))
      if (rule === 2 && who !== undefined) {
        counters()?.add('exempt: a copied disk equivocated')
        counters()?.unchecked(2)
        // Two records with the same sequence number do no lasting harm, and no other rule depends on them.
        if (!message.includes(' record ')) markEquivocation()
        return
      }
      if (broken === null) violate(rule, message)
      else counters()?.add(`exempt: rule ${rule} after a copied disk equivocated`)
    },
    copied: (id, how, durable, before) => {
      const entry = ids.get(id) ?? {
        cloned: false,
        early: 0,
        remembered: NOWHERE,
        forgotten: NOWHERE,
        forgottenPlan: null,
      }
      // If a disk was reverted twice, the last copy counts, because it may be newer than the first.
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
      if ((isVote && !message.pre) || message.kind === 'signed') checkStaleDetected(machine)
      if (isVote && !message.pre) {
        const known = polls.get(`${candidate} ${message.term}`)
        if (known !== undefined && isBefore(known, forgotten)) markEquivocation()
      }
      if (message.kind !== 'signed' && message.kind !== 'offer') return
      const { term, index } = message
      // A signature made after the disk was copied is not forgotten, so it cannot prove that the disk is stale.
      if (isBefore(entry.remembered, message)) entry.remembered = { term, index }
      if (message.kind === 'offer') return
      if (index < forgotten.index || (index === forgotten.index && term !== forgotten.term))
        markEquivocation()
      // Other nodes with equally stale disks may have diverged, and this copy may have followed them.
      const isThere = index === forgotten.index && term === forgotten.term
      const { forgottenPlan } = entry
      if (
        isThere &&
        forgottenPlan !== null &&
        computePlanHash(machine.keys.crypto, forgottenPlan) !== message.plan
      ) {
        markEquivocation()
        entry.forgotten = NOWHERE
      }
      // A clone does not know what the other machine with its key signs.
      if (entry.cloned && isBefore(forgotten, { term, index })) entry.forgotten = { term, index }
    },
    persisted: (id, { certified }) => {
      hold(id, certified)
      // No other node can detect that a single voter is stale or cloned. Such a voter therefore counts as conflicting
      // only once it has certified two divergent plans.
      if (certified === null || !isOnlyVoter(id, certified.plan.voters)) return
      const { plan } = certified
      const newest = newestAlone.get(plan.era)
      if (newest === undefined) newestAlone.set(plan.era, certified)
      else if (newest.plan !== plan) {
        const [earlier, later] = newest.index < certified.index ? [newest, certified] : [certified, newest]
        newestAlone.set(plan.era, later)
        const isOne = later.index > earlier.index || contentOf(later.plan) === contentOf(earlier.plan)
        if (ids.has(id) && !(isOne && continues(later.plan, earlier.plan))) markEquivocation()
      }
    },
    surplus: (promisers) =>
      [...ids].reduce((sum, [id, { early }]) => sum + (promisers.has(id) ? early : 0), 0),
    exemption: () => broken,
  }
}
