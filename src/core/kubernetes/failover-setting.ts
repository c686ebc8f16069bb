/**
 * `failover_after`: how long a machine may be silent until Kubernetes is told (failover/lost-machines.ts).
 *
 * Plans have it among the servers' variables, like etcd's heartbeat. Release 14 could not read a genesis with
 * another key, and would then take the cluster for a lie. It hands the variable to k3s, which ignores it.
 */
import type { KubernetesSettings } from './settings.ts'

const VARIABLE = 'MUSTER_FAILOVER_AFTER_MS'

/** For new clusters. By then a connected machine has missed two heartbeats, or an agent one. */
export const FAILOVER_AFTER_MS = 6_000
/** After some six minutes Kubernetes moves the pods by itself. */
export const FAILOVER_AFTER_MAX_MS = 5 * 60_000

/** 0: never. Null: not set, which also leaves all to Kubernetes. */
export function failoverAfterMs(settings: KubernetesSettings | null): number | null {
  const text = settings?.server.env[VARIABLE] ?? ''
  return /^\d{1,9}$/.test(text) ? Number(text) : null
}

export function withFailover(settings: KubernetesSettings, ms: number | null): KubernetesSettings {
  if (failoverAfterMs(settings) === ms) return settings
  const { [VARIABLE]: _, ...others } = settings.server.env
  const env = ms === null ? others : { ...others, [VARIABLE]: String(ms) }
  return { ...settings, server: { ...settings.server, env } }
}
