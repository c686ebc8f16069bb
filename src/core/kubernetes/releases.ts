/** Features that older releases of k3s and k0s lack. They form a cluster all the same. */

import type { KubernetesKind } from '../base/settings.ts'
import { type K3sVersion, k3sVersion } from './settings.ts'

/** First patch release for each minor version. Every later minor has it. */
interface Since {
  readonly kind: KubernetesKind
  readonly minors: Readonly<Record<number, number>>
}

const SINCE = {
  /** `PUT /v1-k3s/token`. */
  'token-rotation': { kind: 'k3s', minors: { 25: 15, 26: 10, 27: 7, 28: 3 } },
  /** `--etcd-arg`. */
  'etcd-arguments': { kind: 'k3s', minors: { 21: 7, 22: 4 } },
  /** `--embedded-registry`, with `"*"` among the mirrors. */
  registry: { kind: 'k3s', minors: { 26: 15, 27: 12, 28: 8, 29: 3 } },
  /** `spec.network.nodeLocalLoadBalancing`, and arguments for etcd, which muster always writes. */
  settings: { kind: 'k0s', minors: { 26: 0 } },
  /** Arguments for kube-router. Without them it routes pods as if all machines were on one LAN. */
  'pods-on-mesh': { kind: 'k0s', minors: { 29: 1 } },
  /** Traefik as the workers' load balancer. The other one has no build for ARMv7. */
  'balancer-on-arm': { kind: 'k0s', minors: { 36: 1 } },
  /** containerd 2, whose drop-ins have format 3. Its predecessor would not start with one. */
  'containerd-2': { kind: 'k0s', minors: { 36: 0 } },
} as const satisfies Readonly<Record<string, Since>>
export type Feature = keyof typeof SINCE

/**
 * @param version null, or text that is no version, counts as new
 * @returns the releases that have the feature; null if this one has it
 */
export function releasesWith(feature: Feature, version: string | null): string | null {
  const { kind, minors }: Since = SINCE[feature]
  const [, minorText, patchText] = /^v1\.(\d+)\.(\d+)/.exec(version ?? '') ?? []
  if (minorText === undefined || patchText === undefined || !version?.includes(kind)) return null
  const [minor, patch] = [Number(minorText), Number(patchText)]
  const known = Object.keys(minors).map(Number)
  const first = minors[minor]
  if (first === undefined ? minor > Math.max(...known) : patch >= first) return null
  const names = known.map((of) => `v1.${of}.${minors[of]}`)
  return `${names.join(', ')} and later`
}

interface OwnEtcd {
  /**
   * First release of each minor version with etcd 3.5.26 or later, which stores its members as etcd 3.6 reads
   * them.
   */
  readonly mended: Readonly<Record<number, readonly [patch: number, release: number]>>
  /** First release that may have etcd 3.6. Every later minor has it. */
  readonly newer: readonly [minor: number, patch: number]
  /** A release in between, with the last etcd 3.5. */
  readonly between: string
}

const OWN_ETCD: Readonly<Record<KubernetesKind, OwnEtcd>> = {
  k3s: { mended: { 32: [11, 3], 33: [7, 3] }, newer: [33, 11], between: 'v1.33.10+k3s1' },
  k0s: { mended: { 32: [12, 1], 33: [8, 1] }, newer: [34, 0], between: 'v1.33.13+k0s.1' },
}

const isFrom = (a: number, b: number, [x, y]: readonly [number, number]): boolean =>
  a > x || (a === x && b >= y)

/** `old`: etcd 3.6 must not follow; `mended`: it may; `newer`: etcd 3.6. */
function ownEtcd({ kind, minor, patch, release }: K3sVersion): 'old' | 'mended' | 'newer' {
  const { mended, newer } = OWN_ETCD[kind]
  if (isFrom(minor, patch, newer)) return 'newer'
  const since = mended[minor]
  return since !== undefined && isFrom(patch, release, since) ? 'mended' : 'old'
}

/**
 * etcd 3.6 reads its members from another place than etcd 3.5. Before 3.5.26, removed members could still be
 * there, and voters as learners: the datastore would lose its quorum.
 */
export function etcdError(before: string, wanted: string): string | null {
  const [from, to] = [k3sVersion(before), k3sVersion(wanted)]
  if (from === null || to === null || ownEtcd(from) !== 'old' || ownEtcd(to) !== 'newer') return null
  const { between } = OWN_ETCD[to.kind]
  return `${wanted} has etcd 3.6, which may count servers again that left the datastore under ${before}: upgrade every server to ${between} first`
}
