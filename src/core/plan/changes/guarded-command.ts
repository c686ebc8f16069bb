/**
 * Grants the disruption lock to guarded commands (`muster run`), so that a manual reboot or system update takes the
 * same lock as a rollout. Only the holder's signed result releases the lock (rule 6 of docs/protocol.md).
 */

import type { NodeId } from '../../base/ids.ts'
import type { Explanation } from '../../base/problem.ts'
import { isOsUnderWay, osBreakText } from '../os.ts'
import { isServer, memberOf, type NextPlanBuilder, nameOf, type Plan } from '../plan.ts'
import { tooFewServers } from '../quorum.ts'
import { rolloutOf } from '../rollout.ts'
import { lockLabel } from '../vocabulary.ts'

export interface GuardedCommandError extends Explanation {
  /** True if the reason is temporary, so that a retry may succeed. */
  readonly isTemporary: boolean
}

export const temporaryCommandError = (message: string): GuardedCommandError => ({
  message,
  hint: 'wait, then try again; `muster run` retries automatically',
  isTemporary: true,
})

const permanentError = (message: string, hint: string): GuardedCommandError => ({
  message,
  hint,
  isTemporary: false,
})

interface GuardedCommand {
  readonly node: NodeId
  readonly origin: NodeId
  readonly acceptDowntime: boolean
}

export function guardedCommandError(
  plan: Plan,
  { node, origin, acceptDowntime }: GuardedCommand,
): GuardedCommandError | null {
  const { act: lock, voters } = plan
  if (memberOf(plan, node) === undefined) {
    return permanentError(
      'the node is not a member of the cluster',
      '`muster status` shows what the node is waiting for',
    )
  }
  if (origin !== node) {
    return permanentError(
      'a machine can request the disruption lock only for a command that it runs itself',
      'run the command on the target machine',
    )
  }

  const tooFewServersError = tooFewServers(voters.length, 'the cluster has no quorum while one is down')
  if (isServer(plan, node) && tooFewServersError !== null && !acceptDowntime) {
    return permanentError(
      tooFewServersError,
      'accept the downtime with --accept-downtime, or add servers first',
    )
  }
  if (lock !== null) {
    return temporaryCommandError(
      `${nameOf(plan, lock.node)} holds the disruption lock: act ${lock.attempt} (${lockLabel(lock.kind)})`,
    )
  }

  // Wait for the datastore to avoid a deadlock. The command keeps the disruption lock until its node is healthy, which
  // needs a datastore, and creating the datastore needs the same lock.
  if (plan.settings.distribution !== 'none' && plan.datastore.clusterId === null) {
    return temporaryCommandError('there is no datastore yet')
  }

  const nodesInRolloutStep = (['image', 'settings'] as const)
    .flatMap((kind) => rolloutOf(plan, kind)?.under ?? [])
    .map(({ node }) => node)
  if (nodesInRolloutStep.length > 0) {
    const error = temporaryCommandError(
      `a rollout is changing ${nodesInRolloutStep.map((id) => nameOf(plan, id)).join(', ')}`,
    )
    const hint = `wait until that rollout step ends; if it is stuck, run ${osBreakText(plan)}`
    return isOsUnderWay(plan) ? { ...error, hint } : error
  }
  return null
}

/**
 * Refuses to give the disruption lock to the leader, which must transfer leadership first so that another server can
 * monitor the reboot. A single-server cluster is exempt.
 */
export const leaderLockError = (plan: Plan, node: NodeId, leader: NodeId): GuardedCommandError | null =>
  node === leader && plan.voters.length > 1
    ? temporaryCommandError(`${nameOf(plan, node)} is the leader, and must transfer leadership first`)
    : null

/** Grants the disruption lock, which the node holds from before its command starts until it is healthy again. */
export function grantCommandLock(
  plan: Plan,
  node: NodeId,
  acceptDowntime: boolean,
): Pick<Plan, 'acts' | 'act'> {
  const lockId = plan.acts + 1
  return { acts: lockId, act: { kind: 'run', node, attempt: lockId, acceptDowntime } }
}

/** Releases the disruption lock of an agent that leaves the cluster. This is safe, because agents do not vote. */
export const withoutGuardedCommand = ({ act: lock }: Plan, node: NodeId): Partial<Pick<Plan, 'act'>> =>
  lock?.kind === 'run' && lock.node === node ? { act: null } : {}

export const isRebootRecorded = ({ history }: Plan, node: NodeId, sinceIndex: number): boolean =>
  history.some((entry) => entry.cause === 'unguarded' && entry.node === node && entry.index > sinceIndex)

export function recordUnguardedReboot(
  plan: Plan,
  node: NodeId,
  sinceIndex: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  return isServer(plan, node) && !isRebootRecorded(plan, node, sinceIndex) ? buildNextPlan({}, node) : null
}
