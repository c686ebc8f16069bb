/** Defines the problems that the local datastore can report, each with a message and a hint. */

import { errorCode, errorText } from '../../core/base/error-text.ts'
import type { HostProblem, ProblemCode } from '../../core/base/problem.ts'
import type { KubernetesKind } from '../../core/base/settings.ts'
import { DATA_DAMAGED } from '../../core/plan/datastore-alarms.ts'
import { installHint } from '../base/system/packages.ts'
import type { CredentialPaths } from './etcd/credentials.ts'
import type { Marker } from './marker.ts'

/** An error that aborts the current reconcile pass. Its `problem` appears in `muster status`. */
export class DatastoreError extends Error {
  readonly code = 'MUSTER_E_DATASTORE'
  readonly problem: HostProblem

  constructor(problem: HostProblem, options?: ErrorOptions) {
    super(`${problem.message} (${problem.hint})`, options)
    this.name = 'DatastoreError'
    this.problem = problem
  }
}

export const datastoreError = (code: ProblemCode, message: string, hint: string): DatastoreError =>
  new DatastoreError({ code, message, hint })

const describeCluster = (marker: Marker | null): string =>
  marker === null
    ? 'an unknown cluster (its marker is missing or unreadable)'
    : `cluster ${marker.genesis.slice(0, 12)}, epoch ${marker.epoch}`

export interface ServerAndPeers {
  readonly self: { readonly name: string }
  readonly members: readonly { readonly name: string }[]
}

/** Returns instructions for rejoining the datastore, or null if there is no other server to copy the data from. */
export const rejoinInstructions = ({
  self: { name },
  members: [otherServer],
}: ServerAndPeers): string | null =>
  otherServer === undefined
    ? null
    : `run this on ${otherServer.name}: \`muster node demote ${name}\`, then, once ${name} is an agent, \`muster node promote ${name}\``

export const RESTORE_HINT =
  'there is no other server to copy from: `muster snapshot list` shows the backups, and `muster snapshot restore` restores one'

export const foreignData = (path: string, stored: Marker | null, expected: Marker): DatastoreError =>
  datastoreError(
    'datastore.foreign-data',
    `${path} holds the datastore of ${describeCluster(stored)}, but this node belongs to ${describeCluster(expected)}; muster does not modify that data`,
    `if you do not need that data on this machine, move it away: \`mv ${path} ${path}.old\`; muster then continues automatically`,
  )

export const noData = (path: string, cluster: ServerAndPeers): DatastoreError =>
  datastoreError(
    'datastore.no-data',
    `this node is a member of the datastore, but its data is missing from ${path}`,
    `mount the disk with that data; if the data is lost, ${rejoinInstructions(cluster) ?? RESTORE_HINT}`,
  )

export const noKubernetes = (endpoint: string, { ca, client }: CredentialPaths): DatastoreError =>
  datastoreError(
    'datastore.no-kubernetes',
    'this cluster runs only etcd, so there is no kubeconfig',
    `to connect to etcd, run this on a server: \`ETCDCTL_API=3 etcdctl --endpoints=${endpoint} --cacert=${ca} --cert=${client} --key=${client} endpoint health\` (for etcdctl, ${installHint(['etcd-client'])})`,
  )

export const meshOnlyCluster = (): DatastoreError =>
  datastoreError(
    'datastore.no-kubernetes',
    'this cluster is only a mesh, without Kubernetes, so there is no kubeconfig',
    '`distribution.kind` decides what a cluster runs, and cannot change after the cluster is formed',
  )

export const memberRemoved = (path: string): DatastoreError =>
  datastoreError(
    'datastore.member-removed',
    'the datastore has permanently removed this member, so the etcd data on this machine can no longer be used',
    `the node rejoins automatically once all servers run this release of muster, and keeps its old data in ${path}. To join as a new node instead, run \`muster reset\` on this machine`,
  )

export const staleMember = (cluster: ServerAndPeers): DatastoreError =>
  datastoreError(
    'datastore.stale-member',
    `the datastore still counts ${cluster.self.name} as a voter, but that member’s data is missing from this machine`,
    `put the etcd data directory back; if the data is lost, ${rejoinInstructions(cluster) ?? RESTORE_HINT}`,
  )

export const wrongCluster = (reported: string, expected: string, cluster: ServerAndPeers): DatastoreError =>
  datastoreError(
    'datastore.wrong-cluster',
    `etcd reports the cluster ID ${reported}, but the plan records ${expected}`,
    `muster does not join or change this datastore; if the other servers have the correct data, ${rejoinInstructions(cluster) ?? RESTORE_HINT}`,
  )

/**
 * Reports that etcd is not installed. The suggested command also disables Debian's own etcd service, which would
 * otherwise occupy the ports that muster's etcd needs.
 */
export const noEtcd = (binary: string): DatastoreError =>
  datastoreError(
    'datastore.no-etcd',
    `the program ${binary} is not installed`,
    `${installHint(['etcd-server'])}, and disable the package’s own service, as with \`systemctl disable --now etcd\``,
  )

