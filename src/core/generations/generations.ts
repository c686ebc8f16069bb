/**
 * Tracks peers that disagree with this node about the last `muster recover`, and exchanges the missing recoveries with
 * them.
 */

import type { Crypto } from '../base/crypto.ts'
import type { Digest, Millis, NodeId } from '../base/ids.ts'
import { after, type Step, send } from '../base/step.ts'
import { GENERATION_RETRY_MS } from '../base/timing.ts'
import { generationOf, isOwnOrEarlierGeneration } from '../consensus/voters.ts'
import { genesisIdOf } from '../plan/genesis.ts'
import { type GenerationRoot, genesisRoot } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { Durable } from '../state.ts'
import { rootOf } from './generation.ts'
import type { GenerationsState } from './state.ts'

export const startGenerations = (now: Millis): GenerationsState => ({
  next: new Map(),
  others: new Map(),
  nextContactAt: new Map(),
  resendConsentAt: now,
})

export function rootOnDisk(crypto: Crypto, { genesis, eras }: Durable): GenerationRoot | null {
  if (genesis === null) return null
  let root: GenerationRoot = genesisRoot(crypto, genesis.genesis, genesisIdOf(crypto, genesis.genesis))
  for (const { start } of eras) root = rootOf(crypto, start) ?? root
  return root
}

/**
 * Handles a peer's cluster generation ID, which changes with each `muster recover`. Sends the newer generations if the
 * peer is behind, and otherwise requests them from the peer.
 */
export function seeGeneration(step: Step, from: NodeId, shown: Digest): void {
  const { state, now } = step
  const own = generationOf(state)
  if (own === null) return
  const { others, nextContactAt } = state.eras
  if (shown === own) {
    others.delete(from)
    return
  }
  const isBehind = isOwnOrEarlierGeneration(state, shown)
  others.set(from, { era: shown, since: others.get(from)?.since ?? now, at: now })
  if (now < (nextContactAt.get(from) ?? now) || state.eras.next.has(shown)) return
  nextContactAt.set(from, after(step, GENERATION_RETRY_MS))
  if (isBehind) shareAfter(step, from, shown)
  else send(step, from, { kind: 'era.pull', era: own })
}

export function handleGenerationPull(step: Step, from: NodeId, message: MessageOf<'era.pull'>): void {
  shareAfter(step, from, message.era)
}

function shareAfter(step: Step, to: NodeId, known: Digest): void {
  const { eras } = step.state.durable
  const first = eras.findIndex(({ start }) => start.base.plan.era === known)
  if (first < 0) return
  for (const era of eras.slice(first)) send(step, to, { kind: 'era.share', era })
}
