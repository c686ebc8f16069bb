/**
 * Assigns the shared address, a virtual IP on the LAN, to one server at a time. A majority of the voters grants a
 * lease, which works without a leader and without Kubernetes.
 *
 * A voter that grants a request reserves the address ("promise") for ADDRESS_PROMISE_MS from the request's arrival. The
 * server holds the lease for ADDRESS_LEASE_MS from when it sent the requests that a majority granted.
 *
 * **Why leases never overlap.** Any two majorities share a voter. That voter grants a second server only after its
 * promise expires. The first lease began earlier and is one second shorter, so it has expired too, provided that no
 * clock runs 20% faster than another.
 * - A restarted voter has forgotten its promises, so it grants no new lease for ADDRESS_PROMISE_MS.
 * - Majorities of different voter sets need not overlap, such as {a} and {b, c} after b and c are added. A voter
 *   therefore requires the sender to have the same set, and grants only renewals for ADDRESS_PROMISE_MS after a change.
 * - The kernel removes the address when the lease expires, even if the daemon is frozen or dead.
 * - A suspended machine resumes with the address, and drops it within about a second. Meanwhile its neighbours send to
 *   the new lease holder, which announced the address last.
 *
 * To hand over, the lease holder removes the address, waits for the host to confirm, and then notifies the voters.
 */

import { sameItems } from '../base/codec.ts'
import { assertNever, type Millis, millis, type NodeId } from '../base/ids.ts'
import { after, type Deadline, jitter, log, NEVER, type Step, send, sendAll } from '../base/step.ts'
import { ADDRESS_LEASE_MS, ADDRESS_PROMISE_MS, ADDRESS_RENEW_MS } from '../base/timing.ts'
import { setAddressHolder } from '../consensus/heartbeats.ts'
import { isRecalling } from '../consensus/recall.ts'
import { generationOf, isLeader, isVoter, jointConfigOf, planOf, votersOf } from '../consensus/voters.ts'
import { isDistributionReady } from '../datastore/distribution.ts'
import { guardedCommandDecision } from '../guarded-commands/phase.ts'
import { isPermitted } from '../locks/permits.ts'
import { voteOutcome } from '../plan/joint-config.ts'
import type { MessageOf } from '../protocol.ts'
import { servingFailure } from '../serving/state.ts'
import type { AddressState, Fitness, NodeState } from '../state.ts'

const isMajority = (state: NodeState, ids: ReadonlySet<NodeId>): boolean =>
  voteOutcome(jointConfigOf(state), ids) === 'won'

/** The lowest priority for holding the virtual IP, for a server that is about to go down. */
const GOES_DOWN = 0
/** The priority of a running but unhealthy server in the election for the virtual IP. Its apps may still respond. */
const IS_UP = 1
const IS_HEALTHY = 2

export const startAddress = (now: Millis): AddressState => ({
  facts: null,
  promise: null,
  voters: [],
  votersSince: now,
  granted: new Map(),
  taken: new Set(),
  heldUntil: null,
  askedAt: millis(-1),
  askedAs: IS_UP,
  void: millis(-1),
  askAt: now,
  dropping: null,
  wellAt: null,
  leaves: false,
  isDraining: false,
  wallOffsetMs: 0,
  holder: null,
  heldAt: null,
  order: { number: 0, address: null, hold: 'as-is', isNew: true },
})

/** Returns the server that holds the cluster's virtual IP, as far as this node knows. */
export function addressHolder(state: NodeState, now: Millis): NodeId | null {
  const { holder, facts } = state.address
  if (facts?.isSet === true) return state.id
  if (isVoter(state)) return holder !== null && now < holder.at + ADDRESS_LEASE_MS ? holder.id : null
  // A removed server gets no more heartbeats, and a demoted one may have an old view that names itself.
  const reported = state.heartbeats.view.holder
  return state.blocked !== null || reported === state.id ? null : reported
}

export function tickAddress(step: Step): void {
  const { state, now } = step
  const own = state.address
  const address = planOf(state)?.settings.address ?? null
  if (address === null && own.order.address === null) return
  noteVoters(step)
  if (isDistributionReady(state)) own.wellAt = now
  expire(step)
  if (own.heldUntil !== null && !mayHold(state)) drop(step, 'this machine cannot hold it')
  if (own.dropping !== null && (own.facts?.done ?? 0) >= own.dropping) release(step)
  if (now >= nextAskAt(state, now)) ask(step)
  giveOrder(step, address)
  if (isLeader(state)) setAddressHolder(state, addressHolder(state, now))
}

