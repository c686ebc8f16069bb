/**
 * Moves a node to the next cluster generation (generation.ts).
 *
 * - A server that has confirmed a generation stops participating in the previous one. It enters no other generation
 *   unless an operator confirms that on this server.
 * - A returning machine automatically enters a generation signed with an operator key, unless it has a leader or a
 *   newer plan. Its own generation may then still be active, and both sides report `era.conflict`. A generation that
 *   has reached its limit of voter changes (`isChainFull`) is left even if it has a leader.
 * - Only non-members automatically enter a generation that all survivors confirmed. Members wait for an operator.
 *
 * In the stored state, `consent` is the generation that this server has confirmed but not yet entered, and `eras` lists
 * the generations that it has entered.
 */

import { setBounded } from '../base/bounded-map.ts'
import { type NodeId, term } from '../base/ids.ts'
import {
  type Deadline,
  deadlineAfter,
  log,
  logRejectedMessage,
  persist,
  type Step,
  send,
} from '../base/step.ts'
import { GENERATION_CONFLICT_TTL_MS, GENERATION_RETRY_INTERVAL_MS } from '../base/timing.ts'
import { beginReplication } from '../consensus/election.ts'
import { blockIfRemoved } from '../consensus/removed.ts'
import { becomeIdle, becomeLeaderless } from '../consensus/roles.ts'
import { beginStaleDiskCheck } from '../consensus/stale-disk-check.ts'
import { committedOf, generationOf, isChainFull, isMember } from '../consensus/voters.ts'
import { announceState, renewRecord } from '../gossip/gossip.ts'
import type { GenerationRoot } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { Blocked, NodeState } from '../state.ts'
import { initialStateOfGeneration } from './fresh-state.ts'
import {
  buildGenerationProof,
  buildGenerationRoot,
  type ClusterGeneration,
  verifyNextGeneration,
  withConfirmations,
} from './generation.ts'
import type { NextGeneration } from './state.ts'

/** The maximum number of disaster recoveries (`muster recover`) announced by peers that a node remembers. */
const ANNOUNCED_GENERATIONS_MAX = 8

/** Returns the block that applies while this server has confirmed a recovery that other survivors have not. */
export function pendingRecoveryBlock(state: NodeState): Blocked | null {
  const { consent } = state.durable
  if (consent === null) return null

  const { survivors, base } = consent.start
  const unconfirmedIds = survivors.filter((id) => !consent.confirmations.some(({ node }) => node === id))
  const names = unconfirmedIds.map((id) => base.plan.members.find((member) => member.id === id)?.name ?? id)
  return {
    code: 'era.leaving',
    message: `this server has confirmed the recovery of the cluster, and waits for ${names.join(', ')} to confirm it too`,
    hint: `run \`muster recover\` on ${names.join(' and on ')}; if one of those servers is permanently lost too, run the command here again`,
  }
}

export function handleGenerationShare(
  step: Step,
  from: NodeId,
  { era: generation }: MessageOf<'era.share'>,
): void {
  const { state, crypto } = step
  const { root } = state
  if (root === null || generation.start.base.plan.era !== root.id) return

  const newRoot = verifyNextGeneration(crypto, root, generation)
  const proof = newRoot === null ? null : buildGenerationProof(crypto, newRoot.id, generation)
  if (newRoot === null || proof === null) {
    logRejectedMessage(step, from, 'era', 'nothing proves it')
    return
  }

  const { consent } = state.durable
  const announced = state.generations.announced.get(newRoot.id)
  const isConsented = consent !== null && buildGenerationRoot(crypto, consent.start)?.id === newRoot.id
  const localCopy = isConsented ? consent : (announced?.generation ?? generation)
  const merged = withConfirmations(crypto, newRoot.id, localCopy, generation)
  const nextGeneration: NextGeneration = {
    id: newRoot.id,
    generation: merged,
    proof: buildGenerationProof(crypto, newRoot.id, merged) ?? proof,
  }

  if (nextGeneration.proof !== 'proposed' && (isConsented || entersUnattended(state, nextGeneration))) {
    enterGeneration(step, nextGeneration.generation, newRoot)
    return
  }

  if (isConsented) {
    if (merged.confirmations.length > consent.confirmations.length) saveConsent(step, merged)
    return
  }

  if (nextGeneration.proof === 'proposed' && !generation.start.survivors.includes(state.id)) return
  if (announced === undefined) {
    log(step, 'warn', 'era.seen', { era: nextGeneration.id, proof: nextGeneration.proof })
    setBounded(state.generations.announced, nextGeneration.id, nextGeneration, ANNOUNCED_GENERATIONS_MAX)
  } else {
    state.generations.announced.set(nextGeneration.id, nextGeneration)
  }
}

