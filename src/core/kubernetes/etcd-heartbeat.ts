/** Chooses etcd's heartbeat interval from the latency between the servers. */

import type { ClusterSettings, DistributionKind } from '../base/settings.ts'
import { clusterK3sSettings } from './k3s-settings.ts'
import type { KubernetesSettings } from './settings.ts'

/**
 * The default heartbeat interval when muster runs etcd without Kubernetes. It is shorter than the 500 ms of k3s so that
 * a new etcd elects its first leader sooner: after 0.3–2.8 s instead of 0.5–5.5 s.
 */
export const ETCD_HEARTBEAT_INTERVAL_MS = 250

/** Each distribution's default heartbeat interval. k3s sets it in pkg/etcd/etcd.go, and k0s keeps etcd's default. */
const DEFAULT_HEARTBEAT_INTERVAL_MS = { k0s: 100, etcd: ETCD_HEARTBEAT_INTERVAL_MS, k3s: 500 } as const

/**
 * The etcd heartbeat intervals for slow links, up to satellite links with 1.5 s round trips. The steps are coarse,
 * because each change restarts the servers.
 */
export const SLOW_HEARTBEAT_INTERVALS_MS: readonly number[] = [250, 500, 1_000]

/** etcd elects a new leader after this many missed heartbeats. */
export const ELECTION_HEARTBEATS = 10

/** Returns the heartbeat intervals that a distribution may use, shortest first. */
export const allowedHeartbeatIntervals = (kind: DistributionKind): readonly number[] =>
  kind === 'none'
    ? []
    : [
        DEFAULT_HEARTBEAT_INTERVAL_MS[kind],
        ...SLOW_HEARTBEAT_INTERVALS_MS.filter(
          (intervalMs) => intervalMs > DEFAULT_HEARTBEAT_INTERVAL_MS[kind],
        ),
      ]

/**
 * Chooses the heartbeat interval with hysteresis, so that varying latency does not restart servers. The interval grows
 * as soon as round trips exceed it, and shrinks only when they are at most half of a shorter interval.
 */
export function chooseHeartbeatInterval(
  kind: DistributionKind,
  longestRoundTripMs: number,
  currentIntervalMs: number,
): number {
  const intervals = allowedHeartbeatIntervals(kind)

  const intervalCovering = (roundTripMs: number): number =>
    intervals.find((interval) => interval >= roundTripMs) ?? intervals.at(-1) ?? currentIntervalMs

  return Math.max(
    intervalCovering(longestRoundTripMs),
    Math.min(currentIntervalMs, intervalCovering(2 * longestRoundTripMs)),
  )
}

export const effectiveHeartbeatInterval = (settings: ClusterSettings): number | null =>
  (settings.k3s ?? settings).etcdHeartbeatMs ?? allowedHeartbeatIntervals(settings.distribution)[0] ?? null

/** Whether the user controls etcd's timing, by setting it explicitly or by replacing all server arguments. */
export function isHeartbeatUserDefined(settings: KubernetesSettings): boolean {
  const { env, replaceArgs } = settings.server
  const server = clusterK3sSettings(settings, 'server')
  return (
    replaceArgs ||
    'ETCD_HEARTBEAT_INTERVAL' in env ||
    'ETCD_ELECTION_TIMEOUT' in env ||
    ['heartbeat-interval', 'election-timeout'].some(
      (name) => server.componentValue('etcd-arg', name) !== null,
    )
  )
}

/** Returns the etcd heartbeat interval to store, or undefined if the default or a user's setting applies. */
export const heartbeatToStore = (
  { distribution, k3s }: ClusterSettings,
  intervalMs: number | null,
): number | undefined =>
  intervalMs === null ||
  intervalMs === allowedHeartbeatIntervals(distribution)[0] ||
  (k3s !== null && isHeartbeatUserDefined(k3s))
    ? undefined
    : intervalMs

/** Sets the heartbeat interval. For k3s and k0s it goes into the Kubernetes settings, so that it is rolled out. */
export function withHeartbeat(
  { etcdHeartbeatMs: _, ...settings }: ClusterSettings,
  intervalMs: number | undefined,
): ClusterSettings {
  const heartbeatField = intervalMs === undefined ? {} : { etcdHeartbeatMs: intervalMs }
  if (settings.k3s === null) return { ...settings, ...heartbeatField }

  const { etcdHeartbeatMs: __, ...k3s } = settings.k3s
  return { ...settings, k3s: { ...k3s, ...heartbeatField } }
}

/** Returns the cluster settings without etcd's heartbeat interval, which muster chooses automatically. */
export const withoutHeartbeat = (settings: ClusterSettings): ClusterSettings =>
  withHeartbeat(settings, undefined)