const mayVote = (state: NodeState): boolean =>
  state.blocked === null &&
  isVoter(state) &&
  !isRecalling(state) &&
  planOf(state)?.settings.address !== undefined

/** A restarted voter, or one whose voter set has changed, grants only renewals until earlier promises have expired. */
export const mayGrantNewLease = (state: NodeState, now: Millis): boolean =>
  mayVote(state) && now >= state.address.votersSince + ADDRESS_PROMISE_MS

export function mayHold(state: NodeState): boolean {
  const { facts } = state.address
  return mayVote(state) && facts?.canHold === true && facts.address === planOf(state)?.settings.address
}

/** Whether this server's disruption lock may take it down at any moment. */
function isGoingDown(state: NodeState): boolean {
  const plan = planOf(state)
  if (plan?.act?.node !== state.id) return false
  const { act } = plan
  switch (act.kind) {
    case 'remove':
      return true
    case 'upgrade':
    case 'reboot':
      return isPermitted(state)
    case 'run': {
      const command = guardedCommandDecision(state, plan, act.attempt)
      return isPermitted(state) || (command?.began === true && command.boot === state.boot)
    }
    case 'initialise':
    case 'join':
    case 'reset':
      return false
    default:
      return assertNever(act)
  }
}

function fitnessOf(state: NodeState, now: Millis): Fitness {
  const { leaves, isDraining, wellAt, heldUntil } = state.address
  if (leaves || isDraining || isGoingDown(state)) return GOES_DOWN
  if (state.serving.entryPointFailure !== null || servingFailure(state) !== null) return IS_UP
  // The server with the virtual IP still counts as healthy for a short time after its last successful health check.
  // Otherwise one slow API server response would move the IP to another server.
  const graceMs = heldUntil === null ? 0 : ADDRESS_LEASE_MS
  return wellAt !== null && now <= wellAt + graceMs ? IS_HEALTHY : IS_UP
}

function noteVoters({ state, now }: Step): void {
  const own = state.address
  const { outgoing, incoming } = jointConfigOf(state)
  const isChanging = !sameItems(incoming, outgoing)
  const known = [generationOf(state) ?? '', ...outgoing, ...(isChanging ? ['next', ...incoming] : [])]
  if (sameItems(known, own.voters)) return
  if (own.voters.length > 0) own.votersSince = now
  own.voters = known
  own.granted.clear()
  own.void = own.askedAt
}

const votersTag = ({ crypto, state }: Step): string =>
  crypto.hash({ label: 'address voters', parts: state.address.voters }).slice(0, 16)

const runOf = ({ session }: NodeState): string => session.slice(0, 16)

// --- requesting the lease --------------------------------------------------------------------------------

/** Servers request the virtual IP one after another and this far apart, so that their requests rarely compete. */
const STAGGER_MS = 200
/**
 * How long a server waits after another server's lease on the virtual IP expires, before it requests the IP. The lease
 * expires at a slightly different time on each server, so an immediate request could be refused.
 */
const SPREAD_MS = 50
/** The delay before retrying a failed request for the virtual IP's lease. Up to the same amount of jitter is added. */
const RETRY_MS = 300
/** How much longer a less healthy server waits before it requests the virtual IP, so that a healthier one gets it. */
const FITTER_MS = 2_000

function nextAskAt(state: NodeState, now: Millis): Millis {
  const own = state.address
  if (own.dropping !== null || !mayHold(state)) return NEVER
  const fitness = fitnessOf(state, now)
  if (own.heldUntil !== null) {
    return fitness === own.askedAs ? millis(own.askedAt + ADDRESS_RENEW_MS) : millis(own.askedAt + 1)
  }
  if (fitness === GOES_DOWN) return NEVER
  const { promise } = own
  if (promise?.to === state.id && own.granted.size > 0) return own.askAt
  const others = votersOf(state).filter((id) => state.links.has(id) && id !== promise?.to)
  const rank = others.filter((id) => id < state.id).length
  const freeAt = (promise?.until ?? own.votersSince) + SPREAD_MS + rank * STAGGER_MS
  const isFitter = promise !== null && promise.to !== state.id && fitness > promise.fitness
  const at = isFitter ? Math.min(promise.since, freeAt) : freeAt
  return millis(Math.max(at + (IS_HEALTHY - fitness) * FITTER_MS, own.askAt, own.askedAt + 1))
}