export const etcdNotFetched = (cause: Pick<HostProblem, 'message' | 'hint'> | null): DatastoreError =>
  new DatastoreError({
    code: 'datastore.not-fetched',
    severity: cause === null ? 'warning' : 'error',
    message: cause?.message ?? 'muster is downloading etcd',
    hint: cause?.hint ?? 'wait for the download to finish',
  })

export const notAnEtcdRelease = (reason: string): DatastoreError =>
  datastoreError(
    'datastore.not-fetched',
    `could not unpack etcd from the file configured in muster.distribution.download: ${reason}`,
    'specify an official release archive, such as etcd-v3.5.21-linux-amd64.tar.gz, and its checksum',
  )

export const unusableEtcd = (binary: string, output: string): DatastoreError =>
  datastoreError(
    'datastore.no-etcd',
    `${binary} does not start: ${output.trim().slice(0, 300) || 'no output'}`,
    `muster keeps trying; run \`${binary} --version\` to see the full error`,
  )

export const notExecutable = (binary: string): DatastoreError =>
  datastoreError('datastore.no-etcd', `${binary} is not executable`, `\`chmod 755 ${binary}\``)

export const brokenEtcd = (binary: string, defect: string): DatastoreError =>
  datastoreError(
    'datastore.no-etcd',
    `${binary} is ${defect}`,
    'replace the file with an etcd binary for this machine, or reinstall the package that the file came from',
  )

export const slowEtcd = (binary: string, seconds: number): DatastoreError =>
  datastoreError(
    'datastore.etcd-slow',
    `\`${binary} --version\` did not answer within ${seconds} s: the disk or the CPU is too slow or too busy`,
    'muster keeps trying; check the CPU load with `top`, and look for disk errors with `dmesg`',
  )

export const unknownEtcd = (
  binary: string,
  version: string,
  supportedSeries: readonly string[],
): DatastoreError =>
  datastoreError(
    'datastore.etcd-version',
    `${binary} is etcd ${version}, but muster supports only ${supportedSeries.join(' and ')}`,
    'specify an etcd 3.5 release in muster.distribution.download, or install etcd-server from Debian 12 or 13; muster has not touched any data',
  )

export const portTaken = (address: string, port: number): DatastoreError =>
  datastoreError(
    'datastore.port-taken',
    `TCP port ${port} on ${address} is taken by another program`,
    `\`ss -tlnp sport = :${port}\` shows the program; if that is Debian's own etcd service, stop the service with \`systemctl disable --now etcd\``,
  )

export const addressMissing = (address: string): DatastoreError =>
  datastoreError(
    'datastore.address-missing',
    `this machine does not have the address ${address}, on which its datastore member must listen`,
    'wait for the mesh interface to come up. If the mesh is disabled (vpn.mode none), restore this IP address, because a server’s address must not change',
  )

export const noSpace = (detail: string): DatastoreError =>
  datastoreError(
    'datastore.no-space',
    `no space left for the datastore: ${detail}`,
    'free some space on the disk; muster keeps trying',
  )

const FREE_SPACE_HINT =
  'free up space with etcdctl, as described in docs/rare-failures.md under “A full datastore”'

/** Reports etcd's NOSPACE alarm. Only k3s defragments itself and clears the alarm on restart, so its hint differs. */
export const spaceAlarm = (kind: 'etcd' | KubernetesKind): HostProblem => ({
  code: 'datastore.no-space',
  message: 'the datastore has reached its quota and refuses writes (alarm NOSPACE)',
  isSpaceAlarm: true,
  hint:
    kind === 'k3s'
      ? `raise the quota from 2 GiB to 8 GiB with \`muster config add distribution.args --etcd-arg=quota-backend-bytes=8589934592\`, then delete the objects that filled the datastore. Alternatively, ${FREE_SPACE_HINT}`
      : FREE_SPACE_HINT,
})

/**
 * Reports that the datastore's disk rejects writes. The hint suggests a reboot, because after an I/O error the kernel
 * keeps the file system read-only until the file system is checked at boot.
 */
export function diskUnwritable(output: string): DatastoreError {
  if (output.includes('/etc/rancher') && /read-only file system/i.test(output)) return readOnlyEtc(output)
  return datastoreError(
    'datastore.directory-unusable',
    `the datastore cannot write to its disk: ${output}`,
    'reboot this machine to run a file system check; if the problem returns, replace the disk or SD card (`dmesg` shows disk errors)',
  )
}

export const readOnlyEtc = (reason: string): DatastoreError =>
  datastoreError(
    'datastore.directory-unusable',
    `k3s cannot start unless /etc/rancher is writable: ${reason}`,
    'mount a writable, persistent directory at /etc/rancher. If /etc is not meant to be read-only, look for disk errors with `dmesg`, and reboot',
  )

