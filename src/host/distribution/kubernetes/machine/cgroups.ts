/**
 * Rejects an upgrade to Kubernetes 1.35 or later on cgroup v1, where the kubelet would not start. The check runs before
 * the old version is stopped, because a server cannot be downgraded by a minor version.
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { parseBoolean } from '../../../../core/kubernetes/k3s-settings.ts'
import { kubeletItems } from '../../../../core/kubernetes/kubelet-flags.ts'
import { parseK3sVersion } from '../../../../core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { listDirectoryNames } from '../../data-directory.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import { ownerK3sSettings } from '../../k3s/drop-ins.ts'
import type { InstalledBinary } from '../binary/binary.ts'
import type { Distro } from '../distro.ts'
import { readIfExists } from '../managed-files.ts'
import type { KubernetesPaths } from '../paths.ts'
import { noCgroups } from '../problems/kubernetes-problems.ts'
import type { LastStart } from '../start/last-start.ts'

const REFUSED_SINCE_MINOR = 35
/** Matches the key of a kubelet configuration file that permits cgroup v1. */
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

  if (await allowsCgroupV1(spec, paths)) return
  throw new DatastoreError(
    noCgroups(toVersion.kind, `${nextBinary?.version} does not support cgroup v1, which this machine uses`),
  )
}

/** The kubelet's flag overrides its configuration files. */
async function allowsCgroupV1(
  { kind, role, settings }: KubernetesSpec,
  paths: KubernetesPaths,
): Promise<boolean> {
  const flagValue =
    kind === 'k3s'
      ? ownerK3sSettings(settings, role, paths.config).componentValue('kubelet-arg', 'fail-cgroupv1')
      : kubeletItems(kind, settings[role].args).findLast(({ flag }) => flag === 'fail-cgroupv1')?.item
  if (flagValue != null) return parseBoolean(flagValue) === false

  const directory = join(paths.data, 'agent/etc/kubelet.conf.d')
  const names = listDirectoryNames(directory).filter((name) => name.endsWith('.conf'))
  const texts = await Promise.all(names.map((name) => readIfExists(join(directory, name))))
  return texts.some((text) => ALLOWS_CGROUP_V1.test(text ?? ''))
}
