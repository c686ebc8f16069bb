/**
 * Assigns the shared address, a virtual IP on the LAN, to one server at a time. A majority of the voters grants a
 * lease, which works without a leader and without Kubernetes.
 *
 * A voter that grants a request promises not to grant another server's request for ADDRESS_PROMISE_DURATION_MS, counted
 * from the request's arrival. The server holds the lease for ADDRESS_LEASE_DURATION_MS, counted from when it sent the
 * requests that a majority granted.
 *
 * **Why leases never overlap.** Any two majorities share a voter, and that voter grants a second server's request only
 * after its promise to the first server has expired. The first lease began before that promise and is one second
 * shorter, so it has expired too, provided that no clock runs 20% faster than another. Four cases need more care:
 * - A restarted voter has forgotten its promises, so it grants no new lease for ADDRESS_PROMISE_DURATION_MS.
 * - Majorities of different voter sets need not overlap, such as {a} and {b, c} after b and c are added. A voter
 *   therefore requires the sender to have the same voter set. After the set changes, it grants only renewals for
 *   ADDRESS_PROMISE_DURATION_MS.
 * - A frozen or dead daemon cannot remove the address, so the kernel removes it when the lease expires.
 * - A suspended machine resumes with the address, and drops it within about a second. Meanwhile its neighbours send to
 *   the new lease holder, which announced the address last.
 *
 * To hand over, the lease holder removes the address, waits for the host to confirm, and then notifies the voters.
 */

import { sameItems } from '../base/codec.ts'
import { assertNever, type Millis, millis, type NodeId } from '../base/ids.ts'
import { type Deadline, deadlineAfter, jitter, log, NEVER, type Step, send, sendAll } from '../base/step.ts'
import {
  ADDRESS_LEASE_DURATION_MS,
  ADDRESS_PROMISE_DURATION_MS,
  ADDRESS_RENEW_INTERVAL_MS,
} from '../base/timing.ts'
import { setAddressHolder } from '../consensus/heartbeats.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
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
const FITNESS_GOING_DOWN = 0
/** The priority of a running but unhealthy server in the election for the virtual IP. Its apps may still respond. */
const FITNESS_UNHEALTHY = 1
const FITNESS_HEALTHY = 2

export const initialAddressState = (now: Millis): AddressState => ({
  observed: null,
  promise: null,
  voters: [],
  votersSince: now,
  granted: new Map(),
  takenBy: new Set(),
  heldUntil: null,
  requestedAt: millis(-1),
  requestedFitness: FITNESS_UNHEALTHY,
  ignoreAnswersUpTo: millis(-1),
  nextRequestAt: now,
  dropping: null,
  lastHealthyAt: null,
  isLeaving: false,
  isDraining: false,
  wallOffsetMs: 0,
  holder: null,
  heldAt: null,
  spec: { number: 0, address: null, hold: 'as-is', isNew: true },
})

/** Returns the server that holds the cluster's virtual IP, as far as this node knows. */
export function addressHolder(state: NodeState, now: Millis): NodeId | null {
  const { holder, observed } = state.address
  if (observed?.isSet === true) return state.id
  if (isVoter(state)) return holder !== null && now < holder.at + ADDRESS_LEASE_DURATION_MS ? holder.id : null
  // A removed server gets no more heartbeats, and a demoted one may have an old view that names itself.
  const reportedHolder = state.heartbeats.view.holder
  return state.blocked !== null || reportedHolder === state.id ? null : reportedHolder
}

export function tickAddress(step: Step): void {
  const { state, now } = step
  const leaseState = state.address
  const address = planOf(state)?.settings.address ?? null
  if (address === null && leaseState.spec.address === null) return

  trackVoterSet(step)
  if (isDistributionReady(state)) leaseState.lastHealthyAt = now
  expireLease(step)

  if (leaseState.heldUntil !== null && !mayHoldAddress(state)) {
    dropAddress(step, 'this machine cannot hold it')
  }
  if (leaseState.dropping !== null && (leaseState.observed?.done ?? 0) >= leaseState.dropping) {
    releaseLease(step)
  }
  if (now >= nextRequestAt(state, now)) requestLease(step)

  emitAddressSpec(step, address)
  if (isLeader(state)) setAddressHolder(state, addressHolder(state, now))
}

