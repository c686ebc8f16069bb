/**
 * Applies Kubernetes' version skew policy to a machine's own k3s or k0s binary. This matters only if the settings
 * specify no version, because a settings rollout upgrades the servers first, and by one minor version at a time.
 */
import { etcdError } from './releases.ts'
import { k3sVersion } from './settings.ts'
import { sortedVersions } from './version-change.ts'

/** Returns by how many minor versions a kubelet of this version may be older than an API server. */
export const kubeletLagMax = (version: string): number => ((k3sVersion(version)?.minor ?? 0) < 25 ? 2 : 3)

export interface SkewContext {
  /** `member` is a server in the datastore, or any machine while no datastore exists. */
  readonly place: 'agent' | 'joining-server' | 'member'
  /** The versions that the other servers run. The list is empty if they are unknown. */
  readonly serverVersions: readonly string[]
}

/** What this machine started last. */
export interface LastVersion {
  readonly version: string
  readonly role: 'server' | 'agent'
  /** Whether that version ran in place of the machine's own binary. */
  readonly isSubstitute: boolean
}

export type VersionChoice =
  | { readonly kind: 'own' }
  /** The servers' versions are not known yet. */
  | { readonly kind: 'wait' }
  | { readonly kind: 'substitute'; readonly version: string }
  | { readonly kind: 'refuse'; readonly serverVersion: string }

/** Decides whether a machine may start its own binary, which has the version `own`. */
export function chooseVersion(own: string, last: LastVersion | null, context: SkewContext): VersionChoice {
  const { place, serverVersions } = context
  const [oldest] = sortedVersions(serverVersions)
  const conflict = conflictingServer(own, context)

  if (last?.isSubstitute === true) {
    // A member's datastore was written by the substitute, so its own binary must be a valid upgrade from that.
    const mayLeaveSubstitute =
      place === 'member'
        ? mayFollow(own, last.version)
        : oldest !== undefined && minorsAhead(own, last.version) >= 0
    if (mayLeaveSubstitute && conflict === undefined) return { kind: 'own' }
    const keepsLast = place === 'member' || conflictingServer(last.version, context) === undefined
    return { kind: 'substitute', version: keepsLast ? last.version : (oldest ?? last.version) }
  }

  const role = place === 'agent' ? 'agent' : 'server'
  const hasRun = last?.role === role && minorsAhead(own, last.version) === 0
  if (oldest === undefined) return hasRun || place === 'member' ? { kind: 'own' } : { kind: 'wait' }
  if (conflict === undefined) return { kind: 'own' }

  // Earlier releases started any version. Keep a server on its data, and an agent that is one minor version ahead.
  if (hasRun && (role === 'server' || minorsAhead(own, oldest) === 1)) return { kind: 'own' }
  // A member gets no substitute, so that an OS image that skips a minor version fails its health check.
  if (place === 'member') return { kind: 'refuse', serverVersion: conflict }
  return { kind: 'substitute', version: oldest }
}

/** Returns a server's version that rules out `version` on this machine, if there is one. */
function conflictingServer(version: string, { place, serverVersions }: SkewContext): string | undefined {
  return serverVersions.find((server) => {
    const ahead = minorsAhead(version, server)
    switch (place) {
      case 'agent':
        return ahead > 0 || ahead < -kubeletLagMax(version)
      case 'joining-server':
        return !mayFollow(version, server)
      default:
        return Math.abs(ahead) > 1
    }
  })
}

/**
 * Whether a server with `version` may use a datastore that runs with `current`. An older server might not read it, and
 * the existing kubelets would be newer than its API.
 */
function mayFollow(version: string, current: string): boolean {
  const ahead = minorsAhead(version, current)
  return ahead === 0 || (ahead === 1 && etcdError(current, version) === null)
}

/** Returns by how many minor versions `version` is newer than `other`, or 0 if one of them is not a release. */
export function minorsAhead(version: string, other: string): number {
  const a = k3sVersion(version)
  const b = k3sVersion(other)
  if (a === null || b === null) return 0
  return a.major === b.major ? a.minor - b.minor : (a.major - b.major) * Number.POSITIVE_INFINITY
}
