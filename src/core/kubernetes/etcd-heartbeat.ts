import type { ClusterSettings, DistributionKind } from '../base/settings.ts'
import type { KubernetesSettings } from './settings.ts'

/**
 * For muster's own etcd. A new single member waits one random election timeout before it leads: 0.3–2.8 s
 * here, 0.5–5.5 s with k3s' 500 ms.
 */
export const ETCD_HEARTBEAT_MS = 250

/** k3s: pkg/etcd/etcd.go; k0s leaves etcd its own. */
const OWN_MS = { k0s: 100, etcd: ETCD_HEARTBEAT_MS, k3s: 500 } as const

/**
 * Few, because a change restarts servers. The last is enough for round trips of 1.5 s, more than any
 * satellite link has.
 */
export const SLOWER_HEARTBEATS_MS: readonly number[] = [250, 500, 1_000]

/** Missed ones until etcd elects another leader. */
export const ELECTION_HEARTBEATS = 10

/** Shortest first. */
export const heartbeatsOf = (kind: DistributionKind): readonly number[] =>
  kind === 'none' ? [] : [OWN_MS[kind], ...SLOWER_HEARTBEATS_MS.filter((ms) => ms > OWN_MS[kind])]

/**
 * Grows as soon as round trips exceed it, and shrinks only below half of the shorter one: a route that
 * changes now and then restarts nobody.
 */
export function heartbeatFor(kind: DistributionKind, longestMs: number, currentMs: number): number {
  const steps = heartbeatsOf(kind)
  const fitting = (ms: number): number => steps.find((step) => step >= ms) ?? steps.at(-1) ?? currentMs
  return Math.max(fitting(longestMs), Math.min(currentMs, fitting(2 * longestMs)))
}

export const heartbeatIn = (settings: ClusterSettings): number | null =>
  (settings.k3s ?? settings).etcdHeartbeatMs ?? heartbeatsOf(settings.distribution)[0] ?? null

/** Also if a person replaced all arguments. */
export const isHeartbeatByPerson = ({ server: { args, env, replaceArgs } }: KubernetesSettings): boolean =>
  replaceArgs ||
  'ETCD_HEARTBEAT_INTERVAL' in env ||
  'ETCD_ELECTION_TIMEOUT' in env ||
  args.some((word) => /(^|=|-)(heartbeat-interval|election-timeout)=/.test(word))

/** Undefined for the default, and if a person has set one. */
export const heartbeatToStore = (
  { distribution, k3s }: ClusterSettings,
  ms: number | null,
): number | undefined =>
  ms === null || ms === heartbeatsOf(distribution)[0] || (k3s !== null && isHeartbeatByPerson(k3s))
    ? undefined
    : ms

/** That of k3s or k0s is among their own settings, because servers change it one by one. */
export function withHeartbeat(
  { etcdHeartbeatMs: _, ...settings }: ClusterSettings,
  ms: number | undefined,
): ClusterSettings {
  const stored = ms === undefined ? {} : { etcdHeartbeatMs: ms }
  if (settings.k3s === null) return { ...settings, ...stored }
  const { etcdHeartbeatMs: __, ...k3s } = settings.k3s
  return { ...settings, k3s: { ...k3s, ...stored } }
}

/** As people wrote them. */
export const withoutHeartbeat = (settings: ClusterSettings): ClusterSettings =>
  withHeartbeat(settings, undefined)