const mayVote = (state: NodeState): boolean =>
  state.blocked === null &&
  isVoter(state) &&
  !isCheckingForStaleDisk(state) &&
  planOf(state)?.settings.address !== undefined

/** A restarted voter, or one whose voter set has changed, grants only renewals until earlier promises have expired. */
export const mayGrantNewLease = (state: NodeState, now: Millis): boolean =>
  mayVote(state) && now >= state.address.votersSince + ADDRESS_PROMISE_DURATION_MS

export function mayHoldAddress(state: NodeState): boolean {
  const { observed } = state.address
  return mayVote(state) && observed?.canHold === true && observed.address === planOf(state)?.settings.address
}

/** Whether this server's disruption lock may take it down at any moment. */
function isGoingDown(state: NodeState): boolean {
  const plan = planOf(state)
  if (plan?.act?.node !== state.id) return false
  const { act: lock } = plan
  switch (lock.kind) {
    case 'remove':
      return true
    case 'upgrade':
    case 'reboot':
      return isPermitted(state)
    case 'run': {
      const command = guardedCommandDecision(state, plan, lock.attempt)
      return isPermitted(state) || (command?.began === true && command.boot === state.boot)
    }
    case 'initialise':
    case 'join':
    case 'reset':
      return false
    default:
      return assertNever(lock)
  }
}

/** Returns this server's priority for the virtual IP (its fitness). A higher value wins. */
function computeFitness(state: NodeState, now: Millis): Fitness {
  const { isLeaving, isDraining, lastHealthyAt, heldUntil } = state.address
  if (isLeaving || isDraining || isGoingDown(state)) return FITNESS_GOING_DOWN
  if (state.serving.entryPointFailure !== null || servingFailure(state) !== null) return FITNESS_UNHEALTHY

  // The server with the virtual IP still counts as healthy for a short time after its last successful health check.
  // Otherwise one slow API server response would move the IP to another server.
  const graceMs = heldUntil === null ? 0 : ADDRESS_LEASE_DURATION_MS
  return lastHealthyAt !== null && now <= lastHealthyAt + graceMs ? FITNESS_HEALTHY : FITNESS_UNHEALTHY
}

/** Discards the collected grants whenever the generation or the set of voters changes. */
function trackVoterSet({ state, now }: Step): void {
  const leaseState = state.address
  const { outgoing, incoming } = jointConfigOf(state)
  const isChanging = !sameItems(incoming, outgoing)
  const voterSet = [generationOf(state) ?? '', ...outgoing, ...(isChanging ? ['next', ...incoming] : [])]
  if (sameItems(voterSet, leaseState.voters)) return

  if (leaseState.voters.length > 0) leaseState.votersSince = now
  leaseState.voters = voterSet
  leaseState.granted.clear()
  leaseState.ignoreAnswersUpTo = leaseState.requestedAt
}

const votersTag = ({ crypto, state }: Step): string =>
  crypto.hash({ label: 'address voters', parts: state.address.voters }).slice(0, 16)

const sessionTag = ({ session }: NodeState): string => session.slice(0, 16)

// --- requesting the lease --------------------------------------------------------------------------------

/** Servers request the virtual IP one after another and this far apart, so that their requests rarely compete. */
const REQUEST_STAGGER_DELAY_MS = 200
/**
 * How long a server waits after another server's lease on the virtual IP expires, before it requests the IP. The lease
 * expires at a slightly different time on each server, so an immediate request could be refused.
 */
const LEASE_EXPIRY_GRACE_MS = 50
/** The delay before retrying a failed request for the virtual IP's lease. Up to the same amount of jitter is added. */
const RETRY_DELAY_MS = 300
/** How much longer a less healthy server waits before it requests the virtual IP, so that a healthier one gets it. */
const FITNESS_DELAY_MS = 2_000

