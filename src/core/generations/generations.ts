/**
 * Tracks peers that disagree with this node about the last `muster recover`, and exchanges the missing recoveries with
 * them.
 */

import type { Crypto } from '../base/crypto.ts'
import type { Digest, Millis, NodeId } from '../base/ids.ts'
import { deadlineAfter, type Step, send } from '../base/step.ts'
import { GENERATION_RETRY_INTERVAL_MS } from '../base/timing.ts'
import { generationOf, isCurrentOrEarlierGeneration } from '../consensus/voters.ts'
import { computeGenesisId } from '../plan/genesis.ts'
import { type GenerationRoot, genesisRoot } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { Durable } from '../state.ts'
import { buildGenerationRoot } from './generation.ts'
import type { GenerationsState } from './state.ts'

export const initialGenerationsState = (now: Millis): GenerationsState => ({
  announced: new Map(),
  divergedPeers: new Map(),
  nextContactAt: new Map(),
  resendConsentAt: now,
})

/** Recomputes the root of the current cluster generation from the stored genesis and recoveries. */
export function rootOnDisk(crypto: Crypto, { genesis, eras: generations }: Durable): GenerationRoot | null {
  if (genesis === null) return null

  let root: GenerationRoot = genesisRoot(crypto, genesis.genesis, computeGenesisId(crypto, genesis.genesis))
  for (const { start } of generations) root = buildGenerationRoot(crypto, start) ?? root
  return root
}

/**
 * Handles a peer's cluster generation ID, which changes with each `muster recover`. Sends the newer generations if the
 * peer is behind, and otherwise requests them from the peer.
 */
export function handlePeerGeneration(step: Step, from: NodeId, peerGenerationId: Digest): void {
  const { state, now } = step
  const localId = generationOf(state)
  if (localId === null) return

  const { divergedPeers, nextContactAt } = state.generations
  if (peerGenerationId === localId) {
    divergedPeers.delete(from)
    return
  }

  const isBehind = isCurrentOrEarlierGeneration(state, peerGenerationId)
  divergedPeers.set(from, { era: peerGenerationId, since: divergedPeers.get(from)?.since ?? now, at: now })
  if (now < (nextContactAt.get(from) ?? now) || state.generations.announced.has(peerGenerationId)) return

  nextContactAt.set(from, deadlineAfter(step, GENERATION_RETRY_INTERVAL_MS))
  if (isBehind) shareGenerationsAfter(step, from, peerGenerationId)
  else send(step, from, { kind: 'era.pull', era: localId })
}

export function handleGenerationPull(step: Step, from: NodeId, message: MessageOf<'era.pull'>): void {
  shareGenerationsAfter(step, from, message.era)
}

function shareGenerationsAfter(step: Step, to: NodeId, peerGenerationId: Digest): void {
  const { eras: generations } = step.state.durable
  const firstIndex = generations.findIndex(({ start }) => start.base.plan.era === peerGenerationId)
  if (firstIndex < 0) return
  for (const generation of generations.slice(firstIndex)) {
    send(step, to, { kind: 'era.share', era: generation })
  }
}
