/**
 * Grants and releases the disruption locks for initialising, rebuilding and joining the datastore (rule 4 of
 * docs/protocol.md).
 *
 * In the plan, `act` is the lock, `acts` is the counter for its ID (`attempt`), and `remains` lists the servers that
 * still have data during a rebuild.
 */

import { assertNever, type NodeId } from '../../base/ids.ts'
import { withoutBackup } from '../backup.ts'
import type { Decline, LockOutcome } from '../change-schema.ts'
import { isOsUnderWay } from '../os.ts'
import { ABORTED_JOINS_MAX, isServer, type NextPlanBuilder, type Plan } from '../plan.ts'
import { snapshotBeingRestored } from '../rollback-restore.ts'
import { withNodeUpdated, withSnapshotTaken } from './settings-rollout.ts'

/** Assigns a server to initialise the datastore. It may replace an earlier server that never finished. */
export function beginDatastoreInit(plan: Plan, node: NodeId, buildNextPlan: NextPlanBuilder): Plan | null {
  if (plan.datastore.clusterId !== null || plan.datastore.remains !== null || !isServer(plan, node)) {
    return null
  }
  if (plan.act !== null && plan.act.kind !== 'initialise') return null

  const lockId = plan.acts + 1
  const datastore = { ...plan.datastore, epoch: plan.datastore.epoch + 1, initialiser: node }
  return buildNextPlan({ acts: lockId, act: { kind: 'initialise', node, attempt: lockId }, datastore }, node)
}

/**
 * Assigns a server to rebuild the datastore from its own data. `epoch` gives each attempt a new number (rule 4 of
 * docs/protocol.md).
 */
export function beginDatastoreRebuild(plan: Plan, node: NodeId, buildNextPlan: NextPlanBuilder): Plan | null {
  const { datastore } = plan
  if (plan.act !== null || datastore.remains?.nodes[0] !== node || !isServer(plan, node)) return null

  const lockId = plan.acts + 1
  const newDatastore = { ...datastore, epoch: datastore.epoch + 1, initialiser: node }
  return buildNextPlan(
    { acts: lockId, act: { kind: 'reset', node, attempt: lockId }, datastore: newDatastore },
    node,
  )
}

/**
 * Starts restoring the datastore snapshot from before an OS rollout. The other servers keep their data, in case the
 * snapshot is unusable.
 */
export function beginSnapshotRestore(plan: Plan, node: NodeId, buildNextPlan: NextPlanBuilder): Plan | null {
  const { datastore, os } = plan
  if (os?.state !== 'running' || os.restore === null || os.restore.isBegun || os.restore.node !== node) {
    return null
  }
  if (!os.moved.includes(node) || !isServer(plan, node) || isOsUnderWay(plan)) return null
  if (plan.act !== null || datastore.clusterId === null) return null

  const lockId = plan.acts + 1
  const { clusterId, members } = datastore
  const newDatastore = {
    ...datastore,
    epoch: datastore.epoch + 1,
    initialiser: node,
    clusterId: null,
    members: [],
    remains: { clusterId, nodes: [node, ...members.filter((id) => id !== node)].slice(0, 8) },
  }

  return buildNextPlan(
    {
      acts: lockId,
      act: { kind: 'reset', node, attempt: lockId },
      datastore: newDatastore,
      os: { ...os, restore: { ...os.restore, isBegun: true } },
    },
    node,
  )
}

/** Cancels the restore of an etcd snapshot. etcd is then rebuilt from another server's current data. */
export function cancelSnapshotRestore(plan: Plan): Pick<Plan, 'act' | 'datastore'> | null {
  const { datastore, act: lock, os } = plan
  if (snapshotBeingRestored(plan) === null || os === null || datastore.remains === null) return null

  const { remains } = datastore
  const otherServers = remains.nodes.filter((id) => id !== os.restore?.node && isServer(plan, id))
  const nodes = otherServers.length > 0 ? otherServers : remains.nodes
  return {
    act: lock?.kind === 'reset' ? null : lock,
    datastore: { ...datastore, remains: { ...remains, nodes } },
  }
}

export function beginDatastoreJoin(plan: Plan, node: NodeId, buildNextPlan: NextPlanBuilder): Plan | null {
  const { datastore } = plan
  if (datastore.clusterId === null || plan.act !== null || !isServer(plan, node)) return null
  if (datastore.members.includes(node)) return null

  const lockId = plan.acts + 1
  return buildNextPlan({ acts: lockId, act: { kind: 'join', node, attempt: lockId } }, node)
}

export function completeDatastoreOperation(
  plan: Plan,
  outcome: LockOutcome,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { datastore } = plan
  const rollout = withNodeUpdated(plan.rollout, outcome.node)

  switch (outcome.act) {
    case 'initialise': {
      const newDatastore = {
        ...datastore,
        made: datastore.epoch,
        clusterId: outcome.clusterId,
        members: [outcome.node],
      }
      return buildNextPlan({ act: null, rollout, datastore: newDatastore }, outcome.node, 'initialised')
    }
    case 'reset': {
      const { clusterId, node } = outcome
      const newDatastore = { ...withoutBackup(datastore), clusterId, members: [node], remains: null }
      return buildNextPlan({ act: null, rollout, datastore: newDatastore }, node, 'restored')
    }
    case 'join': {
      const newDatastore = {
        ...datastore,
        members: [...datastore.members, outcome.node],
        aborted: datastore.aborted.filter((id) => id !== outcome.node),
      }
      return buildNextPlan({ act: null, rollout, datastore: newDatastore }, outcome.node, 'joined')
    }
    case 'upgrade':
      return buildNextPlan({ act: null, rollout: withSnapshotTaken(rollout) }, outcome.node, 'upgraded')
    default:
      return assertNever(outcome.act)
  }
}

/** Releases the lock or rollout step of a machine that postponed its update. The machine is retried later. */
export function declineLock(plan: Plan, decline: Decline, buildNextPlan: NextPlanBuilder): Plan | null {
  const { node, attempt: lockId } = decline
  if (plan.act?.attempt === lockId) return buildNextPlan({ act: null }, node)

  const remainingSteps = plan.os?.under.filter((rolloutStep) => rolloutStep.attempt !== lockId) ?? []
  return buildNextPlan({ os: plan.os === null ? null : { ...plan.os, under: remainingSteps } }, node)
}

/** Returns the list of servers whose join failed, with this server moved to the end. */
export const withAbortedJoin = ({ datastore }: Plan, node: NodeId): NodeId[] =>
  [...datastore.aborted.filter((id) => id !== node), node].slice(-ABORTED_JOINS_MAX)

export function abortJoin(
  plan: Plan,
  node: NodeId,
  lockId: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { act: lock, datastore } = plan
  if (lock === null || lock.kind !== 'join' || lock.node !== node || lock.attempt !== lockId) return null
  return buildNextPlan({ act: null, datastore: { ...datastore, aborted: withAbortedJoin(plan, node) } }, node)
}
