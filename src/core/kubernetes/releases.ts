/** Lists the features that older releases of k3s and k0s lack. Those releases can still form a cluster. */

import type { KubernetesKind } from '../base/settings.ts'
import { type K3sVersion, parseK3sVersion } from './settings.ts'

/** The first patch release of each minor version that has a feature. All later minor versions have it too. */
interface FirstReleases {
  readonly kind: KubernetesKind
  readonly minors: Readonly<Record<number, number>>
}

const FIRST_RELEASES_BY_FEATURE = {
  /** The k3s releases that can rotate their token through `PUT /v1-k3s/token`. */
  'token-rotation': { kind: 'k3s', minors: { 25: 15, 26: 10, 27: 7, 28: 3 } },
  /** The k3s releases that have the `--etcd-arg` flag. */
  'etcd-arguments': { kind: 'k3s', minors: { 21: 7, 22: 4 } },
  /** The k3s releases whose `--embedded-registry` flag can mirror every registry (`"*"`). */
  registry: { kind: 'k3s', minors: { 26: 15, 27: 12, 28: 8, 29: 3 } },
  /** The k3s releases whose embedded registry refuses anonymous clients. Backports to 1.35 and older are not listed. */
  'registry-authentication': { kind: 'k3s', minors: { 36: 5, 37: 1 } },
  /** The k3s releases whose HelmCharts have the failure policy `retry`. Backports to 1.35 and older are not listed. */
  'helm-retry': { kind: 'k3s', minors: { 36: 5 } },
  /** The oldest k0s release that muster supports. Older ones lack `nodeLocalLoadBalancing` or etcd arguments. */
  settings: { kind: 'k0s', minors: { 26: 0 } },
  /** The k0s releases that let muster configure kube-router to send pod traffic over the mesh instead of the LAN. */
  'pods-on-mesh': { kind: 'k0s', minors: { 29: 1 } },
  /** The k0s releases that can use Traefik as the workers' load balancer. The default, Envoy, has no ARMv7 build. */
  'balancer-on-arm': { kind: 'k0s', minors: { 36: 1 } },
  /**
   * The k0s releases that bundle containerd 2. Its drop-in files use configuration version 3, with which containerd 1
   * fails to start.
   */
  'containerd-2': { kind: 'k0s', minors: { 36: 0 } },
} as const satisfies Readonly<Record<string, FirstReleases>>
export type ReleaseFeature = keyof typeof FIRST_RELEASES_BY_FEATURE

/**
 * If `version` lacks the feature, lists the releases that have it. Returns null otherwise, or for an unknown version.
 */
export function releasesWithMissingFeature(feature: ReleaseFeature, version: string | null): string | null {
  const { kind, minors }: FirstReleases = FIRST_RELEASES_BY_FEATURE[feature]
  const [, minorText, patchText] = /^v1\.(\d+)\.(\d+)/.exec(version ?? '') ?? []
  if (minorText === undefined || patchText === undefined || !version?.includes(kind)) return null

  const minor = Number(minorText)
  const patch = Number(patchText)
  const listedMinors = Object.keys(minors).map(Number)
  const firstPatch = minors[minor]
  const hasFeature = firstPatch === undefined ? minor > Math.max(...listedMinors) : patch >= firstPatch
  if (hasFeature) return null

  const releaseNames = listedMinors.map((listedMinor) => `v1.${listedMinor}.${minors[listedMinor]}`)
  return `${releaseNames.join(', ')} and later`
}

interface BundledEtcd {
  /** For each minor version, the first k3s or k0s release whose etcd (3.5.26 or later) can be upgraded to etcd 3.6. */
  readonly firstUpgradable: Readonly<Record<number, readonly [patch: number, release: number]>>
  /** The first k3s or k0s release that may bundle etcd 3.6. All later minor versions bundle it. */
  readonly firstWithEtcd36: readonly [minor: number, patch: number]
  /** The k3s or k0s release to recommend as an intermediate step when upgrading from an old etcd 3.5 to etcd 3.6. */
  readonly intermediateRelease: string
}

const BUNDLED_ETCD: Readonly<Record<KubernetesKind, BundledEtcd>> = {
  k3s: {
    firstUpgradable: { 32: [11, 3], 33: [7, 3] },
    firstWithEtcd36: [33, 11],
    intermediateRelease: 'v1.33.10+k3s1',
  },
  k0s: {
    firstUpgradable: { 32: [12, 1], 33: [8, 1] },
    firstWithEtcd36: [34, 0],
    intermediateRelease: 'v1.33.13+k0s.1',
  },
}

/** Compares two consecutive parts of a version, such as minor and patch, with a minimum. */
const isAtLeast = (high: number, low: number, [minHigh, minLow]: readonly [number, number]): boolean =>
  high > minHigh || (high === minHigh && low >= minLow)

/** Classifies the bundled etcd: `old` is before 3.5.26, `fixed` is 3.5.26 or a later 3.5, and `newer` is 3.6. */
function classifyBundledEtcd({ kind, minor, patch, release }: K3sVersion): 'old' | 'fixed' | 'newer' {
  const { firstUpgradable, firstWithEtcd36 } = BUNDLED_ETCD[kind]
  if (isAtLeast(minor, patch, firstWithEtcd36)) return 'newer'

  const firstFixed = firstUpgradable[minor]
  return firstFixed !== undefined && isAtLeast(patch, release, firstFixed) ? 'fixed' : 'old'
}

/** Rejects an upgrade of k3s or k0s that would skip a required release of the bundled etcd. */
export function etcdUpgradeError(currentVersion: string, desiredVersion: string): string | null {
  const from = parseK3sVersion(currentVersion)
  const to = parseK3sVersion(desiredVersion)
  if (from === null || to === null) return null

  // etcd 3.6 reads its members from a different store. Before 3.5.26, that store may still list removed members, or
  // voters as learners, so the datastore could lose its quorum.
  if (classifyBundledEtcd(from) === 'old' && classifyBundledEtcd(to) === 'newer') {
    return `${desiredVersion} has etcd 3.6, which may bring back datastore members that were removed under ${currentVersion}: upgrade every server to ${BUNDLED_ETCD[to.kind].intermediateRelease} first`
  }

  // Every release of k0s 1.36 has etcd 3.6.12 or later.
  if (to.kind === 'k3s' && to.minor >= 37 && !isAtLeast(from.minor, from.patch, [36, 2])) {
    return `${desiredVersion} has etcd 3.7, which requires etcd 3.6.11 or later on all servers: upgrade every server to v1.36.2+k3s1 or a later v1.36 first`
  }
  return null
}
