/** Decides whether a version of k3s or k0s may run on a server's datastore (rule 36 of docs/protocol.md). */
import { etcdUpgradeError } from './releases.ts'
import { parseK3sVersion } from './settings.ts'

/** The version of k3s or k0s that last ran on some data. */
export interface DataVersion {
  readonly version: string
  /** Whether the data is a backup or snapshot that is about to replace the server's own data. */
  readonly isBackup: boolean
  /** Whether the data is in an external datastore, for which the bundled etcd does not matter. */
  readonly isExternal?: boolean
}

export interface VersionConflict {
  readonly dataVersion: string
  /** A sentence that begins with the refused version. */
  readonly reason: string
}

/**
 * Returns why `version` could damage the data, or null if it may start.
 * @param data null if the server has no data yet, in which case it will get the data of the other servers
 * @param serverVersions the versions that the other servers run on the same datastore now
 */
export function findVersionConflict(
  version: string,
  data: DataVersion | null,
  serverVersions: readonly string[],
): VersionConflict | null {
  if (data === null) {
    const conflicts = serverVersions.map((serverVersion) => minorConflict(version, serverVersion))
    return conflicts.includes(null) ? null : (conflicts[0] ?? null)
  }
  // A restore creates a new etcd cluster, so the rules for upgrading etcd's members do not apply to it.
  if (data.isBackup) return minorConflict(version, data.version)

  // An upgrade is unfinished while another server runs the older minor version, so this server may still return to it.
  const isStillInUse = serverVersions.some((serverVersion) => minorsAhead(version, serverVersion) === 0)
  if (isStillInUse && minorsAhead(version, data.version) === -1) return null

  const etcdError = data.isExternal === true ? null : etcdUpgradeError(data.version, version)
  return (
    minorConflict(version, data.version) ??
    (etcdError === null ? null : { dataVersion: data.version, reason: etcdError })
  )
}

function minorConflict(version: string, dataVersion: string): VersionConflict | null {
  const minors = minorsAhead(version, dataVersion)
  if (minors === 0 || minors === 1) return null

  const relation = minors < 0 ? 'is an older minor version than' : 'skips a minor version after'
  return { dataVersion, reason: `${version} ${relation} ${dataVersion}, which last ran on the data` }
}

/** Returns by how many minor versions `version` is newer than `other`, or 0 if one of them is not a release. */
export function minorsAhead(version: string, other: string): number {
  const a = parseK3sVersion(version)
  const b = parseK3sVersion(other)
  if (a === null || b === null) return 0
  return a.major === b.major ? a.minor - b.minor : (a.major - b.major) * Number.POSITIVE_INFINITY
}
