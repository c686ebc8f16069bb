/**
 * Level 15 has no fields for three settings, and keeps them in others:
 *
 *     failoverAfterMs   the servers' variable MUSTER_FAILOVER_AFTER_MS
 *     etcdHeartbeatMs   the servers' variable MUSTER_ETCD_HEARTBEAT; with plain etcd the operator `etcd-heartbeat:500`
 *     readers           operators with `reader:` in front
 *
 * Only this folder knows such places. At level 15 a plan must come out byte for byte as 0.2.0 computes it.
 */
import { type NodeId, nodeId } from '../base/ids.ts'
import { FIRST_LEVEL, upToLevel } from '../base/levels.ts'
import { type ClusterSettings, readKeys, writtenKeys } from '../base/settings.ts'
import { SLOWER_HEARTBEATS_MS } from '../kubernetes/etcd-heartbeat.ts'
import { type KubernetesSettings, kubernetesSettingsSchema } from '../kubernetes/settings.ts'

const FAILOVER = 'MUSTER_FAILOVER_AFTER_MS'
const HEARTBEAT = 'MUSTER_ETCD_HEARTBEAT'
const HEARTBEAT_WORD = 'etcd-heartbeat:'

/** People must not set these. */
export const OLD_VARIABLES: readonly string[] = [FAILOVER, HEARTBEAT]

/** All settings, or those that a command changes. */
interface SomeSettings {
  readonly k3s?: KubernetesSettings | null | undefined
  readonly operators?: readonly NodeId[] | undefined
}

// --- reading -------------------------------------------------------------------------------------------

/** Moves each setting into its own field. Settings of a later level stay as they are. */
export function fromOldSettings<T extends SomeSettings>(settings: T): T {
  const { k3s, operators } = settings
  const failoverAfterMs = k3s == null ? undefined : failoverIn(k3s)
  const etcdHeartbeatMs = heartbeatOf(operators?.find(isHeartbeatWord)?.slice(HEARTBEAT_WORD.length))
  return {
    ...settings,
    ...(k3s != null && { k3s: fromOldKubernetes(k3s) }),
    ...(operators !== undefined && readKeys(operators.filter((word) => !isHeartbeatWord(word)))),
    ...(failoverAfterMs !== undefined && { failoverAfterMs }),
    ...(etcdHeartbeatMs !== undefined && { etcdHeartbeatMs }),
  }
}

export function fromOldKubernetes(k3s: KubernetesSettings): KubernetesSettings {
  const etcdHeartbeatMs = heartbeatOf(k3s.server.env[HEARTBEAT])
  const plain = withVariable(withVariable(k3s, FAILOVER, undefined), HEARTBEAT, undefined)
  return etcdHeartbeatMs === undefined ? plain : { ...plain, etcdHeartbeatMs }
}

/** A command of 0.2.0 or of a script names operators and readers in one list, so that list replaces both. */
export const fromOldChange = <T extends SomeSettings>(changed: T): T =>
  fromOldSettings(changed.operators === undefined ? changed : { readers: null, ...changed })

function failoverIn({ server }: KubernetesSettings): number | undefined {
  const text = server.env[FAILOVER] ?? ''
  return /^\d{1,9}$/.test(text) ? Number(text) : undefined
}

const heartbeatOf = (text: string | undefined): number | undefined =>
  SLOWER_HEARTBEATS_MS.find((ms) => ms === Number(text))

const isHeartbeatWord = (word: string): boolean => word.startsWith(HEARTBEAT_WORD)

// --- writing -------------------------------------------------------------------------------------------

/** People's settings for a genesis, a cluster or a client of that level. What has no place there is left out. */
export const settingsAt = (level: number, settings: ClusterSettings): ClusterSettings =>
  upToLevel(level, 'settings', level > FIRST_LEVEL ? settings : toOldSettings(settings))

/** Keeps the settings that have no old place, also `failoverAfterMs` if k3s' settings have no room for it. */
export function toOldSettings({ readers, ...settings }: ClusterSettings): ClusterSettings {
  const operators = writtenKeys({ ...settings, readers })
  const { failoverAfterMs, ...others } = settings
  if (settings.k3s === null || failoverAfterMs === undefined) return { ...settings, operators }
  const k3s = withVariable(settings.k3s, FAILOVER, failoverAfterMs)
  return { ...(kubernetesSettingsSchema.safeParse(k3s).success ? { ...others, k3s } : settings), operators }
}

/** `failover_after` changes without a rollout, so the plan takes it from a command before it compares the rest. */
export const withOldFailoverOf = (k3s: KubernetesSettings, source: KubernetesSettings): KubernetesSettings =>
  failoverIn(k3s) === failoverIn(source) ? k3s : withVariable(k3s, FAILOVER, failoverIn(source))

export function withOldHeartbeat(settings: ClusterSettings, ms: number | undefined): ClusterSettings {
  const { k3s, operators, distribution } = settings
  if (k3s !== null) return { ...settings, k3s: withVariable(k3s, HEARTBEAT, ms) }
  const word = ms === undefined ? [] : [nodeId(`${HEARTBEAT_WORD}${ms}`)]
  if (distribution !== 'etcd' || operators.find(isHeartbeatWord) === word[0]) return settings
  return { ...settings, operators: [...operators.filter((each) => !isHeartbeatWord(each)), ...word] }
}

/** Nothing reads the heartbeat's variable, but 0.2.0 started servers with it, and another environment restarts them. */
export const environmentOf = (k3s: KubernetesSettings, role: 'server' | 'agent'): Record<string, string> =>
  withVariable(k3s, HEARTBEAT, k3s.etcdHeartbeatMs)[role].env

function withVariable(k3s: KubernetesSettings, name: string, value: number | undefined): KubernetesSettings {
  const { [name]: before, ...others } = k3s.server.env
  if (before === value?.toString()) return k3s
  const env = value === undefined ? others : { ...others, [name]: String(value) }
  return { ...k3s, server: { ...k3s.server, env } }
}