/** Returns when this server should next request or renew the lease. */
function nextRequestAt(state: NodeState, now: Millis): Millis {
  const leaseState = state.address
  if (leaseState.dropping !== null || !mayHoldAddress(state)) return NEVER

  const fitness = computeFitness(state, now)
  // The lease holder renews at a fixed interval, and at once if its fitness has changed.
  if (leaseState.heldUntil !== null) {
    return fitness === leaseState.requestedFitness
      ? millis(leaseState.requestedAt + ADDRESS_RENEW_INTERVAL_MS)
      : millis(leaseState.requestedAt + 1)
  }
  if (fitness === FITNESS_GOING_DOWN) return NEVER

  const { promise } = leaseState
  if (promise?.to === state.id && leaseState.granted.size > 0) return leaseState.nextRequestAt

  // Ask once the current promise has expired, staggered by node ID. A server that is fitter than the lease holder does
  // not wait for the expiry. In both cases, less fit servers ask later.
  const otherVoters = votersOf(state).filter((id) => state.links.has(id) && id !== promise?.to)
  const rank = otherVoters.filter((id) => id < state.id).length
  const freeAt =
    (promise?.until ?? leaseState.votersSince) + LEASE_EXPIRY_GRACE_MS + rank * REQUEST_STAGGER_DELAY_MS
  const isFitter = promise !== null && promise.to !== state.id && fitness > promise.fitness
  const dueAt = isFitter ? Math.min(promise.since, freeAt) : freeAt
  return millis(
    Math.max(
      dueAt + (FITNESS_HEALTHY - fitness) * FITNESS_DELAY_MS,
      leaseState.nextRequestAt,
      leaseState.requestedAt + 1,
    ),
  )
}

function requestLease(step: Step): void {
  const { state, now } = step
  const leaseState = state.address
  if (leaseState.heldUntil === null) {
    // Only a minority granted the last request for the virtual IP, perhaps because another server asked at the same
    // time. Give those votes back, and retry after a random delay.
    if (leaseState.granted.size > 0) {
      // Just after a daemon restart, the virtual IP may still be on this machine's network interface. In that case,
      // remove the IP before letting another server take it.
      if (leaseState.spec.hold === 'as-is') dropAddress(step, 'too few servers answer')
      else releaseLease(step)
      leaseState.nextRequestAt = deadlineAfter(step, RETRY_DELAY_MS + jitter(state, RETRY_DELAY_MS))
      return
    }
    leaseState.nextRequestAt = deadlineAfter(step, ADDRESS_RENEW_INTERVAL_MS)
  }

  leaseState.takenBy.clear()
  leaseState.requestedAt = now
  leaseState.requestedFitness = computeFitness(state, now)
  leaseState.wallOffsetMs = state.wallOffsetMs

  const request: MessageOf<'address.ask'> = {
    kind: 'address.ask',
    voters: votersTag(step),
    run: sessionTag(state),
    asked: now,
    holds: leaseState.heldUntil !== null,
    isSet: leaseState.heldUntil !== null && leaseState.observed?.isSet === true,
    fitness: leaseState.requestedFitness,
  }

  sendAll(step, votersOf(state), request)
  countAnswer(step, state.id, answerRequest(step, state.id, request))
}

export function handleAddressAnswer(step: Step, from: NodeId, message: MessageOf<'address.answer'>): void {
  const leaseState = step.state.address

  const { run: session, asked: requestedAt, answer } = message
  // Expire the lease on the virtual IP before counting this answer. Otherwise answers that were queued while the daemon
  // was frozen could renew a lease that has already run out.
  expireLease(step)
  // Ignore answers to another daemon process and to requests that were given back, and all answers during a release.
  if (
    session !== sessionTag(step.state) ||
    requestedAt <= leaseState.ignoreAnswersUpTo ||
    requestedAt > leaseState.requestedAt ||
    leaseState.dropping !== null
  ) {
    return
  }

  if (answer === 'granted') {
    leaseState.granted.set(from, millis(Math.max(requestedAt, leaseState.granted.get(from) ?? 0)))
  }
  countAnswer(step, from, answer)
}

