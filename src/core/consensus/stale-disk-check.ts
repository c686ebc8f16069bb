/**
 * Detects that a voter's disk is a stale copy, such as a restored snapshot. Such a voter has forgotten its latest votes
 * and signatures, and could contradict them.
 *
 * A voter persists everything that it signs. If a peer has the voter's signature on something newer than the voter's
 * disk, the disk must therefore be stale. At startup, a voter asks all members what it has signed (the `recall`
 * message). Until they answer, it does not vote, sign, approve reboots or start its datastore.
 *
 * The wait ends after a timeout, so that a site can recover from a power cut even if some members do not answer. Proof
 * of a stale disk, even if it arrives after the timeout, stops the voter until an operator resets the machine.
 */

import type { Millis, NodeId } from '../base/ids.ts'
import { type Deadline, deadlineAfter, log, persist, type Step, send } from '../base/step.ts'
import { STALE_DISK_CHECK_RETRY_INTERVAL_MS, STALE_DISK_CHECK_TIMEOUT_MS } from '../base/timing.ts'
import { cloneDeadlines, isSearchingForClone } from '../gossip/clones.ts'
import { type CommittedPlan, computePlanHash, planStatement, votersBefore } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { Blocked, Durable, NodeState } from '../state.ts'
import { type LeaderRecord, voteStatement } from './leader-record.ts'
import type { SignedEntry, SignedVote, StaleDiskCheckState } from './state.ts'
import { generationOf, hasStaleDisk, isAfter, isVoter, lastEntry, planOf } from './voters.ts'

export const initialStaleDiskCheckState = (now: Millis): StaleDiskCheckState => ({
  positionAtStartup: null,
  hasBegun: false,
  until: null,
  nextRequestAt: now,
  answeredPeers: new Set(),
  entries: new Map(),
  votes: new Map(),
})

export const STALE_DISK_BLOCK: Blocked = {
  code: 'state.restored',
  message:
    'the state on this disk is an old copy: it lacks consensus votes or cluster changes that this server is known to have signed',
  hint: 'run `muster reset` here: the machine joins again as a new node. If most servers were restored from a backup, first compare `muster history` on all of them',
}

// --- asking peers at startup what this server has signed -----------------------------------------------

export const isCheckingForStaleDisk = (state: NodeState): boolean => state.staleDiskCheck.until !== null

export function beginStaleDiskCheck(step: Step): void {
  const { state, now } = step
  if (!isVoter(state) || state.blocked !== null) return

  const { staleDiskCheck: diskCheck } = state
  diskCheck.positionAtStartup = { last: lastEntry(state), voting: state.durable.voting }
  diskCheck.hasBegun = true
  diskCheck.until = deadlineAfter(step, STALE_DISK_CHECK_TIMEOUT_MS)
  diskCheck.nextRequestAt = now
}

export function markSignedSinceStartup({ staleDiskCheck: diskCheck }: NodeState): void {
  diskCheck.positionAtStartup = null
}

/**
 * Advances the startup check that this server's disk was not restored from an old copy. Returns true if the check has
 * just ended and the server may now vote.
 */
export function tickStaleDiskCheck(step: Step): boolean {
  const { state, now } = step
  const { staleDiskCheck: diskCheck } = state
  if (diskCheck.until === null) return false

  const unansweredIds = awaitedMembers(state)
  const isComplete = unansweredIds.length === 0 && !isSearchingForClone(state, now)
  if (isComplete || now >= diskCheck.until || state.blocked !== null) {
    diskCheck.until = null
    log(step, 'info', 'voter.recalled', { silent: unansweredIds.length })
    return state.blocked === null
  }

  if (now < diskCheck.nextRequestAt) return false
  diskCheck.nextRequestAt = deadlineAfter(step, STALE_DISK_CHECK_RETRY_INTERVAL_MS)
  for (const id of unansweredIds) if (state.links.has(id)) requestSignatures(step, id)
  return false
}

function awaitedMembers(state: NodeState): NodeId[] {
  const members = planOf(state)?.members ?? []
  return members
    .map(({ id }) => id)
    .filter((id) => id !== state.id && !state.staleDiskCheck.answeredPeers.has(id))
}

/** Asks a newly connected member what this server has signed, to detect that its disk was restored from an old copy. */
export function requestStaleDiskProof(step: Step, peer: NodeId): void {
  const { state } = step
  if (state.staleDiskCheck.hasBegun && state.blocked === null && awaitedMembers(state).includes(peer)) {
    requestSignatures(step, peer)
  }
}

function requestSignatures(step: Step, to: NodeId): void {
  const generationId = generationOf(step.state)
  if (generationId !== null) send(step, to, { kind: 'recall', era: generationId })
}

