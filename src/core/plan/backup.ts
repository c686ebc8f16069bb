/**
 * Plans a datastore restore from a backup. One server has the decrypted backup and creates a datastore from it; the
 * others quarantine their data and join. If the backup is unusable, an operator breaks the disruption lock, and another
 * server continues with its own data.
 *
 * The data and the manifests change in the same plan entry, so that no server has one without the other. This matters
 * because k3s and k0s delete the objects that a manifest no longer contains.
 *
 * In the plan, `act` is the disruption lock, and its kind `reset` rebuilds the datastore. `remains` is set during a
 * rebuild, and lists the servers that still have data.
 */

import type { Digest, NodeId } from '../base/ids.ts'
import type { Explanation } from '../base/problem.ts'
import { type Manifest, manifestsOf, withManifests } from '../kubernetes/settings.ts'
import type { Command } from './commands.ts'
import { isSettingsBlocking, rolloutHint } from './deferral.ts'
import { yieldsToRestore } from './lock-kinds.ts'
import { isOsUnderWay } from './os.ts'
import { isServer, nameOf, type Plan } from './plan.ts'

export const backupToRestore = ({ datastore }: Plan): Digest | null =>
  datastore.remains === null ? null : (datastore.backup ?? null)

export function withoutBackup({
  backup: _,
  hasBackupManifests: __,
  ...datastore
}: Plan['datastore']): Plan['datastore'] {
  return datastore
}

/** Whether two lists have the same manifests by name and checksum, ignoring order and URLs. */
export const isSameManifestSet = (a: readonly Manifest[], b: readonly Manifest[]): boolean =>
  a.length === b.length &&
  a.every(({ name, sha256 }) => b.some((other) => other.name === name && other.sha256 === sha256))

/**
 * Returns the cluster settings without the manifests that came from a backup whose restore was cancelled. Applying
 * those manifests to the current data could make k3s or k0s delete Kubernetes objects.
 */
export const settingsAfterCancelledRestore = ({ settings, datastore }: Plan): Plan['settings'] =>
  datastore.hasBackupManifests && settings.k3s !== null
    ? { ...settings, k3s: withManifests(settings.k3s, []) }
    : settings

/** Returns the backup's manifests if they differ from the cluster's, and null otherwise. */
export const changedManifests = (
  { settings: { k3s } }: Plan,
  manifests: readonly Manifest[] | undefined,
): readonly Manifest[] | null =>
  k3s === null || manifests === undefined || isSameManifestSet(manifests, manifestsOf(k3s)) ? null : manifests

export function backupRestoreError(plan: Plan, node: NodeId): Explanation | null {
  const { settings, datastore } = plan

  if (settings.distribution === 'none') {
    return {
      message: 'cannot restore the backup: this cluster has no datastore',
      hint: 'restore the backup into a cluster that runs k3s, k0s or etcd',
    }
  }
  if (settings.k3s?.external === true) {
    return {
      message: 'cannot restore the backup: the cluster uses an external datastore',
      hint: 'restore the external datastore with its own tools',
    }
  }
  if (isSettingsBlocking(plan) || isOsUnderWay(plan) || plan.os?.restore != null) {
    return {
      message: 'cannot restore the backup while a rollout is under way',
      hint: rolloutHint(plan),
    }
  }
  if (datastore.clusterId === null && datastore.remains === null) {
    return {
      message: 'there is no datastore yet that the backup could replace',
      hint: 'wait until `muster status` shows that the cluster is ready, then repeat the command',
    }
  }

  const serversWithData = nodesWithData(plan)
  if (isServer(plan, node) && serversWithData.includes(node)) return null
  return {
    message: `cannot restore the backup: ${nameOf(plan, node)} is not a member of the datastore`,
    hint: `run the command on a member: ${serversWithData.map((id) => nameOf(plan, id)).join(', ')}`,
  }
}

/** Returns the servers that have datastore data. During a rebuild, `members` is empty and `remains` lists them. */
const nodesWithData = ({ datastore: { remains, members } }: Plan): readonly NodeId[] =>
  remains?.nodes ?? members

/** Whether restoring a backup may take the disruption lock. */
export const isLockFreeForRestore = ({ act: lock }: Plan): boolean =>
  lock === null || yieldsToRestore(lock.kind)

/** Returns the plan changes that start a restore. The caller must check {@link backupRestoreError} first. */
export function beginBackupRestore(
  plan: Plan,
  node: NodeId,
  { backup, manifests }: Extract<Command, { verb: 'restore' }>,
): Pick<Plan, 'acts' | 'act' | 'datastore' | 'settings'> {
  const { datastore, settings } = plan
  const backupManifests = changedManifests(plan, manifests)
  const lockId = plan.acts + 1
  const clusterId = datastore.clusterId ?? datastore.remains?.clusterId ?? null

  return {
    settings:
      backupManifests && settings.k3s
        ? { ...settings, k3s: withManifests(settings.k3s, backupManifests) }
        : settings,
    acts: lockId,
    act: { kind: 'reset', node, attempt: lockId },
    datastore: {
      ...datastore,
      epoch: datastore.epoch + 1,
      initialiser: node,
      clusterId: null,
      members: [],
      remains: { clusterId, nodes: [node, ...nodesWithData(plan).filter((id) => id !== node)].slice(0, 8) },
      backup,
      ...(backupManifests && { hasBackupManifests: true }),
    },
  }
}

export interface BackupSchedule {
  readonly everyMs: number
  /** The time of day of the first backup, in milliseconds after midnight UTC. */
  readonly atMs: number
}