function ask(step: Step): void {
  const { state, now } = step
  const own = state.address
  if (own.heldUntil === null) {
    // Only a minority granted the last request for the virtual IP, perhaps because another server asked at the same
    // time. Give those votes back, and retry after a random delay.
    if (own.granted.size > 0) {
      // Just after a daemon restart, the virtual IP may still be on this machine's network interface. In that case,
      // remove the IP before letting another server take it.
      if (own.order.hold === 'as-is') drop(step, 'too few servers answer')
      else release(step)
      own.askAt = after(step, RETRY_MS + jitter(state, RETRY_MS))
      return
    }
    own.askAt = after(step, ADDRESS_RENEW_MS)
  }
  own.taken.clear()
  own.askedAt = now
  own.askedAs = fitnessOf(state, now)
  own.wallOffsetMs = state.wallOffsetMs
  const request: MessageOf<'address.ask'> = {
    kind: 'address.ask',
    voters: votersTag(step),
    run: runOf(state),
    asked: now,
    holds: own.heldUntil !== null,
    isSet: own.heldUntil !== null && own.facts?.isSet === true,
    fitness: own.askedAs,
  }
  sendAll(step, votersOf(state), request)
  takeAnswer(step, state.id, answerTo(step, state.id, request))
}

export function handleAddressAnswer(step: Step, from: NodeId, message: MessageOf<'address.answer'>): void {
  const own = step.state.address
  const { run, asked, answer } = message
  // Expire the lease on the virtual IP before counting this answer. Otherwise answers that were queued while the daemon
  // was frozen could renew a lease that has already run out.
  expire(step)
  if (run !== runOf(step.state) || asked <= own.void || asked > own.askedAt || own.dropping !== null) return
  if (answer === 'granted') own.granted.set(from, millis(Math.max(asked, own.granted.get(from) ?? 0)))
  takeAnswer(step, from, answer)
}

function takeAnswer(step: Step, from: NodeId, answer: MessageOf<'address.answer'>['answer']): void {
  const { state, now } = step
  const own = state.address
  if (answer === 'granted') {
    if (from === state.id) own.granted.set(from, own.askedAt)
    const since = [...own.granted.values()]
      .sort((a, b) => b - a)
      .find((at) =>
        isMajority(state, new Set([...own.granted].flatMap(([id, sent]) => (sent >= at ? [id] : [])))),
      )
    if (since === undefined || now >= since + ADDRESS_LEASE_MS) return
    if (own.heldUntil === null) log(step, 'info', 'address.held', { address: own.order.address })
    own.heldUntil = millis(Math.max(since + ADDRESS_LEASE_MS, own.heldUntil ?? 0))
  } else if (answer === 'taken') {
    own.taken.add(from)
    const others = votersOf(state).filter((id) => !own.taken.has(id))
    if (isMajority(state, new Set(others))) return
    if (own.heldUntil !== null) drop(step, 'another server has it')
    // This server can no longer win a majority for the virtual IP. End the attempt now, which gives back the votes
    // received so far, so that another server can win.
    else if (own.granted.size > 0) own.askAt = now
  }
}

// --- granting the lease ----------------------------------------------------------------------------------

export function handleAddressAsk(step: Step, from: NodeId, message: MessageOf<'address.ask'>): void {
  const { state, now } = step
  const own = state.address
  if (!votersOf(state).includes(from)) return
  noteVoters(step)
  if (message.isSet) {
    own.holder = { id: from, at: now }
    own.heldAt = now
  }
  const { run, asked, fitness } = message
  send(step, from, { kind: 'address.answer', run, asked, answer: answerTo(step, from, message) })
  const isFitter = fitness > fitnessOf(state, now)
  if (own.heldUntil === null || !isFitter || !mayGrant(step, message)) return
  drop(step, 'a fitter server wants it')
  // Let the other server take the virtual IP even if this one recovers at once. Conntrack records connections that
  // arrive here during the handover without their DNAT rule, so this server would refuse their retransmissions.
  own.askAt = after(step, FITTER_MS)
}

/**
 * Whether this server may grant a request for the virtual IP. The caller checks that no other server has reserved it.
 */
const mayGrant = (step: Step, { voters, holds }: MessageOf<'address.ask'>): boolean =>
  mayVote(step.state) && voters === votersTag(step) && (holds || mayGrantNewLease(step.state, step.now))

function answerTo(
  step: Step,
  from: NodeId,
  request: MessageOf<'address.ask'>,
): MessageOf<'address.answer'>['answer'] {
  const { state, now } = step
  const { run, asked, fitness } = request
  const own = state.address
  const { promise } = own
  const isKept = promise !== null && now < promise.until
  if (isKept && promise.to !== from) {
    if (!yieldsTo(state, from, request) || !mayGrant(step, request)) return 'taken'
    release(step)
  }
  if (!mayGrant(step, request)) return 'refused'
  const isSame = promise?.to === from && promise.fitness === fitness
  const until = after(step, ADDRESS_PROMISE_MS)
  own.promise = { to: from, until, run, asked, fitness, since: isSame ? promise.since : now }
  return 'granted'
}

