/**
 * Detects that a voter's disk is a stale copy, such as a restored snapshot. A voter persists everything that it signs,
 * so its own signature on anything newer than its disk proves that the disk is stale.
 *
 * A starting voter asks all members what it has signed ("recall"). Until they answer, or for at most {@link RECALL_MS},
 * it does not vote, sign, allow reboots or start its datastore. The timeout lets a site recover from a power cut. Proof
 * of a stale disk, even if it arrives later, stops the voter until an operator resets the machine.
 */

import type { Millis, NodeId } from '../base/ids.ts'
import { after, type Deadline, log, persist, type Step, send } from '../base/step.ts'
import { RECALL_MS, RECALL_RETRY_MS } from '../base/timing.ts'
import { cloneDeadlines, seeksClone } from '../gossip/clones.ts'
import { type CertifiedPlan, planHashOf, planStatement, votersBefore } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { Blocked, Durable, NodeState } from '../state.ts'
import { type LeaderRecord, voteStatement } from './leader-record.ts'
import type { RecallState, SignedEntry, SignedVote } from './state.ts'
import { generationOf, isAfter, isOldCopy, isVoter, lastEntry, planOf } from './voters.ts'

export const startRecall = (now: Millis): RecallState => ({
  remembered: null,
  began: false,
  until: null,
  askAt: now,
  told: new Set(),
  entries: new Map(),
  votes: new Map(),
})

export const OLD_COPY: Blocked = {
  code: 'state.restored',
  message:
    'the state on this disk is an old copy: it lacks consensus votes or cluster changes that this server is known to have signed',
  hint: 'run `muster reset` here: the machine joins again as a new node. If most servers were restored from a backup, first compare `muster history` on all of them',
}

// --- asking peers at startup what this server has signed -----------------------------------------------

export const isRecalling = (state: NodeState): boolean => state.recall.until !== null

export function beginRecall(step: Step): void {
  const { state, now } = step
  if (!isVoter(state) || state.blocked !== null) return
  const { recall } = state
  recall.remembered = { last: lastEntry(state), voting: state.durable.voting }
  recall.began = true
  recall.until = after(step, RECALL_MS)
  recall.askAt = now
}

export function noteSigned({ recall }: NodeState): void {
  recall.remembered = null
}

/**
 * Advances the startup check that this server's disk was not restored from an old copy. Returns true if the check has
 * just ended and the server may now vote.
 */
export function tickRecall(step: Step): boolean {
  const { state, now } = step
  const { recall } = state
  if (recall.until === null) return false
  const missing = awaitedMembers(state)
  const isComplete = missing.length === 0 && !seeksClone(state, now)
  if (isComplete || now >= recall.until || state.blocked !== null) {
    recall.until = null
    log(step, 'info', 'voter.recalled', { silent: missing.length })
    return state.blocked === null
  }
  if (now < recall.askAt) return false
  recall.askAt = after(step, RECALL_RETRY_MS)
  for (const id of missing) if (state.links.has(id)) ask(step, id)
  return false
}

function awaitedMembers(state: NodeState): NodeId[] {
  const members = planOf(state)?.members ?? []
  return members.map(({ id }) => id).filter((id) => id !== state.id && !state.recall.told.has(id))
}

/** Asks a newly connected member what this server has signed, to detect that its disk was restored from an old copy. */
export function recallFrom(step: Step, peer: NodeId): void {
  const { state } = step
  if (state.recall.began && state.blocked === null && awaitedMembers(state).includes(peer)) ask(step, peer)
}

function ask(step: Step, to: NodeId): void {
  const era = generationOf(step.state)
  if (era !== null) send(step, to, { kind: 'recall', era })
}

