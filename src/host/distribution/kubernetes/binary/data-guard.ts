/**
 * The last check before a server starts k3s or k0s: the binary must suit the version that last ran on the data, however
 * the binary was chosen or replaced (rule 36 of docs/protocol.md). An agent has no datastore, and needs no such check.
 */
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import {
  type DataVersion,
  findVersionConflict,
  minorsAhead,
} from '../../../../core/kubernetes/data-version.ts'
import type { SkewContext } from '../../../../core/kubernetes/version-skew.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { datastoreError } from '../../datastore-problems.ts'
import { type DataState, sameDatastore } from '../../marker.ts'
import { readOpenedVersion } from '../../opened-backup.ts'
import { readLastStart, readSnapshotVersion, writeLastStart } from '../start/last-start.ts'
import type { PreparedBinary } from './preparation.ts'

/** Whether the next step replaces the server's data with a backup or a snapshot. */
const replacesData = (spec: KubernetesSpec, { marker }: DataState): boolean =>
  spec.action === 'reset' &&
  !sameDatastore(marker, spec) &&
  (spec.backup !== undefined || spec.source !== null)

/** Returns the version that last ran on the data that this server would start on, or null if there is no such data. */
export function readDataVersion(
  spec: KubernetesSpec,
  data: DataState,
  stateDirectory: string,
  { snapshotVersion }: SkewContext,
): DataVersion | null {
  if (!usesDatastore(spec)) return null

  if (replacesData(spec, data)) {
    const version =
      spec.backup === undefined
        ? (readSnapshotVersion(stateDirectory, spec.source) ?? snapshotVersion)
        : readOpenedVersion(stateDirectory, spec.backup)
    if (version != null) return { version, isBackup: true }
  }

  // The data of an earlier epoch is moved aside before a start, unless a reset rebuilds the datastore from it.
  const hasData = spec.action === 'reset' || (data.hasLog && sameDatastore(data.marker, spec))
  const lastStart = readLastStart(stateDirectory)
  if (lastStart?.role !== 'server' || !(hasData || spec.settings.external)) return null

  const { restored, k3s: startedVersion } = lastStart
  const isRestored = restored !== undefined && restored.epoch === data.marker?.epoch
  const version = isRestored ? restored.version : startedVersion
  return { version, isBackup: false, isExternal: spec.settings.external }
}

const usesDatastore = ({ role, action }: KubernetesSpec): boolean => role === 'server' && action !== 'stop'

/** Returns `prepared`, or a problem in its place if the binary could damage the data. */
export function guardData(
  spec: KubernetesSpec,
  prepared: PreparedBinary,
  data: DataVersion | null,
  { serverVersions }: SkewContext,
): PreparedBinary {
  const { installedBinary: binary } = prepared
  if (binary === null || !usesDatastore(spec)) return prepared

  const conflict = findVersionConflict(binary.version, data, serverVersions)
  if (conflict === null) return prepared

  const { problem } = datastoreError(
    `${spec.kind}.wrong-version`,
    `muster does not start ${binary.path}: ${conflict.reason}`,
    data?.isBackup === true ? restoreHint(spec) : binaryHint(spec.kind, conflict.dataVersion),
  )
  return { installedBinary: null, problem, isRefused: true }
}

function restoreHint({ kind, source }: KubernetesSpec): string {
  if (source !== null) return 'cancel the restore with `muster rollout abort --os`'
  // `muster lock break` repeats a restore with k0s, instead of cancelling it.
  return kind === 'k0s'
    ? 'install a k0s that can read the backup on this server, and restart muster'
    : 'cancel the restore with `muster lock break`, or restore another backup'
}

const binaryHint = (kind: KubernetesKind, version: string): string =>
  `return to ${kind} ${version}: put that binary back and restart muster, or boot the OS image that has it. If Kubernetes still runs, \`muster ${kind} upgrade ${version}\` works too. Then upgrade one minor version at a time`

/**
 * Records that `version` is about to rebuild the datastore. A restore may be rolled back, so its version counts only
 * once the data has the new epoch.
 */
export async function recordReset(
  spec: KubernetesSpec,
  data: DataState,
  stateDirectory: string,
  version: string,
): Promise<void> {
  const lastStart = readLastStart(stateDirectory)
  if (lastStart === null) return

  // An earlier restore may have finished without a start, and its version must not be forgotten.
  const { restored, ...started } = lastStart
  const k3s = restored !== undefined && restored.epoch === data.marker?.epoch ? restored.version : started.k3s
  await writeLastStart(
    stateDirectory,
    replacesData(spec, data)
      ? { ...started, k3s, restored: { epoch: spec.epoch, version } }
      : { ...started, k3s: version },
  )
}

/** Corrects the record if a newer minor version runs. Under muster 0.9.0, systemd or OpenRC could start any binary. */
export async function recordRunningVersion(stateDirectory: string, version: string): Promise<void> {
  const lastStart = readLastStart(stateDirectory)
  if (lastStart === null || minorsAhead(version, lastStart.k3s) <= 0) return
  await writeLastStart(stateDirectory, { ...lastStart, k3s: version })
}
