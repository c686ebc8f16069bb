/** Derives the desired state (spec) of this machine's services, and sends it to the host layer. */

import { sameItems, toComparableText } from './base/codec.ts'
import type { Step } from './base/step.ts'
import { isCheckingForStaleDisk } from './consensus/stale-disk-check.ts'
import { committedOf, hasStaleDisk, isLeader, mayConfigureHost } from './consensus/voters.ts'
import { buildDistributionSpec } from './datastore/distribution.ts'
import { buildGuardedCommandSpec } from './guarded-commands/guarded-command.ts'
import { isRestartPermitted } from './guarded-commands/phase.ts'
import { isPermitted, localLock } from './locks/permits.ts'
import { disconnectRevoked } from './membership/departure.ts'
import { passNetworkSecret } from './membership/secrets.ts'
import { safeRemovalLockId } from './membership/server-replacement.ts'
import { buildMeshSpec, meshSpecText } from './mesh-spec.ts'
import { buildOsSpec } from './os/os-rollout-step.ts'
import type { CommittedPlan } from './plan/plan.ts'
import { awaitsBaseline } from './serving/state.ts'

export function emitHostSpecs(step: Step): void {
  emitMeshAndDistributionSpecs(step)
  emitOsSpec(step)
  emitGuardedCommandSpec(step)
  disconnectRevoked(step)
  passNetworkSecret(step)
}

/** Updates the desired state of the VPN and of Kubernetes. Each is recomputed only if its inputs changed. */
function emitMeshAndDistributionSpecs(step: Step): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null || !mayConfigureHost(state)) return

  emitMeshSpec(step, committed)
  emitDistributionSpec(step, committed)
}

function emitMeshSpec(step: Step, { plan, term, index }: CommittedPlan): void {
  const { state } = step
  const lastSent = state.lastSpecs
  const inputs = [
    plan.era,
    term,
    index,
    hasStaleDisk(state),
    isCheckingForStaleDisk(state),
    state.gossip.endpointChanges,
  ]
  if (sameItems(lastSent.meshBasis, inputs)) return
  lastSent.meshBasis = inputs

  const spec = buildMeshSpec(state)
  if (spec === null) return
  const specText = meshSpecText(spec)
  if (specText === lastSent.mesh) return

  lastSent.mesh = specText
  step.effects.push({ kind: 'mesh', spec })
}

function emitDistributionSpec(step: Step, { plan, term, index }: CommittedPlan): void {
  const { state } = step
  const lastSent = state.lastSpecs
  const { dataEpoch, revision, voter } = state.distribution
  const mayRestart = isRestartPermitted(state, plan)
  const inputs = [
    plan.era,
    term,
    index,
    hasStaleDisk(state),
    isCheckingForStaleDisk(state),
    awaitsBaseline(state),
    mayRestart,
    isLeader(state),
    state.locks.permittedLockId,
    safeRemovalLockId(state),
    dataEpoch,
    revision,
    voter,
    state.durable.agentSecret?.generation ?? null,
  ]
  if (sameItems(lastSent.distributionBasis, inputs)) return
  lastSent.distributionBasis = inputs

  const spec = buildDistributionSpec(step, mayRestart)
  if (localLock(state)?.kind !== 'upgrade') {
    lastSent.permittedRevision = null
  } else if (isPermitted(state) && spec !== null && 'revision' in spec) {
    lastSent.permittedRevision = spec.revision
  }

  const specText = toComparableText(spec)
  if (spec === null || specText === lastSent.distribution) return

  lastSent.distribution = specText
  step.effects.push({ kind: 'distribution', spec })
}

/** Sends the desired state of the A/B OS slots to the host layer, if that state has changed. */
function emitOsSpec(step: Step): void {
  const { lastSpecs: lastSent } = step.state
  const spec = buildOsSpec(step)
  const specText = spec === null ? '' : JSON.stringify(spec)
  if (specText === lastSent.os) return

  lastSent.os = specText
  if (spec !== null) step.effects.push({ kind: 'os', spec })
}

function emitGuardedCommandSpec(step: Step): void {
  const { state } = step
  if (state.blocked !== null || isCheckingForStaleDisk(state)) return

  const spec = buildGuardedCommandSpec(state)
  const specText = spec === null ? '' : JSON.stringify(spec)
  if (specText === state.lastSpecs.guardedCommand) return

  state.lastSpecs.guardedCommand = specText
  step.effects.push({ kind: 'errand-order', spec })
}