export function handleStaleDiskAnswer(step: Step, from: NodeId, message: MessageOf<'recalled'>): void {
  const { state, crypto } = step
  const { entry, vote, era: generationId } = message
  if (generationId !== generationOf(state)) return

  if (awaitedMembers(state).includes(from)) state.staleDiskCheck.answeredPeers.add(from)
  const { last: lastPosition, voting } = positionAtStartup(state)

  if (entry !== null && isAfter(entry, lastPosition)) {
    const electorate = { outgoing: entry.before, incoming: entry.voters }
    const signedData = planStatement(crypto, generationId, electorate, entry, entry.plan, entry.base)
    if (crypto.verify(state.id, signedData, entry.signature)) {
      markDiskStale(step, `the entry ${entry.term}.${entry.index}`)
    }
  }

  if (vote !== null && isForgotten(voting, vote)) {
    const signedData = voteStatement(generationId, vote.term, vote.candidate)
    if (crypto.verify(state.id, signedData, vote.signature)) {
      markDiskStale(step, `the vote in term ${vote.term}`)
    }
  }
}

const positionAtStartup = (state: NodeState): NonNullable<StaleDiskCheckState['positionAtStartup']> =>
  state.staleDiskCheck.positionAtStartup ?? { last: lastEntry(state), voting: state.durable.voting }

/** Whether the stored voting state lacks this vote: the vote is from a later term, or for another candidate. */
const isForgotten = (
  voting: Durable['voting'],
  { term, candidate }: { readonly term: number; readonly candidate: NodeId },
): boolean => term > voting.term || (term === voting.term && voting.vote !== candidate)

// --- telling a restarted server what it has signed -----------------------------------------------------

export function handleStaleDiskQuery(step: Step, from: NodeId, message: MessageOf<'recall'>): void {
  const { staleDiskCheck: diskCheck } = step.state
  const generationId = generationOf(step.state)
  if (generationId === null || message.era !== generationId) return
  send(step, from, {
    kind: 'recalled',
    era: generationId,
    entry: diskCheck.entries.get(from) ?? null,
    vote: diskCheck.votes.get(from) ?? null,
  })
}

/** Remembers who signed a committed entry, so that each signer can later check whether its own disk has lost data. */
export function rememberSignatures(
  step: Step,
  { plan, base, term, index, signatures, chain }: CommittedPlan,
): void {
  const { root } = step.state
  if (root === null) return

  const planHash = computePlanHash(step.crypto, plan)
  const previousVoters = [...votersBefore(root, chain)]
  for (const { node, signature } of signatures) {
    rememberSignedEntry(step.state, node, {
      before: previousVoters,
      voters: plan.voters,
      term,
      index,
      plan: planHash,
      base,
      signature,
    })
  }
}

export function rememberSignedEntry(
  { staleDiskCheck: diskCheck, id }: NodeState,
  node: NodeId,
  entry: SignedEntry,
): void {
  const storedEntry = diskCheck.entries.get(node)
  if (node !== id && (storedEntry === undefined || isAfter(entry, storedEntry))) {
    diskCheck.entries.set(node, entry)
  }
}

export function rememberSignedVote(
  { staleDiskCheck: diskCheck }: NodeState,
  node: NodeId,
  vote: SignedVote,
): void {
  if (vote.term >= (diskCheck.votes.get(node)?.term ?? -1)) diskCheck.votes.set(node, vote)
}

// --- detecting an outdated disk from this node's own signatures ----------------------------------------

/** Marks the disk as stale if the committed plan has a signature of this node that the disk knows nothing of. */
export function checkForgottenEntry(step: Step, committed: CommittedPlan): void {
  const { state, crypto } = step
  const { root } = state
  const localSignature = committed.signatures.find(({ node }) => node === state.id)
  if (root === null || localSignature === undefined || !isAfter(committed, positionAtStartup(state).last)) {
    return
  }

  const { plan, base, chain } = committed
  const electorate = { outgoing: votersBefore(root, chain), incoming: plan.voters }
  const signedData = planStatement(
    crypto,
    plan.era,
    electorate,
    committed,
    computePlanHash(crypto, plan),
    base,
  )
  if (crypto.verify(state.id, signedData, localSignature.signature)) {
    markDiskStale(step, `plan ${committed.term}.${committed.index}`)
  }
}

/** Marks the disk as stale if the leader record has a vote of this node that the disk knows nothing of. */
export function checkForgottenVote(step: Step, record: LeaderRecord): void {
  const { state, crypto } = step
  const localSignature = record.votes.find(({ node }) => node === state.id)
  const vote = { term: record.term, candidate: record.leader }
  if (localSignature === undefined || !isForgotten(positionAtStartup(state).voting, vote)) return

  const signedData = voteStatement(record.era, record.term, record.leader)
  if (crypto.verify(state.id, signedData, localSignature.signature)) {
    markDiskStale(step, `the vote in term ${record.term}`)
  }
}

function markDiskStale(step: Step, forgotten: string): void {
  const { state } = step
  if (hasStaleDisk(state)) return

  persist(step, { restored: true })
  state.blocked ??= STALE_DISK_BLOCK
  log(step, 'warn', 'state.restored', { forgotten })
}

export function staleDiskCheckDeadlines(state: NodeState, now: Millis): Deadline[] {
  const { staleDiskCheck: diskCheck } = state
  if (diskCheck.until === null) return []
  return [
    ...cloneDeadlines(state, now),
    { at: diskCheck.until, why: 'silence permits' },
    { at: diskCheck.nextRequestAt, why: 'asking what this voter signed' },
  ]
}