/** Whether this node enters an authorised generation without an operator, by the rules at the top of this file. */
function entersUnattended(state: NodeState, { generation, proof }: NextGeneration): boolean {
  const { durable, blocked, replication } = state
  if (durable.consent !== null || (blocked !== null && !BLOCKS_CLEARED_BY_RECOVERY.has(blocked.code))) {
    return false
  }

  const { base } = generation.start
  const hasLeader = replication.leader !== null && !isChainFull(base)
  if (hasLeader || (committedOf(state)?.index ?? 0) > base.index) return false
  return proof === 'operator' || (!isMember(state) && state.generations.announced.size === 0)
}

/** The codes of the blocks that end when the node enters a new cluster generation. */
export const BLOCKS_CLEARED_BY_RECOVERY: ReadonlySet<string> = new Set([
  'state.restored',
  'plan.conflict',
  'era.leaving',
])

// --- entering the next generation ------------------------------------------------------------------------

/**
 * Records the operator's confirmation of `muster recover`, and stops voting in the old cluster generation. The
 * confirmation is written to disk before any peer is told.
 */
export function confirmRecovery(step: Step, generation: ClusterGeneration): void {
  saveConsent(step, generation)
  const { state } = step
  becomeIdle(step, 'leaves the era')
  becomeLeaderless(step, state.replication.leaderTerm)
  state.generations.resendConsentAt = step.now
  log(step, 'warn', 'era.left', { era: generationOf(state) })
}

function saveConsent(step: Step, generation: ClusterGeneration): void {
  persist(step, { consent: generation })
  const { state } = step
  // Stop voting until `muster recover` completes. If the node is already stopped for an unrelated reason, such as a
  // disk from another machine, keep reporting that reason.
  if (state.blocked === null || BLOCKS_CLEARED_BY_RECOVERY.has(state.blocked.code)) {
    state.blocked = pendingRecoveryBlock(state)
  }
}

/** Switches to a new cluster generation and resets the consensus state. `durable.eras` keeps the history. */
export function enterGeneration(step: Step, generation: ClusterGeneration, newRoot: GenerationRoot): void {
  const { state, now } = step
  const { durable, blocked } = state
  const previousId = generationOf(state)
  becomeIdle(step, 'a new era')

  const { voting, agentSecret } = durable
  // If `muster recover` undid a token rotation, discard the secret from that rotation. Otherwise this node would
  // mistake it for the secret of the next rotation, which gets the same sequence number.
  const isSecretLost = agentSecret !== null && agentSecret.generation > newRoot.first.plan.agentGeneration

  persist(step, {
    eras: [...durable.eras, generation],
    consent: null,
    restored: false,
    agentSecret: isSecretLost ? null : agentSecret,
    certified: newRoot.first,
    // After `muster recover`, move to a higher Raft term and clear this node's vote, which no longer counts.
    voting: { term: term(Math.max(voting.term, newRoot.first.term) + 1), vote: null, accepted: null },
  })

  Object.assign(state, initialStateOfGeneration(now, newRoot))
  // A concurrent `muster recover` must not use answers from the previous generation. They show the other survivors as
  // unable to vote, so the command would propose a second recovery.
  state.recover.answers.clear()

  // Let the node take part in the cluster again if `muster recover` has fixed what stopped it. That includes a removed
  // node, because the recovered plan may still list it as a member.
  if (blocked !== null && (BLOCKS_CLEARED_BY_RECOVERY.has(blocked.code) || blocked.code === 'node.removed')) {
    state.blocked = null
  }
  blockIfRemoved(step)

  log(step, 'warn', 'era.entered', {
    era: newRoot.id,
    left: previousId,
    index: newRoot.first.index,
    voters: newRoot.first.plan.voters.length,
  })

  // Before voting after `muster recover`, ask the peers whether they hold votes that this node has forgotten. That
  // would mean that its disk was restored from an old copy.
  beginStaleDiskCheck(step)
  beginReplication(step, newRoot.first.plan.voters[0] === state.id)

  renewRecord(step)
  announceState(step)
  const peers = [...state.links.keys()]
  for (const peer of peers) send(step, peer, { kind: 'era.share', era: generation })
}

export function tickGenerations(step: Step): void {
  const { state, now } = step
  const { consent } = state.durable
  const { divergedPeers } = state.generations

  for (const [id, { at: lastSeenAt }] of divergedPeers) {
    if (now - lastSeenAt >= GENERATION_CONFLICT_TTL_MS && !state.links.has(id)) divergedPeers.delete(id)
  }

  if (consent === null || now < state.generations.resendConsentAt) return
  state.generations.resendConsentAt = deadlineAfter(step, GENERATION_RETRY_INTERVAL_MS)
  for (const id of consent.start.survivors) {
    if (state.links.has(id)) send(step, id, { kind: 'era.share', era: consent })
  }
}

export const generationDeadlines = ({ durable, generations }: NodeState): Deadline[] =>
  durable.consent === null ? [] : [{ at: generations.resendConsentAt, why: 'waiting for other survivors' }]
