/** Defines the problems that k3s and k0s report for snapshots, restores and cluster resets. */
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import { type DatastoreError, failure } from '../../datastore-problems.ts'

const RESETS = { k3s: 'k3s server --cluster-reset', k0s: 'etcd --force-new-cluster of k0s' } as const

export const resetFailed = (kind: KubernetesKind, output: string): DatastoreError =>
  failure(
    `${kind}.reset-failed`,
    `${RESETS[kind]} failed: ${output.trim().slice(-300) || 'no output'}`,
    'muster keeps trying; it has kept the old data: see the problem `datastore.moved-aside` in `muster status`',
  )

export const noTokenInBackup = (kind: KubernetesKind): DatastoreError =>
  failure(
    `${kind}.reset-failed`,
    `the backup contains no ${kind} token, so muster did not make it`,
    'choose another backup: see `muster snapshot list`',
  )

export const snapshotFailed = (kind: KubernetesKind, output: string): DatastoreError =>
  failure(
    `${kind}.snapshot-failed`,
    `could not save a snapshot of the datastore: ${output.trim().slice(0, 300) || `no output from ${kind}`}`,
    'a rollout waits for its snapshot, and muster keeps trying; for a backup, run `muster snapshot save` again',
  )

export const snapshotMissing = (kind: KubernetesKind, name: string, directory: string): DatastoreError =>
  failure(
    `${kind}.snapshot-missing`,
    `the datastore must return to the snapshot ${name}, but ${directory} does not contain it`,
    'copy the snapshot there, or cancel with `muster rollout abort`: another server then continues with its own data',
  )

export const formerAddress = (kind: KubernetesKind, name: string, output: string): HostProblem =>
  failure(
    `${kind}.former-address`,
    `${kind} exits because the cluster has a different address for ${name}: ${output}`,
    'muster corrects the address as soon as the API responds, and restarts Kubernetes',
  ).problem
