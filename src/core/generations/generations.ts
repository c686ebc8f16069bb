/** Which nodes are in other eras, and what to tell them. */

import type { Crypto } from '../base/crypto.ts'
import type { Digest, Millis, NodeId } from '../base/ids.ts'
import { after, type Step, send } from '../base/step.ts'
import { ERA_RETRY_MS } from '../base/timing.ts'
import { eraOf, isOwnOrEarlierEra } from '../consensus/voters.ts'
import { genesisIdOf } from '../plan/genesis.ts'
import { type EraRoot, genesisRoot } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { Durable } from '../state.ts'
import { type Era, type EraProof, rootOf } from './generation.ts'

export interface NextEra {
  readonly id: Digest
  readonly era: Era
  readonly proof: EraProof
}

export interface ErasState {
  /** Those that this node does not enter by itself. */
  readonly next: Map<Digest, NextEra>
  /** With first and last sight. */
  readonly others: Map<NodeId, { readonly era: Digest; readonly since: Millis; readonly at: Millis }>
  readonly talkAt: Map<NodeId, Millis>
  /** When to remind the other survivors. */
  tellAt: Millis
}

export const startEras = (now: Millis): ErasState => ({
  next: new Map(),
  others: new Map(),
  talkAt: new Map(),
  tellAt: now,
})

export function rootOnDisk(crypto: Crypto, { genesis, eras }: Durable): EraRoot | null {
  if (genesis === null) return null
  let root: EraRoot = genesisRoot(crypto, genesis.genesis, genesisIdOf(crypto, genesis.genesis))
  for (const { start } of eras) root = rootOf(crypto, start) ?? root
  return root
}

/** Sends a peer of an earlier era what came after it, and asks any other. */
export function seeEra(step: Step, from: NodeId, shown: Digest): void {
  const { state, now } = step
  const own = eraOf(state)
  if (own === null) return
  const { others, talkAt } = state.eras
  if (shown === own) {
    others.delete(from)
    return
  }
  const isBehind = isOwnOrEarlierEra(state, shown)
  others.set(from, { era: shown, since: others.get(from)?.since ?? now, at: now })
  if (now < (talkAt.get(from) ?? now) || state.eras.next.has(shown)) return
  talkAt.set(from, after(step, ERA_RETRY_MS))
  if (isBehind) shareAfter(step, from, shown)
  else send(step, from, { kind: 'era.pull', era: own })
}

export function handleEraPull(step: Step, from: NodeId, message: MessageOf<'era.pull'>): void {
  shareAfter(step, from, message.era)
}

function shareAfter(step: Step, to: NodeId, known: Digest): void {
  const { eras } = step.state.durable
  const first = eras.findIndex(({ start }) => start.base.plan.era === known)
  if (first < 0) return
  for (const era of eras.slice(first)) send(step, to, { kind: 'era.share', era })
}
