/**
 * Rejects an upgrade to Kubernetes 1.35 or later on cgroup v1, where the kubelet would not start. The check runs before
 * the old version is stopped, because a server cannot be downgraded by a minor version.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { parseK3sVersion } from '../../../../core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { listDirectoryNames } from '../../data-directory.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import type { InstalledBinary } from '../binary/binary.ts'
import type { Distro } from '../distro.ts'
import { readIfExists } from '../managed-files.ts'
import type { KubernetesPaths } from '../paths.ts'
import { noCgroups } from '../problems/kubernetes-problems.ts'
import type { LastStart } from '../start/last-start.ts'

const REFUSED_SINCE_MINOR = 35
/** Matches the kubelet flag or configuration key that permits cgroup v1. */
const ALLOWS_CGROUP_V1 = /fail-?cgroupv1\W+false/i

export async function checkCgroups(
  spec: KubernetesSpec,
  previousStart: Pick<LastStart, 'k3s'> | null,
  nextBinary: Pick<InstalledBinary, 'version'> | null,
  { paths, hasNode }: Pick<Distro, 'paths' | 'hasNode'>,
  cgroupRoot = '/sys/fs/cgroup',
): Promise<void> {
  const fromVersion = parseK3sVersion(previousStart?.k3s ?? '')
  const toVersion = parseK3sVersion(nextBinary?.version ?? '')
  if (fromVersion === null || toVersion === null) return
  if (fromVersion.minor >= REFUSED_SINCE_MINOR || toVersion.minor < REFUSED_SINCE_MINOR) return

  const isCgroupV1 = existsSync(cgroupRoot) && !existsSync(join(cgroupRoot, 'cgroup.controllers'))
  if (!isCgroupV1 || !hasNode(spec)) return

  const kubeletSettings = [...spec.settings[spec.role].args, ...(await readUserDropIns(paths))]
  if (kubeletSettings.some((text) => ALLOWS_CGROUP_V1.test(text))) return
  throw new DatastoreError(
    noCgroups(toVersion.kind, `${nextBinary?.version} does not support cgroup v1, which this machine uses`),
  )
}

/** Reads the user's drop-in files for k3s and the kubelet, in which cgroup v1 may be permitted. */
async function readUserDropIns({ config, data }: KubernetesPaths): Promise<string[]> {
  const directories = [`${config}.d`, join(data, 'agent/etc/kubelet.conf.d')]
  const paths = directories.flatMap((directory) =>
    listDirectoryNames(directory).map((name) => join(directory, name)),
  )
  return (await Promise.all(paths.map(readIfExists))).filter((text) => text !== null)
}
