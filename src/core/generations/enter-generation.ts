/**
 * Moves a node to the next cluster generation (generation.ts).
 *
 * - A server that has confirmed a generation stops participating in the previous one. It enters no other generation
 *   unless an operator confirms that on this server.
 * - A returning machine automatically enters a generation signed with an operator key, unless it has a leader or a
 *   newer plan. Its own generation may then still be active, and both sides report `era.conflict`. A generation that
 *   has reached its limit of voter changes (`isChainFull`) is left even if it has a leader.
 * - Only non-members automatically enter a generation that all survivors confirmed. Members wait for an operator.
 */

import { setBounded } from '../base/bounded-map.ts'
import { type NodeId, term } from '../base/ids.ts'
import { after, type Deadline, log, persist, refuse, type Step, send } from '../base/step.ts'
import { GENERATION_RETRY_MS, GENERATION_SHOWN_MS } from '../base/timing.ts'
import { beginReplication } from '../consensus/election.ts'
import { beginRecall } from '../consensus/recall.ts'
import { blockIfRemoved } from '../consensus/removed.ts'
import { becomeIdle, becomeLeaderless } from '../consensus/roles.ts'
import { certifiedOf, generationOf, isChainFull, isMember } from '../consensus/voters.ts'
import { announce, renewRecord } from '../gossip/gossip.ts'
import type { GenerationRoot } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { Blocked, NodeState } from '../state.ts'
import { startOfGeneration } from './fresh-state.ts'
import { type ClusterGeneration, follows, proofOf, rootOf, withConfirmations } from './generation.ts'
import type { NextGeneration } from './state.ts'

/** The maximum number of disaster recoveries (`muster recover`) announced by peers that a node remembers. */
const NEXT_MAX = 8

export function leavingBlock(state: NodeState): Blocked | null {
  const { consent } = state.durable
  if (consent === null) return null
  const { survivors, base } = consent.start
  const missing = survivors.filter((id) => !consent.confirmations.some(({ node }) => node === id))
  const names = missing.map((id) => base.plan.members.find((member) => member.id === id)?.name ?? id)
  return {
    code: 'era.leaving',
    message: `this server has confirmed the recovery of the cluster, and waits for ${names.join(', ')} to confirm it too`,
    hint: `run \`muster recover\` on ${names.join(' and on ')}; if one of those servers is permanently lost too, run the command here again`,
  }
}

export function handleGenerationShare(step: Step, from: NodeId, { era }: MessageOf<'era.share'>): void {
  const { state, crypto } = step
  const { root } = state
  if (root === null || era.start.base.plan.era !== root.id) return
  const begun = follows(crypto, root, era)
  const proof = begun === null ? null : proofOf(crypto, begun.id, era)
  if (begun === null || proof === null) {
    refuse(step, from, 'era', 'nothing proves it')
    return
  }
  const { consent } = state.durable
  const known = state.eras.next.get(begun.id)
  const isConsented = consent !== null && rootOf(crypto, consent.start)?.id === begun.id
  const mine = isConsented ? consent : (known?.era ?? era)
  const whole = withConfirmations(crypto, begun.id, mine, era)
  const next: NextGeneration = { id: begun.id, era: whole, proof: proofOf(crypto, begun.id, whole) ?? proof }
  if (next.proof !== 'proposed' && (isConsented || entersUnattended(state, next))) {
    enterGeneration(step, next.era, begun)
    return
  }
  if (isConsented) {
    if (whole.confirmations.length > consent.confirmations.length) saveConsent(step, whole)
    return
  }
  if (next.proof === 'proposed' && !era.start.survivors.includes(state.id)) return
  if (known === undefined) {
    log(step, 'warn', 'era.seen', { era: next.id, proof: next.proof })
    setBounded(state.eras.next, next.id, next, NEXT_MAX)
  } else {
    state.eras.next.set(next.id, next)
  }
}

function entersUnattended(state: NodeState, { era, proof }: NextGeneration): boolean {
  const { durable, blocked, replication } = state
  if (durable.consent !== null || (blocked !== null && !ENDS_WITH_GENERATION.has(blocked.code))) return false
  const { base } = era.start
  const isLed = replication.leader !== null && !isChainFull(base)
  if (isLed || (certifiedOf(state)?.index ?? 0) > base.index) return false
  return proof === 'operator' || (!isMember(state) && state.eras.next.size === 0)
}

