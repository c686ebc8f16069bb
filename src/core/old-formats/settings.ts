/**
 * Converts settings to and from format level 15, which stores three settings inside other fields:
 *
 *     failoverAfterMs   the servers' variable MUSTER_FAILOVER_AFTER_MS
 *     etcdHeartbeatMs   the servers' variable MUSTER_ETCD_HEARTBEAT; with plain etcd the operator `etcd-heartbeat:500`
 *     readers           operators with `reader:` in front
 *
 * Only this folder knows these encodings. A level 15 plan must be byte-identical to the plan that 0.2.0 computes.
 */
import { type NodeId, nodeId } from '../base/ids.ts'
import { FIRST_LEVEL, upToLevel } from '../base/levels.ts'
import { type ClusterSettings, readKeys, writtenKeys } from '../base/settings.ts'
import { SLOWER_HEARTBEATS_MS } from '../kubernetes/etcd-heartbeat.ts'
import { type KubernetesSettings, kubernetesSettingsSchema } from '../kubernetes/settings.ts'

const FAILOVER = 'MUSTER_FAILOVER_AFTER_MS'
const HEARTBEAT = 'MUSTER_ETCD_HEARTBEAT'
const HEARTBEAT_WORD = 'etcd-heartbeat:'

/** The environment variables in which format level 15 stores settings. Users must not set them. */
export const OLD_VARIABLES: readonly string[] = [FAILOVER, HEARTBEAT]

/** Either the complete cluster settings, or the subset that a command changes. */
interface SomeSettings {
  readonly k3s?: KubernetesSettings | null | undefined
  readonly operators?: readonly NodeId[] | undefined
}

// --- reading -------------------------------------------------------------------------------------------

/** Converts settings from format level 15, which embeds some values in other fields, to the current layout. */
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

/**
 * Converts a settings change from muster 0.2.0 to the current format. That release keeps read-only keys in `operators`,
 * so a change to `operators` also replaces the list of read-only keys (`readers`).
 */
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

/** Converts settings to the given format level, and omits those that the level cannot represent. */
export const settingsAt = (level: number, settings: ClusterSettings): ClusterSettings =>
  upToLevel(level, 'settings', level > FIRST_LEVEL ? settings : toOldSettings(settings))

/**
 * Converts settings to format level 15, which stores `failoverAfterMs` in a k3s environment variable. The value stays
 * in its own field if there are no k3s settings, or if the variable would exceed their size limit.
 */
export function toOldSettings({ readers, ...settings }: ClusterSettings): ClusterSettings {
  const operators = writtenKeys({ ...settings, readers })
  const { failoverAfterMs, ...others } = settings
  if (settings.k3s === null || failoverAfterMs === undefined) return { ...settings, operators }
  const k3s = withVariable(settings.k3s, FAILOVER, failoverAfterMs)
  return { ...(kubernetesSettingsSchema.safeParse(k3s).success ? { ...others, k3s } : settings), operators }
}

/**
 * Copies the `failover_after` setting from `source`, so that a change to it does not restart k3s. This is needed at
 * format level 15, which stores the setting among the environment variables of k3s.
 */
export const withOldFailoverOf = (k3s: KubernetesSettings, source: KubernetesSettings): KubernetesSettings =>
  failoverIn(k3s) === failoverIn(source) ? k3s : withVariable(k3s, FAILOVER, failoverIn(source))

export function withOldHeartbeat(settings: ClusterSettings, ms: number | undefined): ClusterSettings {
  const { k3s, operators, distribution } = settings
  if (k3s !== null) return { ...settings, k3s: withVariable(k3s, HEARTBEAT, ms) }
  const word = ms === undefined ? [] : [nodeId(`${HEARTBEAT_WORD}${ms}`)]
  if (distribution !== 'etcd' || operators.find(isHeartbeatWord) === word[0]) return settings
  return { ...settings, operators: [...operators.filter((each) => !isHeartbeatWord(each)), ...word] }
}

/**
 * Returns the environment variables for k3s. MUSTER_ETCD_HEARTBEAT has no effect, but muster 0.2.0 set it, and removing
 * it would restart k3s when muster is upgraded.
 */
export const environmentOf = (k3s: KubernetesSettings, role: 'server' | 'agent'): Record<string, string> =>
  withVariable(k3s, HEARTBEAT, k3s.etcdHeartbeatMs)[role].env

function withVariable(k3s: KubernetesSettings, name: string, value: number | undefined): KubernetesSettings {
  const { [name]: before, ...others } = k3s.server.env
  if (before === value?.toString()) return k3s
  const env = value === undefined ? others : { ...others, [name]: String(value) }
  return { ...k3s, server: { ...k3s.server, env } }
}
