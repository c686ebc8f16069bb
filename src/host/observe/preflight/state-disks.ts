/**
 * Keeps muster from mistaking an empty mount point for a new machine. A disk is known from /etc/fstab, from an enabled
 * mount unit, or because it has held the state or the datastore before.
 */

import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { type DistributionKind, isKubernetes } from '../../../core/base/settings.ts'
import { shellQuotedIfNeeded } from '../../../core/base/shell-quoted.ts'
import {
  declaredDisks,
  findUnmountedDisk,
  type KnownDisk,
  readMounts,
} from '../../base/files/declared-disks.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { findMount, isWithin, resolveSymlinks } from '../../base/files/mounts.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { serverPaths } from '../../distribution/k3s/paths.ts'
import { DEFAULT_DATA_DIRECTORY } from '../../distribution/kubernetes/paths.ts'
import { detectFallbackBoot } from '../../os/boots/fallback-boot.ts'
import { ephemeralReason } from '../../state/ephemeral.ts'
import { StoreError } from '../../state/store-errors.ts'

/** Lists mount points, one per line. It is stored next to the configuration, which is readable without those disks. */
const RECORD_FILE = '.muster-state-disk'
/** After this time the daemon exits, so that the boot finishes or a new OS image falls back. Its service restarts it. */
const MOUNT_WAIT_TIMEOUT_MS = 30_000
const POLL_INTERVAL_MS = 500

export interface DiskConfig {
  readonly stateDirectory: string
  /** The configuration files. */
  readonly sources: readonly string[]
  readonly k3s: { readonly dataDirectory: string | null }
  readonly settings: { readonly cluster: { readonly distribution: DistributionKind } }
}

const recordFiles = ({ sources }: DiskConfig): string[] =>
  sources.filter((file) => existsSync(file)).map((file) => join(resolveSymlinks(dirname(file)), RECORD_FILE))

const recordedMountPoints = (file: string): string[] => readTextOrNull(file)?.match(/^\/.*/gm) ?? []

const knownDisks = (config: DiskConfig, root: string): KnownDisk[] => [
  ...declaredDisks(root),
  ...recordFiles(config).flatMap((file) =>
    recordedMountPoints(file).map((mountPoint) => ({
      mountPoint,
      removalHint: `run \`rm ${shellQuotedIfNeeded(file)}\``,
    })),
  ),
]

/** Lists where the state and the datastore are. A disk that holds only volumes must not stop the whole machine. */
function dataPaths({ stateDirectory, settings, k3s }: DiskConfig): string[] {
  const kind = settings.cluster.distribution
  if (!isKubernetes(kind)) return [stateDirectory, join(stateDirectory, 'etcd')]
  const dataDirectory = k3s.dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind]
  return [
    stateDirectory,
    dataDirectory,
    kind === 'k3s' ? serverPaths(dataDirectory).etcd : join(dataDirectory, 'etcd'),
  ]
}

export function missingDiskProblem(config: DiskConfig, root = '/'): HostProblem | null {
  const disks = knownDisks(config, root)
  for (const path of dataPaths(config)) {
    const disk = findUnmountedDisk(resolveSymlinks(path), root, disks)
    if (disk === null) continue
    return {
      code: 'state.not-mounted',
      message: `the disk at ${disk.mountPoint} is not mounted, and muster needs it for ${path}`,
      hint: `mount the disk, and run \`systemctl start muster\`. If you removed the disk on purpose, ${disk.removalHint}`,
    }
  }
  return null
}

export function requireMountedDisks(config: DiskConfig): void {
  const problem = missingDiskProblem(config)
  if (problem !== null) throw new StoreError('MUSTER_E_STATE_NOT_MOUNTED', problem.message, problem.hint)
}

export async function waitForDisks(config: DiskConfig, log: WriteLog): Promise<void> {
  const problem = missingDiskProblem(config)
  // The recovery system mounts no data, and runs the daemon only to report its status.
  if (problem === null || detectFallbackBoot('/')?.code === 'boot.recovery') return

  log('warn', 'state.not-mounted', { message: problem.message })
  const deadline = performance.now() + MOUNT_WAIT_TIMEOUT_MS
  while (missingDiskProblem(config) !== null && performance.now() < deadline) await sleep(POLL_INTERVAL_MS)
  requireMountedDisks(config)
}

/** Records the disks that nothing else declares, as when a script or an operator mounts them. */
export async function rememberStateDisks(config: DiskConfig, log: WriteLog, root = '/'): Promise<void> {
  const mounts = readMounts(root)
  const knownMountPoints = new Set(knownDisks(config, root).map(({ mountPoint }) => mountPoint))
  for (const path of dataPaths(config)) {
    const mountPoint = findMount(mounts, resolveSymlinks(path))?.mountPoint ?? '/'
    // The record must be on another disk than the one that it names.
    const file = recordFiles(config).find((recordFile) => !isWithin(recordFile, mountPoint))
    if (file === undefined || knownMountPoints.has(mountPoint) || ephemeralReason(path, root) !== null) {
      continue
    }

    knownMountPoints.add(mountPoint)
    // The configuration may be read-only, as in a container.
    await writeDurably(file, `${[...recordedMountPoints(file), mountPoint].join('\n')}\n`).catch(
      (error: unknown) => log('info', 'state.disk-not-recorded', { message: errorText(error) }),
    )
  }
}
