/**
 * Defines the preflight checks that a machine runs before the cluster forms. A check changes nothing, and reports the
 * same problem as the component that would otherwise fail later.
 */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import { freeBytes } from '../../base/files/free-space.ts'
import { isExecutable } from '../../base/files/read.ts'
import { isBusyBox } from '../../base/system/busybox.ts'
import { isKernelModuleMissing } from '../../base/system/kernel-modules.ts'
import { DatastoreError } from '../../distribution/datastore-problems.ts'
import { etcdVersion } from '../../distribution/etcd/process.ts'
import { checkPortFree, PROBE_ADDRESS } from '../../distribution/free-port.ts'
import { k3sSettingProblems } from '../../distribution/k3s/setting-problems.ts'
import { hostArchitecture } from '../../distribution/kubernetes/binary/elf.ts'
import { API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT } from '../../distribution/kubernetes/paths.ts'
import { noVxlan } from '../../distribution/kubernetes/problems/kubernetes-problems.ts'
import {
  MeshError,
  noTunError,
  noWireguardError,
  portTakenError,
  toolMissingError,
} from '../../net/mesh/mesh-problems.ts'
import { type CheckResult, notChecked, type PreflightConfig } from './environment.ts'
import { isKernelWireguardMissing, modulesHint } from './kernel-module.ts'
import { findUnmanagedKubernetes } from './kubernetes-binary.ts'
import { networkFingerprint, newClusterRangeProblems } from './ranges.ts'
import { volatileDataProblems } from './volatile-data.ts'

type Check = (config: PreflightConfig) => Promise<readonly HostProblem[]>

const CHECKS = {
  programs: async (config) => [
    ...(await checkMeshBinaries(config)),
    ...checkPodNetwork(config),
    ...(await checkEtcdBinary(config)),
  ],
  settings: async (config) => k3sSettingProblems(config),
  ranges: newClusterRangeProblems,
  ports: async (config) => [...(await checkMeshPort(config)), ...(await checkDatastorePorts(config))],
  disk: async (config) => [...(await volatileDataProblems(config)), ...(await checkDiskSpace(config))],
} satisfies Readonly<Record<string, Check>>
export type CheckName = keyof typeof CHECKS
export const CHECK_NAMES = Object.keys(CHECKS) as readonly CheckName[]
/**
 * The preflight checks that can be repeated while the cluster runs. The port and IP range checks are excluded, because
 * they would report the cluster's own ports and routes as conflicts. A running daemon reports conflicting settings itself.
 */
export const CHECKS_WHILE_RUNNING: readonly CheckName[] = ['programs', 'disk']

export interface PreflightResult {
  readonly problems: readonly HostProblem[]
  /** The fingerprint of the routes and name servers at the time of the checks. */
  readonly routes: string
}

export async function runPreflightChecks(config: PreflightConfig): Promise<PreflightResult> {
  const routes = networkFingerprint()
  return {
    routes,
    problems: (await Promise.all(CHECK_NAMES.map((name) => runPreflightCheck(name, config)))).flat(),
  }
}

/**
 * Runs one preflight check, and returns the problems found. Unexpected exceptions are ignored, because the checked
 * component (such as the mesh or etcd) reports its own errors when it starts.
 */
export const runPreflightCheck = (
  name: CheckName,
  config: PreflightConfig,
): Promise<readonly HostProblem[]> => CHECKS[name](config).catch(expectedProblems)

/** Runs one check for a report, in which an unexpected exception must not look like a pass. */
export async function reportCheck(name: CheckName, config: PreflightConfig): Promise<CheckResult> {
  try {
    return { name, about: '', problems: await CHECKS[name](config) }
  } catch (error) {
    const problems = expectedProblems(error)
    return problems.length > 0
      ? { name, about: '', problems }
      : notChecked(name, `of an error: ${errorText(error)}`)
  }
}

const expectedProblems = (error: unknown): HostProblem[] =>
  error instanceof MeshError || error instanceof DatastoreError ? [error.problem] : []

