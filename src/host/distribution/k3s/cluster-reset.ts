/**
 * Runs `k3s server --cluster-reset` to recover from quorum loss or to restore a snapshot
 * (https://docs.k3s.io/cli/etcd-snapshot). k3s drops all other etcd members and exits; they rejoin later. k3s leaves a
 * flag file that blocks a second reset. muster deletes that file, so that an interrupted reset can be retried.
 */

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { componentArgument, type K3sSettings } from '../../../core/kubernetes/k3s-settings.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { syncTree } from '../../base/files/durable-file.ts'
import { runProgram } from '../../base/run-program.ts'
import { copyNameBeforeRestore, makeSafetyCopy, restoreSafetyCopy, undoRestore } from '../data-directory.ts'
import { foreignData, noData } from '../datastore-problems.ts'
import { renewClusterId } from '../etcd/cluster-id.ts'
import { recordUnchangedClusterId } from '../etcd/unchanged-cluster-id.ts'
import type { ResetContext, StartContext } from '../kubernetes/distro.ts'
import { SEARCH_PATH } from '../kubernetes/paths.ts'
import { addressMissing } from '../kubernetes/problems/kubernetes-problems.ts'
import { resetFailed } from '../kubernetes/problems/restore-problems.ts'
import { WEBHOOK_PLUGINS } from '../kubernetes/restore/isolated-start.ts'
import { checkReservedSettings } from '../kubernetes/start/reserved-settings.ts'
import { isEarlierEpoch, writeMarker } from '../marker.ts'
import { readOpenedBackup } from '../opened-backup.ts'
import { DATASTORE_RESET_TIMEOUT_MS } from '../timing.ts'
import { type K3sConfig, k3sArguments, k3sEnvironment } from './arguments.ts'
import { writeK3sFiles } from './config-files.ts'
import { readData } from './data.ts'
import { checkConfigFiles } from './drop-in-guard.ts'
import { k3sExitReason } from './exit-reason.ts'
import type { K3sPaths } from './paths.ts'
import { recordRestore } from './restored-token.ts'
import { findSnapshot } from './snapshot.ts'
import { checkPorts } from './start-checks.ts'

/** Returns the flags of the isolated start that follows a reset. */
export function isolationFlags(owner: K3sSettings): string[] {
  // The API server refuses to start if a plugin is both enabled and disabled.
  const enabledPlugins = owner
    .effective('kube-apiserver-arg')
    .map(({ value }) => componentArgument(value))
    .flatMap(({ name, value }) => (name === 'enable-admission-plugins' ? value.split(',') : []))
  const plugins = WEBHOOK_PLUGINS.filter((plugin) => !enabledPlugins.includes(plugin))

  return [
    '--bind-address=127.0.0.1',
    '--disable-agent',
    '--disable-scheduler',
    '--disable-controller-manager',
    ...(plugins.length === 0 ? [] : [`--kube-apiserver-arg=disable-admission-plugins=${plugins.join()}`]),
  ]
}

/** Resets k3s' etcd to one member. `config` must not set `server`, because k3s refuses to reset a joining server. */
export async function resetDatastore(
  spec: KubernetesSpec,
  config: K3sConfig,
  context: StartContext,
  paths: K3sPaths,
  { install, loop, logEvent }: ResetContext,
): Promise<void> {
  const { server } = paths
  checkReservedSettings('k3s', spec)
  checkConfigFiles(spec, context.machine, paths)
  const backup = spec.backup === undefined ? null : await readOpenedBackup(paths.state, spec.backup)

  // Roll back any interrupted restore, which may have left partial data. Its k3s may outlive the daemon that ran it.
  await checkPorts(spec)
  await undoRestore(server, readData(paths).marker, spec)
  const copyName = copyNameBeforeRestore(spec)

  // A backup needs no local data. The marker identifies the partial data that an interrupted restore leaves.
  if (backup !== null && !readData(paths).isPresent) {
    await writeMarker(paths.marker, { genesis: spec.genesis, epoch: spec.epoch - 1 })
  }

  const { hasLog, marker } = readData(paths)
  // The reset starts from the local data, from a local snapshot (`source`), or from a backup.
  const hasSource = hasLog || spec.source !== null || backup !== null
  if (marker === null || !hasSource) throw noData(server, spec)
  if (context.machine.interface === null) throw addressMissing('k3s', spec.self.address)
  if (!isEarlierEpoch(marker, spec, spec.made)) throw foreignData(server, marker, spec)

  const savedSnapshot = spec.source === null ? null : await findSnapshot(spec.source, paths)
  const snapshot = backup?.path ?? savedSnapshot
  loop.throwIfSuperseded(spec)

  const copyPath = await makeSafetyCopy(server, snapshot === null ? `${marker.epoch}-${copyName}` : copyName)
  if (copyPath !== null) logEvent('datastore.kept', { path: copyPath })
  if (snapshot !== null) await recordRestore(paths, spec, backup && (backup.secrets[SERVER_PASSWORD] ?? ''))

  await writeK3sFiles(spec, config, paths, context)
  const binary = await install()
  loop.throwIfSuperseded(spec)
  await rm(join(server, 'db/reset-flag'), { force: true })

  // With a user's --etcd-s3, k3s would look for this local path in its bucket.
  const restoreFlags =
    snapshot === null ? [] : [`--cluster-reset-restore-path=${snapshot}`, '--etcd-s3=false']
  // Pass --alsologtostderr even if the user logs to a file, because muster reads stderr to see if the reset succeeded.
  const flags = ['--cluster-reset', '--alsologtostderr', ...restoreFlags]
  const result = await runProgram(binary, k3sArguments(spec, paths, flags), {
    timeoutMs: DATASTORE_RESET_TIMEOUT_MS,
    env: { ...k3sEnvironment(spec, SEARCH_PATH), ...paths.binaryInfo.environment(paths) },
    isEnvWhole: true,
    signal: loop.stopped,
  })

  const output = result.stderr || result.stdout || result.why
  if (!wasReset(output)) {
    if (snapshot !== null) await restoreSafetyCopy(server, copyName)
    throw resetFailed('k3s', k3sExitReason(output).text)
  }

  // After restoring a snapshot, change etcd's cluster ID so that the former members cannot reconnect. A cluster reset
  // without a snapshot does not need this, because etcd's log then records those members as removed.
  const clusterIdError = snapshot === null ? null : await renewClusterId(paths.etcd, spec)
  if (clusterIdError !== null) await recordUnchangedClusterId(paths.state, spec, clusterIdError)

  // Flush the restored data before writing the marker file, which records the restore as complete.
  await syncTree(server)
  loop.throwIfSuperseded(spec)
  await writeMarker(paths.marker, { genesis: spec.genesis, epoch: spec.epoch })
  logEvent('datastore.reset', { epoch: spec.epoch, ...(snapshot !== null && { snapshot }) })
}

/**
 * Whether k3s' output shows a successful reset. The exit code is unreliable: some releases fail after a successful
 * reset, and newer releases exit with 0 even if they were interrupted or could not save the CA keys.
 */
export const wasReset = (output: string): boolean =>
  output.includes('restart without --cluster-reset flag now')

/** The key under which a backup stores k3s' server token. That token encrypts the CA keys in the datastore. */
export const SERVER_PASSWORD = 'server-password'