export const damagedData = (output: string, cluster: ServerAndPeers): DatastoreError =>
  new DatastoreError({
    code: DATA_DAMAGED,
    message: `the datastore's data on this machine is damaged, perhaps by a power cut, and a restart does not repair it: ${output}`,
    hint:
      rejoinInstructions(cluster) === null
        ? `${RESTORE_HINT}; muster moves the damaged data aside`
        : `${rejoinInstructions(cluster)}. The machine then copies the data from the other servers, and muster moves the damaged data aside. If a spare machine exists, it replaces this server automatically`,
  })

export const unusableDirectory = (path: string, reason: string): DatastoreError =>
  datastoreError(
    'datastore.directory-unusable',
    `${path} cannot be used: ${reason}`,
    'the path must be a directory on a writable disk, and belong to the user who runs muster',
  )

export const noMemberReachable = (names: readonly string[], reason: string): DatastoreError =>
  datastoreError(
    'datastore.no-member-reachable',
    `cannot reach any healthy datastore member (${names.join(', ') || 'the plan names none'}): ${reason}`,
    'muster keeps trying; check those members with `muster status`',
  )

export const changeRefused = (change: string, output: string): DatastoreError =>
  datastoreError(
    'datastore.change-refused',
    `the datastore cannot ${change} now: ${output}`,
    'muster keeps trying; all members must be running, and only one server can join at a time',
  )

export const noEtcdutl = (): DatastoreError =>
  datastoreError(
    'datastore.no-tool',
    'restoring a snapshot needs etcdutl or etcdctl, and this machine has neither',
    installHint(['etcd-client']),
  )

export const restoreFailed = (output: string): DatastoreError =>
  datastoreError(
    'datastore.restore-failed',
    `could not restore the snapshot: ${output.trim().slice(-300) || 'no output'}`,
    'the existing data is unchanged; try another backup: see `muster snapshot list`',
  )

export const backupMissing = (id: string, path: string): DatastoreError =>
  datastoreError(
    'datastore.backup-missing',
    `the datastore must be restored from the backup ${id.slice(0, 12)}, but ${path} does not contain that backup`,
    'run `muster snapshot restore` again. With k3s or etcd, you can instead cancel the restore with `muster lock break N` (`muster lock list` shows N)',
  )

export const nothingToSave = (): DatastoreError =>
  datastoreError(
    'datastore.nothing-to-save',
    'this machine has no healthy datastore member to back up',
    'save the backup on a server that `muster status` shows as ready',
  )

export const snapshotNotSaved = (output: string): DatastoreError =>
  datastoreError(
    'datastore.not-saved',
    `could not save a snapshot of the datastore: ${output}`,
    'try again, or run the command on another server',
  )

export const etcdKeepsFailing = (exitCount: number, exitStatus: string, output: string): DatastoreError =>
  datastoreError(
    'datastore.keeps-failing',
    `etcd exited ${exitCount} times in a row (${exitStatus}); its last message: ${output}`,
    '`muster logs --k3s` shows etcd’s full output; muster keeps restarting etcd, with increasing delays',
  )

export const forceNewClusterFailed = (output: string): DatastoreError =>
  datastoreError(
    'datastore.keeps-failing',
    `etcd could not be reset to a single-member cluster (--force-new-cluster); its last message: ${output}`,
    '`muster logs --k3s` shows etcd’s full output; muster keeps trying, and has saved a copy of the data directory',
  )

export const etcdNotAnswering = (): HostProblem => ({
  code: 'datastore.not-answering',
  message: 'etcd is running but does not respond',
  hint: 'the disk may be slow, or etcd may be replaying a large write-ahead log; `muster logs --k3s` shows etcd’s full output',
})

export const noQuorum = (unhealthy: readonly string[]): HostProblem => ({
  code: 'datastore.no-quorum',
  message: `the datastore has no leader${unhealthy.length > 0 ? `; not healthy: ${unhealthy.join(', ')}` : ''}`,
  hint: 'power on or reconnect the missing servers, or fix the problems that `muster status` shows there, and the datastore recovers automatically. Only if most servers are permanently lost, run `muster recover`',
})

export const quarantinedDataNote = (paths: readonly string[]): HostProblem => ({
  code: 'datastore.moved-aside',
  message: `datastore files that are no longer in use were moved aside: ${paths.join(', ')}`,
  hint: 'delete the data when you no longer need it; muster never deletes it',
})

/** Converts any error of a reconcile pass into the problem that `muster status` displays. */
export function problemFromError(error: unknown, directory: string): HostProblem {
  if (error instanceof DatastoreError) return error.problem
  const message = errorText(error)

  switch (errorCode(error)) {
    case 'ENOSPC':
    case 'EDQUOT':
      return noSpace(message).problem
    case 'EROFS':
    case 'EIO':
      return diskUnwritable(message).problem
    case 'EACCES':
    case 'EPERM':
    case 'ENOTDIR':
    case 'EEXIST':
      return unusableDirectory(directory, message).problem
    default:
      return datastoreError(
        'datastore.failed',
        message,
        'muster keeps trying; if the problem persists, report it with the file that `muster support` writes',
      ).problem
  }
}
