/**
 * Applies an OS image rollout to the plan: canaries first, then one server at a time, then agents (rules 6 and 7 of
 * docs/protocol.md). The rollout stays active, so that machines that join later also get the image.
 *
 * In the rollout, `moved` lists the machines that are done, `under` lists the agents in their step, and `isBack` marks
 * a rollback. A server's step is the disruption lock (`act`).
 */

import type { NodeId } from '../../base/ids.ts'
import { isKubernetes } from '../../base/settings.ts'
import { isSettingsRunning } from '../deferral.ts'
import {
  isImageOf,
  type OsRelease,
  type OsRollout,
  osBreakText,
  osRolloutRemainingNodes,
  osRolloutSteps,
  type RebootResult,
  type RolloutPolicy,
} from '../os.ts'
import { isServer, memberOf, type NextPlanBuilder, nameOf, type Plan } from '../plan.ts'
import { tooFewServers } from '../quorum.ts'
import { snapshotRestoreError } from '../rollback-restore.ts'
import { rolloutOf, storeRollout } from '../rollout.ts'
import { withStepCompleted, withStepFailed } from './rollout.ts'

export interface ImageUpgrade {
  readonly target: OsRelease
  readonly policy: RolloutPolicy
}

export function osUpgradeError(plan: Plan, { target, policy }: ImageUpgrade): string | null {
  const upgradingNames = osRolloutSteps(plan).map(({ node }) => nameOf(plan, node))
  if (upgradingNames.length > 0) {
    return `${upgradingNames.join(', ')} ${upgradingNames.length === 1 ? 'is' : 'are'} changing to another image: wait until that is done, or end it with ${osBreakText(plan)}`
  }
  if (isSettingsRunning(plan)) return 'a rollout of Kubernetes settings is under way'

  const error = snapshotRestoreError(plan) ?? downtimeError(plan, policy)
  if (error !== null) return error
  if (policy.snapshot && !supportsSnapshots(plan)) {
    return 'muster cannot take a snapshot of this cluster’s datastore'
  }

  const digests = target.images.map(({ digest }) => digest)
  if (new Set(digests).size < digests.length) return 'two of the images have the same digest'
  return null
}

export function downtimeError(
  { voters }: Plan,
  { acceptDowntime }: Pick<RolloutPolicy, 'acceptDowntime'>,
): string | null {
  const tooFewServersError = tooFewServers(voters.length, 'the cluster has no quorum while one reboots')
  return tooFewServersError === null || acceptDowntime
    ? null
    : `${tooFewServersError}: accept the downtime with --accept-downtime, or add servers first`
}

export function beginOsRollout(
  plan: Plan,
  { target, policy }: ImageUpgrade,
  kubernetesVersionBefore: string | null,
): OsRollout {
  const lastRollout = plan.os
  const number = (lastRollout?.number ?? 0) + 1
  const snapshotName = `muster-os-${number}-${plan.era.slice(0, 8)}`

  return {
    number,
    state: 'running',
    reason: null,
    target,
    isBack: false,
    before:
      lastRollout !== null && isRetryOf(lastRollout, target) ? lastRollout.before : kubernetesVersionBefore,
    policy,
    isCanaryPassed: policy.canary === 0,
    moved: [],
    under: [],
    failed: [],
    snapshot: policy.snapshot ? { name: snapshotName, node: null, generation: plan.agentGeneration } : null,
    restore: null,
  }
}

/** Whether `target` has the same OS images as the last rollout, so that the new rollout is only a retry. */
const isRetryOf = ({ target: { images }, isBack }: OsRollout, target: OsRelease): boolean =>
  !isBack && images.every(({ digest }) => isImageOf(target, digest))

const supportsSnapshots = ({ settings, datastore }: Plan): boolean =>
  isKubernetes(settings.distribution) && settings.k3s?.external !== true && datastore.clusterId !== null

/**
 * Starts a rollback, without canaries because the previous image is known to work. Repeating the command retries the
 * machines that have not rolled back. `withDatastore` also restores the datastore snapshot. Returns an error message if
 * the rollback is impossible.
 */