function countAnswer(step: Step, from: NodeId, answer: MessageOf<'address.answer'>['answer']): void {
  const { state, now } = step
  const leaseState = state.address
  if (answer === 'granted') {
    if (from === state.id) leaseState.granted.set(from, leaseState.requestedAt)
    const leaseStart = latestMajorityGrant(state)
    if (leaseStart === undefined || now >= leaseStart + ADDRESS_LEASE_DURATION_MS) return

    if (leaseState.heldUntil === null) {
      log(step, 'info', 'address.held', { address: leaseState.spec.address })
    }
    leaseState.heldUntil = millis(Math.max(leaseStart + ADDRESS_LEASE_DURATION_MS, leaseState.heldUntil ?? 0))
  } else if (answer === 'taken') {
    leaseState.takenBy.add(from)
    const otherVoters = votersOf(state).filter((id) => !leaseState.takenBy.has(id))
    if (isMajority(state, new Set(otherVoters))) return
    if (leaseState.heldUntil !== null) dropAddress(step, 'another server has it')
    // This server can no longer win a majority for the virtual IP. End the attempt now, which gives back the votes
    // received so far, so that another server can win.
    else if (leaseState.granted.size > 0) leaseState.nextRequestAt = now
  }
}

/** Returns the latest time such that a majority has granted requests that were sent at or after that time. */
function latestMajorityGrant(state: NodeState): Millis | undefined {
  const { granted } = state.address

  const grantorsSince = (time: Millis): NodeId[] =>
    [...granted].filter(([, sentAt]) => sentAt >= time).map(([id]) => id)

  const newestFirst = [...granted.values()].sort((a, b) => b - a)
  return newestFirst.find((time) => isMajority(state, new Set(grantorsSince(time))))
}

// --- granting the lease ----------------------------------------------------------------------------------

export function handleAddressRequest(step: Step, from: NodeId, message: MessageOf<'address.ask'>): void {
  const { state, now } = step
  const leaseState = state.address
  if (!votersOf(state).includes(from)) return

  trackVoterSet(step)
  if (message.isSet) {
    leaseState.holder = { id: from, at: now }
    leaseState.heldAt = now
  }

  const { run: session, asked: requestedAt, fitness } = message
  send(step, from, {
    kind: 'address.answer',
    run: session,
    asked: requestedAt,
    answer: answerRequest(step, from, message),
  })

  const isFitter = fitness > computeFitness(state, now)
  if (leaseState.heldUntil === null || !isFitter || !mayGrant(step, message)) return
  dropAddress(step, 'a fitter server wants it')
  // Let the other server take the virtual IP even if this one recovers at once. Conntrack records connections that
  // arrive here during the handover without their DNAT rule, so this server would refuse their retransmissions.
  leaseState.nextRequestAt = deadlineAfter(step, FITNESS_DELAY_MS)
}

/**
 * Whether this server may grant a request for the virtual IP. The caller checks that no other server has reserved it.
 */
const mayGrant = (step: Step, { voters, holds }: MessageOf<'address.ask'>): boolean =>
  mayVote(step.state) && voters === votersTag(step) && (holds || mayGrantNewLease(step.state, step.now))

/** Decides this voter's answer to a request for the lease. A grant is recorded as its promise. */
function answerRequest(
  step: Step,
  from: NodeId,
  request: MessageOf<'address.ask'>,
): MessageOf<'address.answer'>['answer'] {
  const { state, now } = step
  const { run: session, asked: requestedAt, fitness } = request
  const leaseState = state.address
  const { promise } = leaseState

  const isPromiseActive = promise !== null && now < promise.until
  if (isPromiseActive && promise.to !== from) {
    if (!yieldsTo(state, from, request) || !mayGrant(step, request)) return 'taken'
    releaseLease(step)
  }
  if (!mayGrant(step, request)) return 'refused'

  const isSamePromise = promise?.to === from && promise.fitness === fitness
  const until = deadlineAfter(step, ADDRESS_PROMISE_DURATION_MS)
  leaseState.promise = {
    to: from,
    until,
    session,
    requestedAt,
    fitness,
    since: isSamePromise ? promise.since : now,
  }
  return 'granted'
}

/** Whether this server should abandon its pending request for the virtual IP in favour of a higher-priority server. */
function yieldsTo({ id, address }: NodeState, from: NodeId, { fitness }: MessageOf<'address.ask'>): boolean {
  const { promise, heldUntil, dropping, requestedFitness } = address
  const hasPriority = fitness === requestedFitness ? from < id : fitness > requestedFitness
  return promise?.to === id && heldUntil === null && dropping === null && hasPriority
}

// --- releasing the lease ---------------------------------------------------------------------------------

/** Ends the lease, and has the host layer remove the virtual IP. The voters are told once the host has confirmed. */
function dropAddress(step: Step, reason: string): void {
  const leaseState = step.state.address
  log(step, 'info', 'address.dropped', { address: leaseState.spec.address, why: reason })
  leaseState.heldUntil = null
  leaseState.dropping = leaseState.spec.number + 1
}