async function checkMeshBinaries({ cluster }: PreflightConfig): Promise<HostProblem[]> {
  if (cluster.vpnMode === 'none') return []

  const missing: HostProblem[] = []
  for (const tool of ['ip', 'wg'] as const) {
    if (!(await isInPath(tool)) || (await isBusyBox(tool))) missing.push(toolMissingError(tool).problem)
  }

  const hasUserspace = await isInPath('wireguard-go')
  if ((!hasUserspace || !existsSync('/dev/net/tun')) && (await isKernelWireguardMissing())) {
    missing.push((hasUserspace ? noTunError('ENOENT') : noWireguardError()).problem)
  }
  return missing
}

function checkPodNetwork({ cluster: { distribution, k3s } }: PreflightConfig): HostProblem[] {
  const needsVxlan = distribution === 'k3s' && k3s?.flannel === 'vxlan'
  return needsVxlan && isKernelModuleMissing('vxlan') ? [noVxlan(modulesHint())] : []
}

async function isInPath(binary: string): Promise<boolean> {
  const directories = (process.env.PATH ?? '').split(delimiter).filter((directory) => directory !== '')
  for (const directory of directories) if (await isExecutable(join(directory, binary))) return true
  return false
}

async function checkEtcdBinary({ cluster, etcd, mayServe }: PreflightConfig): Promise<HostProblem[]> {
  if (etcd.some(({ arch }) => arch === hostArchitecture())) return []
  if (cluster.distribution === 'etcd' && mayServe) await etcdVersion('/usr/bin/etcd')
  return []
}

async function checkMeshPort({ cluster, meshPort: port }: PreflightConfig): Promise<HostProblem[]> {
  if (cluster.vpnMode === 'none') return []
  const socket = createSocket('udp4')
  try {
    socket.bind({ port, exclusive: true })
    await once(socket, 'listening')
    return []
  } catch (error) {
    return errorCode(error) === 'EADDRINUSE' ? [portTakenError(port).problem] : []
  } finally {
    socket.close()
  }
}

async function checkDatastorePorts({
  cluster,
  mayServe,
  k3s: { dataDirectory },
  root = '/',
}: PreflightConfig): Promise<HostProblem[]> {
  const { distribution: kind, k3s } = cluster
  const existingCluster = isKubernetes(kind) ? findUnmanagedKubernetes(kind, dataDirectory, root) : null
  if (existingCluster !== null) return [existingCluster.problem]

  if (kind === 'none' || !mayServe) return []
  if (isKubernetes(kind)) await checkPortFree('0.0.0.0', API_PORT)
  if (k3s?.external === true) return []

  const address = kind === 'k3s' ? '127.0.0.1' : PROBE_ADDRESS
  for (const port of [ETCD_CLIENT_PORT, ETCD_PEER_PORT]) await checkPortFree(address, port)
  return []
}

const GIB = 2 ** 30
/** The free disk space required by each distribution. Kubernetes also stores images, and etcd is capped at 2 GiB. */
const NEEDED_BYTES = { kubernetes: 4 * GIB, etcd: GIB, none: GIB / 8 }

async function checkDiskSpace({ cluster, stateDirectory }: PreflightConfig): Promise<HostProblem[]> {
  const { distribution: kind } = cluster
  const neededBytes = NEEDED_BYTES[isKubernetes(kind) ? 'kubernetes' : kind]

  let directory = stateDirectory
  while (!existsSync(directory)) directory = dirname(directory)
  const availableBytes = await freeBytes(directory)
  if (availableBytes >= neededBytes) return []

  const formatMebibytes = (bytes: number): string => `${Math.floor(bytes / 2 ** 20)} MiB`
  return [
    {
      code: 'disk.small',
      message: `${directory} has only ${formatMebibytes(availableBytes)} free, and distribution.kind ${kind} needs ${formatMebibytes(neededBytes)}`,
      hint: 'free some space on that file system, or set muster.state to a directory on a larger file system',
    },
  ]
}
