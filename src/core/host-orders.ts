/** Derives the desired state of this machine's services ("orders"), and sends it to the host layer. */

import { asText, sameItems } from './base/codec.ts'
import type { Step } from './base/step.ts'
import { isRecalling } from './consensus/recall.ts'
import { certifiedOf, isLeader, isOldCopy, mayGiveHostOrders } from './consensus/voters.ts'
import { distributionOrder } from './datastore/distribution.ts'
import { guardedCommandOrder } from './guarded-commands/guarded-command.ts'
import { isRestartPermitted } from './guarded-commands/phase.ts'
import { isPermitted, ownLock } from './locks/permits.ts'
import { disconnectRevoked } from './membership/departure.ts'
import { passNetworkSecret } from './membership/secrets.ts'
import { removalUnderWay } from './membership/server-replacement.ts'
import { meshOrder, meshOrderText } from './mesh-order.ts'
import { osOrder } from './os/os-rollout-step.ts'
import { awaitsBaseline } from './serving/state.ts'

export function giveHostOrders(step: Step): void {
  orderMeshAndDistribution(step)
  orderSlots(step)
  orderGuardedCommand(step)
  disconnectRevoked(step)
  passNetworkSecret(step)
}

/** Updates the desired state of the VPN and of Kubernetes. Each is recomputed only if its inputs changed. */
function orderMeshAndDistribution(step: Step): void {
  const { state } = step
  const { lastOrders, distribution } = state
  const certified = certifiedOf(state)
  if (certified === null || !mayGiveHostOrders(state)) return
  const { term, index } = certified
  const { era } = certified.plan
  const meshBasis = [era, term, index, isOldCopy(state), isRecalling(state), state.gossip.moves]
  if (!sameItems(lastOrders.meshBasis, meshBasis)) {
    lastOrders.meshBasis = meshBasis
    const order = meshOrder(state)
    const text = order === null ? '' : meshOrderText(order)
    if (order !== null && text !== lastOrders.mesh) {
      lastOrders.mesh = text
      step.effects.push({ kind: 'mesh', order })
    }
  }
  const { permitted } = state.acts
  const { dataEpoch, revision, voter } = distribution
  const generation = state.durable.agentSecret?.generation ?? null
  const owned = [isLeader(state), permitted, removalUnderWay(state), dataEpoch, revision, voter, generation]
  const mayRestart = isRestartPermitted(state, certified.plan)
  const distributionBasis = [
    era,
    term,
    index,
    isOldCopy(state),
    isRecalling(state),
    awaitsBaseline(state),
    mayRestart,
    ...owned,
  ]
  if (!sameItems(lastOrders.distributionBasis, distributionBasis)) {
    lastOrders.distributionBasis = distributionBasis
    const order = distributionOrder(step, mayRestart)
    if (ownLock(state)?.kind !== 'upgrade') {
      lastOrders.permittedRevision = null
    } else if (isPermitted(state) && order !== null && 'revision' in order) {
      lastOrders.permittedRevision = order.revision
    }
    const text = asText(order)
    if (order !== null && text !== lastOrders.distribution) {
      lastOrders.distribution = text
      step.effects.push({ kind: 'distribution', order })
    }
  }
}

/** Sends the desired state of the A/B OS slots to the host layer, if that state has changed. */
function orderSlots(step: Step): void {
  const { lastOrders } = step.state
  const order = osOrder(step)
  const text = order === null ? '' : JSON.stringify(order)
  if (text === lastOrders.os) return
  lastOrders.os = text
  if (order !== null) step.effects.push({ kind: 'os', order })
}

function orderGuardedCommand(step: Step): void {
  const { state } = step
  if (state.blocked !== null || isRecalling(state)) return
  const order = guardedCommandOrder(state)
  const text = order === null ? '' : JSON.stringify(order)
  if (text === state.lastOrders.errand) return
  state.lastOrders.errand = text
  step.effects.push({ kind: 'errand-order', order })
}
