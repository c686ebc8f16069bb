/**
 * Applies Kubernetes' version skew policy to a machine's own k3s or k0s binary. This matters only if the settings
 * specify no version, because a settings rollout upgrades the servers first, and by one minor version at a time.
 */
import { type DataVersion, findVersionConflict, minorsAhead } from './data-version.ts'
import { etcdUpgradeError } from './releases.ts'
import { parseK3sVersion } from './settings.ts'
import { sortedVersions } from './version-change.ts'

/** Returns by how many minor versions a kubelet of this version may be older than an API server. */
export const kubeletLagMax = (version: string): number =>
  (parseK3sVersion(version)?.minor ?? 0) < 25 ? 2 : 3

export interface SkewContext {
  /** `member` is a server in the datastore, or any machine while no datastore exists. */
  readonly membership: 'agent' | 'joining-server' | 'member'
  /** The versions that the other servers run. The list is empty if they are unknown. */
  readonly serverVersions: readonly string[]
  /** Set if a server whose own binary is too old for its data must not run a newer one in its place. */
  readonly forbidsSubstitute?: true
  /** While an OS rollback restores a snapshot, the version from before the upgrade. It counts for snapshots of 0.9.0. */
  readonly snapshotVersion?: string
}

/** What this machine started last. */
export interface LastVersion {
  readonly version: string
  readonly role: 'server' | 'agent'
  /** Whether that version ran in place of the machine's own binary. */
  readonly isSubstitute: boolean
}

export type VersionChoice =
  /** Start the machine's preinstalled binary. */
  | { readonly kind: 'own' }
  /** The servers' versions are not known yet. */
  | { readonly kind: 'wait' }
  /** Run this version in place of the preinstalled binary. */
  | { readonly kind: 'substitute'; readonly version: string }
  | { readonly kind: 'refuse'; readonly serverVersion: string }

/**
 * Decides whether a machine may start its preinstalled binary, which has the version `localVersion`.
 * @param data the version that last ran on a server's data, or null if it has none
 */
export function chooseVersion(
  localVersion: string,
  lastStart: LastVersion | null,
  context: SkewContext,
  data: DataVersion | null = null,
): VersionChoice {
  const { membership, serverVersions } = context
  const [oldestServerVersion] = sortedVersions(serverVersions)
  const conflictingVersion = conflictingServer(localVersion, context)

  if (lastStart?.isSubstitute === true) {
    const memberData = data ?? { version: lastStart.version, isBackup: false }
    const mayLeaveSubstitute =
      membership === 'member'
        ? findVersionConflict(localVersion, memberData, serverVersions) === null
        : oldestServerVersion !== undefined &&
          (membership === 'joining-server' || minorsAhead(localVersion, lastStart.version) >= 0)
    if (mayLeaveSubstitute && conflictingVersion === undefined) return { kind: 'own' }

    const keepsLastVersion =
      membership === 'member' || conflictingServer(lastStart.version, context) === undefined
    return {
      kind: 'substitute',
      version: keepsLastVersion ? lastStart.version : (oldestServerVersion ?? lastStart.version),
    }
  }

  // A server that has returned to an older OS image or binary keeps running the version that last ran on its data.
  const isTooOld =
    data?.isBackup === false &&
    minorsAhead(localVersion, data.version) < 0 &&
    findVersionConflict(localVersion, data, serverVersions) !== null
  if (isTooOld && context.forbidsSubstitute !== true) return { kind: 'substitute', version: data.version }

  const role = membership === 'agent' ? 'agent' : 'server'
  const hasRun = lastStart?.role === role && minorsAhead(localVersion, lastStart.version) === 0
  if (oldestServerVersion === undefined) {
    return hasRun || membership === 'member' ? { kind: 'own' } : { kind: 'wait' }
  }
  if (conflictingVersion === undefined) return { kind: 'own' }

  // Earlier releases started any version. Keep a server on its data, and an agent that is one minor version ahead.
  if (hasRun && (role === 'server' || minorsAhead(localVersion, oldestServerVersion) === 1)) {
    return { kind: 'own' }
  }
  // A member gets no substitute, so that an OS image that skips a minor version fails its health check.
  if (membership === 'member') return { kind: 'refuse', serverVersion: conflictingVersion }
  return { kind: 'substitute', version: oldestServerVersion }
}

/** Returns a server's version that rules out `version` on this machine, if there is one. */
function conflictingServer(version: string, { membership, serverVersions }: SkewContext): string | undefined {
  return serverVersions.find((serverVersion) => {
    const minorDifference = minorsAhead(version, serverVersion)
    switch (membership) {
      case 'agent':
        return minorDifference > 0 || minorDifference < -kubeletLagMax(version)
      case 'joining-server':
        return !mayUseDatastore(version, serverVersion)
      default:
        return Math.abs(minorDifference) > 1
    }
  })
}

/**
 * Whether a server with `version` may use a datastore that runs with `datastoreVersion`. An older server might not read
 * it, and the existing kubelets would be newer than its API.
 */
function mayUseDatastore(version: string, datastoreVersion: string): boolean {
  const minorDifference = minorsAhead(version, datastoreVersion)
  return (
    minorDifference === 0 || (minorDifference === 1 && etcdUpgradeError(datastoreVersion, version) === null)
  )
}
