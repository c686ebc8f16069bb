/** Defines the problems that k3s and k0s report for snapshots, restores and cluster resets. */
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import { type DatastoreError, datastoreError } from '../../datastore-problems.ts'

const RESET_COMMANDS = { k3s: 'k3s server --cluster-reset', k0s: 'etcd --force-new-cluster of k0s' } as const

export const resetFailed = (kind: KubernetesKind, output: string): DatastoreError =>
  datastoreError(
    `${kind}.reset-failed`,
    `${RESET_COMMANDS[kind]} failed: ${output.trim().slice(-300) || 'no output'}`,
    'muster keeps trying, and has kept the old data. The problem `datastore.moved-aside` in `muster status` shows the data’s location',
  )

export const noTokenInBackup = (kind: KubernetesKind): DatastoreError =>
  datastoreError(
    `${kind}.reset-failed`,
    `the backup contains no ${kind} token, which means that the backup was not created by muster`,
    'choose another backup: see `muster snapshot list`',
  )

export const snapshotFailed = (kind: KubernetesKind, output: string): DatastoreError =>
  datastoreError(
    `${kind}.snapshot-failed`,
    `could not save a snapshot of the datastore: ${output.trim().slice(0, 300) || `no output from ${kind}`}`,
    'if the snapshot is for a rollout, muster retries automatically. If you were saving a backup, run `muster snapshot save` again',
  )

export const snapshotMissing = (kind: KubernetesKind, name: string, directory: string): DatastoreError =>
  datastoreError(
    `${kind}.snapshot-missing`,
    `the datastore must be restored from the snapshot ${name}, but ${directory} does not contain that snapshot`,
    'copy the snapshot into that directory. Alternatively, cancel with `muster rollout abort --os`, so that the cluster resumes from another server’s data',
  )

export const formerAddress = (kind: KubernetesKind, name: string, output: string): HostProblem =>
  datastoreError(
    `${kind}.former-address`,
    `${kind} exits because Kubernetes has recorded a different IP address for ${name}: ${output}`,
    'muster corrects the address as soon as the API responds, and restarts Kubernetes',
  ).problem