/** Whether this server should abandon its pending request for the virtual IP in favour of a higher-priority server. */
function yieldsTo({ id, address }: NodeState, from: NodeId, { fitness }: MessageOf<'address.ask'>): boolean {
  const { promise, heldUntil, dropping, askedAs } = address
  const isBefore = fitness === askedAs ? from < id : fitness > askedAs
  return promise?.to === id && heldUntil === null && dropping === null && isBefore
}

// --- releasing the lease ---------------------------------------------------------------------------------

function drop(step: Step, why: string): void {
  const own = step.state.address
  log(step, 'info', 'address.dropped', { address: own.order.address, why })
  own.heldUntil = null
  own.dropping = own.order.number + 1
}

/** Tells the servers that this node gives up the virtual IP. The IP must already be removed from the interface. */
function release(step: Step): void {
  const { state } = step
  const own = state.address
  own.dropping = null
  own.granted.clear()
  own.void = own.askedAt
  const message: MessageOf<'address.release'> = {
    kind: 'address.release',
    run: runOf(state),
    asked: own.askedAt,
  }
  sendAll(step, votersOf(state), message)
  handleAddressRelease(step, state.id, message)
}

export function handleAddressRelease(
  { state, now }: Step,
  from: NodeId,
  { run, asked }: MessageOf<'address.release'>,
): void {
  const own = state.address
  const { promise } = own
  // Ignore a message that releases the virtual IP unless it refers to the current lease. Otherwise a delayed message
  // could cancel a newer lease of the same server.
  if (promise?.to !== from || promise.run !== run || promise.asked > asked || now >= promise.until) return
  own.promise = { ...promise, until: now }
  if (own.holder?.id === from) own.holder = null
  if (from !== state.id) own.askAt = now
}

function expire(step: Step): void {
  const { heldUntil } = step.state.address
  if (heldUntil !== null && (step.now >= heldUntil || hasSlept(step.state, step.now))) {
    drop(step, 'the lease is over')
  }
}

/** Whether the lease on the virtual IP expired while the machine was suspended. Only the wall clock shows that. */
const hasSlept = ({ address, wallOffsetMs }: NodeState, now: Millis): boolean =>
  address.heldUntil !== null && now + (wallOffsetMs - address.wallOffsetMs) >= address.heldUntil

/**
 * If some host already answers on the virtual IP, muster treats that as an address conflict. It does not for this long
 * after one of its own servers held the IP, because that server may be the host that answers.
 */
const RECENTLY_HELD_MS = 60_000

/**
 * Tells the host layer whether and until when to hold the virtual IP. Each lease renewal is passed on, because the IP
 * is configured with a lifetime after which the kernel removes it.
 */
function giveOrder(step: Step, address: string | null): void {
  const { state, now } = step
  const own = state.address
  const { order } = own
  // In a single-server cluster the virtual IP never expires, so that it stays up while the daemon restarts.
  const isAlone = votersOf(state).length === 1
  const held = own.heldUntil === null ? null : { until: isAlone ? NEVER : own.heldUntil }
  const isFresh =
    order.hold === 'as-is' && own.dropping === null && (isAlone || now < state.startedAt + ADDRESS_PROMISE_MS)
  const hold = held ?? (isFresh ? 'as-is' : 'no')
  const isSame =
    typeof hold === 'string' || typeof order.hold === 'string'
      ? hold === order.hold
      : hold.until === order.hold.until
  const isAwaited = own.dropping !== null && own.dropping > order.number
  if (isSame && address === order.address && !isAwaited) return
  if (address !== order.address) own.heldAt = null
  const isNew = own.heldAt === null || now >= own.heldAt + RECENTLY_HELD_MS
  own.order = { number: order.number + 1, address, hold, isNew }
  if (held !== null && own.facts?.isSet === true) own.heldAt = now
  step.effects.push({ kind: 'address', order: own.order })
}

export function addressDeadlines(state: NodeState, now: Millis): Deadline[] {
  if (planOf(state)?.settings.address === undefined) return []
  return [
    { at: nextAskAt(state, now), why: 'asking for the shared address' },
    { at: state.address.heldUntil ?? NEVER, why: 'the lease of the shared address ends' },
  ]
}