/** Tells the servers that this node gives up the virtual IP. The IP must already be removed from the interface. */
function releaseLease(step: Step): void {
  const { state } = step
  const leaseState = state.address
  leaseState.dropping = null
  leaseState.granted.clear()
  leaseState.ignoreAnswersUpTo = leaseState.requestedAt

  const message: MessageOf<'address.release'> = {
    kind: 'address.release',
    run: sessionTag(state),
    asked: leaseState.requestedAt,
  }
  sendAll(step, votersOf(state), message)
  handleAddressRelease(step, state.id, message)
}

export function handleAddressRelease(
  { state, now }: Step,
  from: NodeId,
  { run: session, asked: requestedAt }: MessageOf<'address.release'>,
): void {
  const leaseState = state.address
  const { promise } = leaseState
  // Ignore a message that releases the virtual IP unless it refers to the current lease. Otherwise a delayed message
  // could cancel a newer lease of the same server.
  if (
    promise?.to !== from ||
    promise.session !== session ||
    promise.requestedAt > requestedAt ||
    now >= promise.until
  ) {
    return
  }

  leaseState.promise = { ...promise, until: now }
  if (leaseState.holder?.id === from) leaseState.holder = null
  if (from !== state.id) leaseState.nextRequestAt = now
}

function expireLease(step: Step): void {
  const { heldUntil } = step.state.address
  if (heldUntil !== null && (step.now >= heldUntil || expiredDuringSuspend(step.state, step.now))) {
    dropAddress(step, 'the lease is over')
  }
}

/** Whether the lease on the virtual IP expired while the machine was suspended. Only the wall clock shows that. */
const expiredDuringSuspend = ({ address, wallOffsetMs }: NodeState, now: Millis): boolean =>
  address.heldUntil !== null && now + (wallOffsetMs - address.wallOffsetMs) >= address.heldUntil

/**
 * If some host already answers on the virtual IP, muster treats that as an address conflict. It does not for this long
 * after one of its own servers held the IP, because that server may be the host that answers.
 */
const RECENTLY_HELD_WINDOW_MS = 60_000

/**
 * Tells the host layer whether and until when to hold the virtual IP. Each lease renewal is passed on, because the IP
 * is configured with a lifetime after which the kernel removes it.
 */
function emitAddressSpec(step: Step, address: string | null): void {
  const { state, now } = step
  const leaseState = state.address
  const { spec: lastSpec } = leaseState

  // In a single-server cluster the virtual IP never expires, so that it stays up while the daemon restarts.
  const isAlone = votersOf(state).length === 1
  const heldLease = leaseState.heldUntil === null ? null : { until: isAlone ? NEVER : leaseState.heldUntil }
  const isJustStarted =
    lastSpec.hold === 'as-is' &&
    leaseState.dropping === null &&
    (isAlone || now < state.startedAt + ADDRESS_PROMISE_DURATION_MS)
  const hold = heldLease ?? (isJustStarted ? 'as-is' : 'no')

  const isSameHold =
    typeof hold === 'string' || typeof lastSpec.hold === 'string'
      ? hold === lastSpec.hold
      : hold.until === lastSpec.hold.until
  const isDropPending = leaseState.dropping !== null && leaseState.dropping > lastSpec.number
  if (isSameHold && address === lastSpec.address && !isDropPending) return

  if (address !== lastSpec.address) leaseState.heldAt = null
  const isNew = leaseState.heldAt === null || now >= leaseState.heldAt + RECENTLY_HELD_WINDOW_MS
  leaseState.spec = { number: lastSpec.number + 1, address, hold, isNew }
  if (heldLease !== null && leaseState.observed?.isSet === true) leaseState.heldAt = now
  step.effects.push({ kind: 'address', spec: leaseState.spec })
}

export function addressDeadlines(state: NodeState, now: Millis): Deadline[] {
  if (planOf(state)?.settings.address === undefined) return []
  return [
    { at: nextRequestAt(state, now), why: 'asking for the shared address' },
    { at: state.address.heldUntil ?? NEVER, why: 'the lease of the shared address ends' },
  ]
}
