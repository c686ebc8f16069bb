/** Checks that the file systems that the cluster uses can run its programs, are writable, and are not filling up. */
import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import type { DiskHealth } from '../../../core/status/health.ts'
import { findNoexecMount, readMounts } from '../../base/files/declared-disks.ts'
import { findMount, resolveSymlinks } from '../../base/files/mounts.ts'
import { readOnlyEtc } from '../../distribution/datastore-problems.ts'
import { DEFAULT_DATA_DIRECTORY, IMAGE_FOLDER, SEARCH_PATH } from '../../distribution/kubernetes/paths.ts'
import { readDiskUsage } from '../health/machine.ts'
import type { DaemonPaths } from '../leftover-services.ts'
import type { PreflightConfig } from './environment.ts'

export type StorageConfig = Pick<DaemonPaths, 'stateDirectory' | 'k3s'> &
  Pick<PreflightConfig, 'cluster' | 'etcd'>

/** Reports the first directory with the cluster's programs that is on a file system mounted with `noexec`. */
export function noexecProblems(
  { cluster, stateDirectory, k3s, etcd }: StorageConfig,
  root = '/',
): HostProblem[] {
  const checkNoexecMount = (
    path: string,
    alternative: string,
    severity: HostProblem['severity'] = 'error',
  ): HostProblem[] => {
    const mount = findNoexecMount(path, root)
    if (mount === null) return []
    return [
      {
        code: 'disk.noexec',
        severity,
        message: mount.message,
        hint: `${mount.hint}. ${alternative} to a path on another file system, and restart muster`,
      },
    ]
  }

  const kind = cluster.distribution
  if (!isKubernetes(kind)) {
    return etcd.length === 0
      ? []
      : checkNoexecMount(join(stateDirectory, 'etcd'), 'On a new machine, you can instead set muster.state')
  }

  const unpackDirectory = join(
    k3s.dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
    kind === 'k3s' ? 'data' : 'bin',
  )
  const downloadDirectory = k3s.binDirectory ?? join(stateDirectory, kind, 'bin')
  const installedBinary =
    k3s.bin ??
    SEARCH_PATH.split(delimiter)
      .map((directory) => join(directory, kind))
      .find(existsSync)
  // A machine with its own binary needs a download only when the cluster changes to another version.
  const needsDownload = installedBinary === undefined || Boolean(cluster.k3s?.artefacts.length)

  const problems = checkNoexecMount(
    unpackDirectory,
    'On a new machine, you can instead set distribution.data_dir and distribution.bin_dir',
  )
  if (!needsDownload) {
    problems.push(...checkNoexecMount(installedBinary, 'Or move the binary, set distribution.bin'))
  }
  problems.push(
    ...checkNoexecMount(downloadDirectory, 'Or set distribution.bin_dir', needsDownload ? 'error' : 'info'),
  )
  return problems.slice(0, 1)
}

/** k3s keeps its configuration and its node password in these directories. */
const K3S_ETC_DIRECTORIES = ['/etc/rancher/k3s', '/etc/rancher/node']

export function readOnlyEtcProblems({ cluster }: Pick<StorageConfig, 'cluster'>, root = '/'): HostProblem[] {
  if (cluster.distribution !== 'k3s') return []
  const mounts = readMounts(root)
  const readOnlyMount = K3S_ETC_DIRECTORIES.map((path) => findMount(mounts, resolveSymlinks(path))).find(
    (mount) => mount?.isReadOnly,
  )
  return readOnlyMount ? [readOnlyEtc(`${readOnlyMount.mountPoint} is mounted read-only`).problem] : []
}

/** Measures the file systems that hold muster's state, the datastore, images, pods, local volumes and logs. */
export async function usedDisks({ cluster, stateDirectory, k3s }: StorageConfig): Promise<DiskHealth[]> {
  const kind = cluster.distribution
  const paths = [stateDirectory, join(stateDirectory, 'etcd')]
  if (isKubernetes(kind)) {
    const dataDirectory = k3s.dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind]
    paths.push(
      ...DATA_FOLDERS[kind].map((folder) => join(dataDirectory, folder)),
      '/var/lib/kubelet',
      '/var/log/pods',
    )
  }

  const mounts = readMounts('/')
  const disks = new Map<string, DiskHealth>()
  for (const path of paths) {
    const mount = findMount(mounts, resolveSymlinks(path))
    if (mount === null || mount.isReadOnly || disks.has(mount.source)) continue
    const used = await readDiskUsage(mount.mountPoint)
    if (used !== null) disks.set(mount.source, { path: mount.mountPoint, used })
  }
  return [...disks.values()]
}

const DATA_FOLDERS = {
  k3s: ['server/db/etcd', IMAGE_FOLDER.k3s, 'storage'],
  k0s: ['etcd', IMAGE_FOLDER.k0s, 'kubelet'],
}