export function handleRecalled(step: Step, from: NodeId, message: MessageOf<'recalled'>): void {
  const { state, crypto } = step
  const { entry, vote, era } = message
  if (era !== generationOf(state)) return
  if (awaitedMembers(state).includes(from)) state.recall.told.add(from)
  const { last, voting } = remembered(state)
  if (entry !== null && isAfter(entry, last)) {
    const electorate = { outgoing: entry.before, incoming: entry.voters }
    const bytes = planStatement(crypto, era, electorate, entry, entry.plan, entry.base)
    if (crypto.verify(state.id, bytes, entry.signature)) {
      markOldCopy(step, `the entry ${entry.term}.${entry.index}`)
    }
  }
  if (vote !== null && isForgotten(voting, vote)) {
    const bytes = voteStatement(era, vote.term, vote.candidate)
    if (crypto.verify(state.id, bytes, vote.signature)) markOldCopy(step, `the vote in term ${vote.term}`)
  }
}

const remembered = (state: NodeState): NonNullable<RecallState['remembered']> =>
  state.recall.remembered ?? { last: lastEntry(state), voting: state.durable.voting }

const isForgotten = (
  voting: Durable['voting'],
  { term, candidate }: { readonly term: number; readonly candidate: NodeId },
): boolean => term > voting.term || (term === voting.term && voting.vote !== candidate)

// --- telling a restarted server what it has signed -----------------------------------------------------

export function handleRecall(step: Step, from: NodeId, message: MessageOf<'recall'>): void {
  const { recall } = step.state
  const era = generationOf(step.state)
  if (era === null || message.era !== era) return
  send(step, from, {
    kind: 'recalled',
    era,
    entry: recall.entries.get(from) ?? null,
    vote: recall.votes.get(from) ?? null,
  })
}

/** Remembers who signed a committed entry, so that each signer can later check whether its own disk has lost data. */
export function keepSignatures(
  step: Step,
  { plan, base, term, index, signatures, chain }: CertifiedPlan,
): void {
  const { root } = step.state
  if (root === null) return
  const hash = planHashOf(step.crypto, plan)
  const before = [...votersBefore(root, chain)]
  for (const { node, signature } of signatures) {
    keepEntry(step.state, node, { before, voters: plan.voters, term, index, plan: hash, base, signature })
  }
}

export function keepEntry({ recall, id }: NodeState, node: NodeId, entry: SignedEntry): void {
  const known = recall.entries.get(node)
  if (node !== id && (known === undefined || isAfter(entry, known))) recall.entries.set(node, entry)
}

export function keepVote({ recall }: NodeState, node: NodeId, vote: SignedVote): void {
  if (vote.term >= (recall.votes.get(node)?.term ?? -1)) recall.votes.set(node, vote)
}

// --- detecting an outdated disk from this node's own signatures ----------------------------------------

export function checkForgottenEntry(step: Step, certified: CertifiedPlan): void {
  const { state, crypto } = step
  const { root } = state
  const own = certified.signatures.find(({ node }) => node === state.id)
  if (root === null || own === undefined || !isAfter(certified, remembered(state).last)) return
  const { plan, base, chain } = certified
  const electorate = { outgoing: votersBefore(root, chain), incoming: plan.voters }
  const bytes = planStatement(crypto, plan.era, electorate, certified, planHashOf(crypto, plan), base)
  if (crypto.verify(state.id, bytes, own.signature)) {
    markOldCopy(step, `plan ${certified.term}.${certified.index}`)
  }
}

export function checkForgottenVote(step: Step, record: LeaderRecord): void {
  const { state, crypto } = step
  const own = record.votes.find(({ node }) => node === state.id)
  const vote = { term: record.term, candidate: record.leader }
  if (own === undefined || !isForgotten(remembered(state).voting, vote)) return
  const bytes = voteStatement(record.era, record.term, record.leader)
  if (crypto.verify(state.id, bytes, own.signature)) markOldCopy(step, `the vote in term ${record.term}`)
}

function markOldCopy(step: Step, forgotten: string): void {
  const { state } = step
  if (isOldCopy(state)) return
  persist(step, { restored: true })
  state.blocked ??= OLD_COPY
  log(step, 'warn', 'state.restored', { forgotten })
}

export function recallDeadlines(state: NodeState, now: Millis): Deadline[] {
  const { recall } = state
  if (recall.until === null) return []
  return [
    ...cloneDeadlines(state, now),
    { at: recall.until, why: 'silence permits' },
    { at: recall.askAt, why: 'asking what this voter signed' },
  ]
}