export function beginOsRollback(plan: Plan, withDatastore: boolean): OsRollout | string {
  const { os } = plan
  if (os === null) return 'there has been no rollout of the operating system yet'

  const { target, before: kubernetesVersionBefore, snapshot, restore } = os
  const policy = { ...os.policy, canary: 0, snapshot: false }
  const rollback = {
    ...beginOsRollout(plan, { target, policy }, kubernetesVersionBefore),
    isBack: true,
    before: kubernetesVersionBefore,
    snapshot,
  }

  // If the operator repeats an OS rollback, do not restore the etcd snapshot again. That would lose all writes since
  // the first restore.
  if (os.isBack && restore?.isBegun === true) return { ...rollback, restore }
  if (!withDatastore) return rollback

  if (snapshot?.node == null) {
    return 'there is no snapshot from before the rollout: none was requested, or none has been taken yet'
  }
  if (snapshot.generation !== plan.agentGeneration) {
    return 'the secrets have been rotated since the snapshot was taken, so the snapshot can no longer be read'
  }
  if (!isServer(plan, snapshot.node)) {
    return `the snapshot is on ${nameOf(plan, snapshot.node)}, which is no longer a server`
  }

  return { ...rollback, restore: { name: snapshot.name, node: snapshot.node, isBegun: false } }
}

export function rebootServer(
  plan: Plan,
  node: NodeId,
  leader: NodeId,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { os } = plan
  if (os?.state !== 'running' || plan.act !== null || isSettingsRunning(plan)) return null
  if (!isServer(plan, node) || !osRolloutRemainingNodes(plan, os).includes(node)) return null

  // The leader may not reboot itself. It must first transfer leadership, unless it is the only server.
  if (node === leader && plan.voters.length > 1) return null
  if (downtimeError(plan, os.policy) !== null) return null
  if (!os.isCanaryPassed && os.under.length > 0) return null

  const lockId = plan.acts + 1
  return buildNextPlan({ acts: lockId, act: { kind: 'reboot', node, attempt: lockId } }, node)
}

export function rebootAgent(plan: Plan, node: NodeId, buildNextPlan: NextPlanBuilder): Plan | null {
  const { os } = plan
  if (os?.state !== 'running' || isSettingsRunning(plan)) return null
  if (isServer(plan, node) || !osRolloutRemainingNodes(plan, os).includes(node)) return null
  if (os.under.some((rolloutStep) => rolloutStep.node === node)) return null

  const maxConcurrent = os.isCanaryPassed ? os.policy.maxUnavailable : 1
  if (os.under.length >= maxConcurrent) return null

  const stepId = plan.acts + 1
  return buildNextPlan({ acts: stepId, os: { ...os, under: [...os.under, { node, attempt: stepId }] } }, node)
}

export function completeImageStep(
  plan: Plan,
  node: NodeId,
  number: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const rollout = rolloutOf(plan, 'image')
  if (rollout?.number !== number || memberOf(plan, node) === undefined || rollout.completed.includes(node)) {
    return null
  }
  return buildNextPlan(storeRollout(plan, withStepCompleted(plan, rollout, node)), node)
}

export function endReboot(plan: Plan, result: RebootResult, buildNextPlan: NextPlanBuilder): Plan | null {
  const { node, fault: error } = result
  const planWithSnapshot = withOsSnapshot(plan, node)
  const rollout = rolloutOf(planWithSnapshot, 'image')
  if (rollout === null) return null

  return error === null
    ? buildNextPlan(
        { act: null, ...storeRollout(planWithSnapshot, withStepCompleted(planWithSnapshot, rollout, node)) },
        node,
        'rebooted',
      )
    : buildNextPlan(
        {
          act: null,
          ...storeRollout(planWithSnapshot, withStepFailed(planWithSnapshot, rollout, result, error)),
        },
        node,
        'fell-back',
      )
}

/** Records that `node`, the first server to be upgraded, stores the datastore snapshot taken before the OS rollout. */
function withOsSnapshot(plan: Plan, node: NodeId): Plan {
  const snapshot = plan.os?.snapshot ?? null
  if (plan.os === null || snapshot === null || snapshot.node !== null) return plan
  return { ...plan, os: { ...plan.os, snapshot: { ...snapshot, node } } }
}

export function failAgentImageStep(
  plan: Plan,
  rolloutStep: { readonly node: NodeId; readonly attempt: number },
  reason: string,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const rollout = rolloutOf(plan, 'image')
  const isCurrentStep = rollout?.under.some(
    ({ node, attempt }) => node === rolloutStep.node && attempt === rolloutStep.attempt,
  )
  if (rollout === null || isCurrentStep !== true) return null

  return buildNextPlan(
    storeRollout(plan, withStepFailed(plan, rollout, rolloutStep, reason)),
    rolloutStep.node,
  )
}