export const ENDS_WITH_GENERATION: ReadonlySet<string> = new Set([
  'state.restored',
  'plan.conflict',
  'era.leaving',
])

// --- entering the next generation ------------------------------------------------------------------------

/**
 * Records the operator's confirmation of `muster recover`, and stops voting in the old cluster generation. The
 * confirmation is written to disk before any peer is told.
 */
export function giveConsent(step: Step, era: ClusterGeneration): void {
  saveConsent(step, era)
  const { state } = step
  becomeIdle(step, 'leaves the era')
  becomeLeaderless(step, state.replication.leaderTerm)
  state.eras.resendConsentAt = step.now
  log(step, 'warn', 'era.left', { era: generationOf(state) })
}

function saveConsent(step: Step, era: ClusterGeneration): void {
  persist(step, { consent: era })
  const { state } = step
  // Stop voting until `muster recover` completes. If the node is already stopped for an unrelated reason, such as a
  // disk from another machine, keep reporting that reason.
  if (state.blocked === null || ENDS_WITH_GENERATION.has(state.blocked.code)) {
    state.blocked = leavingBlock(state)
  }
}

/** Switches to a new cluster generation and resets the consensus state. `durable.eras` keeps the history. */
export function enterGeneration(step: Step, era: ClusterGeneration, begun: GenerationRoot): void {
  const { state, now } = step
  const { durable, blocked } = state
  const left = generationOf(state)
  becomeIdle(step, 'a new era')
  const { voting, agentSecret } = durable
  // If `muster recover` undid a token rotation, discard the secret from that rotation. Otherwise this node would
  // mistake it for the secret of the next rotation, which gets the same sequence number.
  const isLost = agentSecret !== null && agentSecret.generation > begun.first.plan.agentGeneration
  persist(step, {
    eras: [...durable.eras, era],
    consent: null,
    restored: false,
    agentSecret: isLost ? null : agentSecret,
    certified: begun.first,
    // After `muster recover`, move to a higher Raft term and clear this node's vote, which no longer counts.
    voting: { term: term(Math.max(voting.term, begun.first.term) + 1), vote: null, accepted: null },
  })
  Object.assign(state, startOfGeneration(now, begun))
  // A concurrent `muster recover` must not use answers from the previous generation. They show the other survivors as
  // unable to vote, so the command would propose a second recovery.
  state.recover.words.clear()
  // Let the node take part in the cluster again if `muster recover` has fixed what stopped it. That includes a removed
  // node, because the recovered plan may still list it as a member.
  if (blocked !== null && (ENDS_WITH_GENERATION.has(blocked.code) || blocked.code === 'node.removed')) {
    state.blocked = null
  }
  blockIfRemoved(step)
  log(step, 'warn', 'era.entered', {
    era: begun.id,
    left,
    index: begun.first.index,
    voters: begun.first.plan.voters.length,
  })
  // Before voting after `muster recover`, ask the peers whether they hold votes that this node has forgotten. That
  // would mean that its disk was restored from an old copy.
  beginRecall(step)
  beginReplication(step, begun.first.plan.voters[0] === state.id)
  renewRecord(step)
  announce(step)
  const peers = [...state.links.keys()]
  for (const peer of peers) send(step, peer, { kind: 'era.share', era })
}

export function tickGenerations(step: Step): void {
  const { state, now } = step
  const { consent } = state.durable
  const { others } = state.eras
  for (const [id, { at }] of others) {
    if (now - at >= GENERATION_SHOWN_MS && !state.links.has(id)) others.delete(id)
  }
  if (consent === null || now < state.eras.resendConsentAt) return
  state.eras.resendConsentAt = after(step, GENERATION_RETRY_MS)
  for (const id of consent.start.survivors) {
    if (state.links.has(id)) send(step, id, { kind: 'era.share', era: consent })
  }
}

export const generationDeadlines = ({ durable, eras }: NodeState): Deadline[] =>
  durable.consent === null ? [] : [{ at: eras.resendConsentAt, why: 'waiting for other survivors' }]
