/** Runs `k0s backup` and `k0s restore`. Their archive contains the datastore and the CA keys (k0s: docs/backup.md). */
import { mkdir, readdir, readFile, rm, rmdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { Digest } from '../../../core/base/ids.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { makeDirectoryDurably, removeDurably, syncTree, writeDurably } from '../../base/files/durable-file.ts'
import { runProgram } from '../../base/run-program.ts'
import { listDirectoryNames } from '../data-directory.ts'
import { foreignData, restoreFailed } from '../datastore-problems.ts'
import { renewClusterId } from '../etcd/cluster-id.ts'
import { recordUnchangedClusterId } from '../etcd/unchanged-cluster-id.ts'
import type { ResetContext } from '../kubernetes/distro.ts'
import { snapshotFailed } from '../kubernetes/problems/restore-problems.ts'
import { readSnapshotName, recordSnapshot } from '../kubernetes/start/last-start.ts'
import { isEarlierEpoch, type Marker, writeMarker } from '../marker.ts'
import { readOpenedBackup } from '../opened-backup.ts'
import { DATASTORE_RESET_TIMEOUT_MS, ETCD_SNAPSHOT_TIMEOUT_MS } from '../timing.ts'
import { quarantineK0sData, readData, restoreQuarantinedData } from './data.ts'
import type { K0sPaths } from './paths.ts'

/** Makes the named backup before a rollout, unless it is the one that was made last. */
export async function ensureBackup(
  name: string,
  binary: string,
  paths: K0sPaths,
  searchPath: string,
): Promise<void> {
  if (readSnapshotName(paths.state) === name) return

  const directory = join(paths.backups, name)
  // Remove the temporary files that an interrupted `k0s backup` leaves behind.
  await rm(directory, { recursive: true, force: true })
  await makeDirectoryDurably(directory)

  await recordSnapshot(paths.state, name, await makeBackup(directory, binary, paths, searchPath))
  await deleteOldBackups(paths.backups)
}

/** How many pre-rollout k0s backups to keep. Each backup is large, because it includes k0s' container images. */
const BACKUPS_KEPT = 2
const ROLLOUT_BACKUP_PATTERN = /^muster-(?:os-)?\d+-[0-9a-f]{8}$/

/** Deletes old backups that muster made before rollouts. Backups made by an operator are never deleted. */
async function deleteOldBackups(backupsDirectory: string): Promise<void> {
  const rolloutBackups = listDirectoryNames(backupsDirectory).filter((name) =>
    ROLLOUT_BACKUP_PATTERN.test(name),
  )
  const datedBackups = await Promise.all(
    rolloutBackups.map(async (name) => ({
      name,
      modifiedAt: (await stat(join(backupsDirectory, name))).mtimeMs,
    })),
  )

  const oldBackups = datedBackups.sort((a, b) => b.modifiedAt - a.modifiedAt).slice(BACKUPS_KEPT)
  for (const { name } of oldBackups) await rm(join(backupsDirectory, name), { recursive: true, force: true })
}

export async function makeBackup(
  directory: string,
  binary: string,
  paths: K0sPaths,
  searchPath: string,
): Promise<string> {
  const result = await runProgram(binary, ['backup', '--save-path', directory, '--data-dir', paths.data], {
    timeoutMs: ETCD_SNAPSHOT_TIMEOUT_MS,
    // Set TMPDIR, because `k0s backup` stages all data there, including container images, and /tmp may be too small.
    env: { PATH: searchPath, TMPDIR: directory },
    isEnvWhole: true,
  })
  if (!result.ok) throw snapshotFailed('k0s', result.why)

  const file = (await readdir(directory)).sort().at(-1)
  if (file === undefined) throw snapshotFailed('k0s', `k0s reported success, but ${directory} is empty`)
  return join(directory, file)
}

/** Returns the path of the file that records, during a restore, where the old data was moved. */
const restoreRecordPath = ({ state }: K0sPaths, epoch: number): string => join(state, `restoring-${epoch}`)

/**
 * Rolls back an interrupted `k0s restore`, and returns whether there was one. Partly restored data can look complete,
 * so muster detects the interruption by a `restoring-EPOCH` file that exists for the duration of a restore.
 */
export async function undoRestore(paths: K0sPaths, { genesis }: Pick<Marker, 'genesis'>): Promise<boolean> {
  const { marker } = readData(paths)
  const epochs = listDirectoryNames(paths.state).flatMap(
    (name) => /^restoring-(\d+)$/.exec(name)?.slice(1) ?? [],
  )

  let isUndone = false
  for (const epoch of epochs.map(Number)) {
    const recordPath = restoreRecordPath(paths, epoch)
    const hasCompleted = marker?.genesis === genesis && marker.epoch >= epoch
    if (hasCompleted) await rm(recordPath, { force: true })
    else await rollBack(paths, recordPath)
    isUndone ||= !hasCompleted
  }
  return isUndone
}

async function rollBack(paths: K0sPaths, recordPath: string): Promise<void> {
  const quarantinePath = await readFile(recordPath, 'utf8')
  await restoreQuarantinedData(paths, quarantinePath)
  await removeDurably(recordPath)
  // Each attempt creates a new directory. This call fails if the directory still has any data, which is then kept.
  await rmdir(quarantinePath).catch(() => undefined)
}

/** Restores a backup. `k0s restore` needs empty directories, so old data is moved aside, and put back on failure. */
export async function restoreBackup(
  spec: KubernetesSpec,
  backup: Digest,
  paths: K0sPaths,
  searchPath: string,
  { install, loop, logEvent }: ResetContext,
): Promise<void> {
  await undoRestore(paths, spec)
  const recordPath = restoreRecordPath(paths, spec.epoch)
  const { isPresent, marker } = readData(paths)
  if (isPresent && !isEarlierEpoch(marker, spec, spec.made)) throw foreignData(paths.data, marker, spec)

  const { path: archive } = await readOpenedBackup(paths.state, backup)
  const binary = await install()
  loop.throwIfSuperseded(spec)

  // A rollback replaces partly restored data with the old directories, so even a server without data needs them.
  for (const directory of [paths.etcd, paths.pki]) await makeDirectoryDurably(directory)
  const quarantinePath = await quarantineK0sData(paths, marker?.epoch ?? 0, (directory) =>
    writeDurably(recordPath, directory),
  )
  const temporaryDirectory = join(paths.state, 'restoring')
  await rm(temporaryDirectory, { recursive: true, force: true })
  await mkdir(temporaryDirectory, { recursive: true, mode: 0o700 })

  const args = [
    'restore',
    archive,
    '--data-dir',
    paths.data,
    '--config-out',
    join(temporaryDirectory, 'k0s.yaml'),
  ]
  const result = await runProgram(binary, args, {
    timeoutMs: DATASTORE_RESET_TIMEOUT_MS,
    env: { PATH: searchPath, TMPDIR: temporaryDirectory },
    isEnvWhole: true,
    signal: loop.stopped,
  })
  await rm(temporaryDirectory, { recursive: true, force: true })

  if (!result.ok || !readData(paths).hasLog) {
    await rollBack(paths, recordPath)
    throw restoreFailed(result.why || result.stderr || result.stdout)
  }

  const clusterIdError = await renewClusterId(paths.etcd, spec)
  if (clusterIdError !== null) await recordUnchangedClusterId(paths.state, spec, clusterIdError)

  // Flush the restored data before writing the marker file, which records the restore as complete.
  for (const restored of [paths.etcd, paths.pki]) await syncTree(restored)
  loop.throwIfSuperseded(spec)
  await writeMarker(paths.marker, { genesis: spec.genesis, epoch: spec.epoch })
  await rm(recordPath, { force: true })

  logEvent('datastore.moved-aside', { path: quarantinePath })
  logEvent('datastore.restored', { epoch: spec.epoch, backup })
}
