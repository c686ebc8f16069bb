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
import { FIRST_LEVEL, stripFieldsAboveLevel } from '../base/levels.ts'
import { type ClusterSettings, formatAuthorizedKeys, parseAuthorizedKeys } from '../base/settings.ts'
import { SLOW_HEARTBEAT_INTERVALS_MS } from '../kubernetes/etcd-heartbeat.ts'
import { type KubernetesSettings, kubernetesSettingsSchema } from '../kubernetes/settings.ts'

const FAILOVER_VARIABLE = 'MUSTER_FAILOVER_AFTER_MS'
const HEARTBEAT_VARIABLE = 'MUSTER_ETCD_HEARTBEAT'
const HEARTBEAT_PREFIX = 'etcd-heartbeat:'

/** The environment variables in which format level 15 stores settings. Users must not set them. */
export const OLD_SETTINGS_VARIABLES: readonly string[] = [FAILOVER_VARIABLE, HEARTBEAT_VARIABLE]

/** Either the complete cluster settings, or the subset that a command changes. */
interface PartialSettings {
  readonly k3s?: KubernetesSettings | null | undefined
  readonly operators?: readonly NodeId[] | undefined
}

// --- reading -------------------------------------------------------------------------------------------

/** Converts settings from format level 15, which embeds some values in other fields, to the current layout. */
export function fromOldSettings<T extends PartialSettings>(settings: T): T {
  const { k3s, operators } = settings
  const failoverAfterMs = k3s == null ? undefined : readFailoverDelay(k3s)
  const etcdHeartbeatMs = parseHeartbeatInterval(
    operators?.find(isHeartbeatEntry)?.slice(HEARTBEAT_PREFIX.length),
  )

  return {
    ...settings,
    ...(k3s != null && { k3s: fromOldKubernetes(k3s) }),
    ...(operators !== undefined &&
      parseAuthorizedKeys(operators.filter((entry) => !isHeartbeatEntry(entry)))),
    ...(failoverAfterMs !== undefined && { failoverAfterMs }),
    ...(etcdHeartbeatMs !== undefined && { etcdHeartbeatMs }),
  }
}

export function fromOldKubernetes(k3s: KubernetesSettings): KubernetesSettings {
  const etcdHeartbeatMs = parseHeartbeatInterval(k3s.server.env[HEARTBEAT_VARIABLE])
  const withoutOldVariables = withVariable(
    withVariable(k3s, FAILOVER_VARIABLE, undefined),
    HEARTBEAT_VARIABLE,
    undefined,
  )
  return etcdHeartbeatMs === undefined ? withoutOldVariables : { ...withoutOldVariables, etcdHeartbeatMs }
}

/**
 * Converts a settings change from muster 0.2.0 to the current format. That release keeps read-only keys in `operators`,
 * so a change to `operators` also replaces the list of read-only keys (`readers`).
 */
export const fromOldSettingsChange = <T extends PartialSettings>(settingsChange: T): T =>
  fromOldSettings(
    settingsChange.operators === undefined ? settingsChange : { readers: null, ...settingsChange },
  )

function readFailoverDelay({ server }: KubernetesSettings): number | undefined {
  const text = server.env[FAILOVER_VARIABLE] ?? ''
  return /^\d{1,9}$/.test(text) ? Number(text) : undefined
}

const parseHeartbeatInterval = (text: string | undefined): number | undefined =>
  SLOW_HEARTBEAT_INTERVALS_MS.find((intervalMs) => intervalMs === Number(text))

const isHeartbeatEntry = (entry: string): boolean => entry.startsWith(HEARTBEAT_PREFIX)

// --- writing -------------------------------------------------------------------------------------------

/** Converts settings to the given format level, and omits those that the level cannot represent. */
export const settingsAtLevel = (level: number, settings: ClusterSettings): ClusterSettings =>
  stripFieldsAboveLevel(level, 'settings', level > FIRST_LEVEL ? settings : toOldSettings(settings))

/**
 * Converts settings to format level 15, which stores `failoverAfterMs` in a k3s environment variable. The value stays
 * in its own field if there are no k3s settings, or if the variable would exceed their size limit.
 */
export function toOldSettings({ readers, ...settings }: ClusterSettings): ClusterSettings {
  const operators = formatAuthorizedKeys({ ...settings, readers })
  const { failoverAfterMs, ...otherSettings } = settings
  if (settings.k3s === null || failoverAfterMs === undefined) return { ...settings, operators }

  const k3s = withVariable(settings.k3s, FAILOVER_VARIABLE, failoverAfterMs)
  return {
    ...(kubernetesSettingsSchema.safeParse(k3s).success ? { ...otherSettings, k3s } : settings),
    operators,
  }
}

/**
 * Copies the `failover_after` setting from `source`, so that a change to it does not restart k3s. This is needed at
 * format level 15, which stores the setting among the environment variables of k3s.
 */
export const withOldFailoverOf = (k3s: KubernetesSettings, source: KubernetesSettings): KubernetesSettings =>
  readFailoverDelay(k3s) === readFailoverDelay(source)
    ? k3s
    : withVariable(k3s, FAILOVER_VARIABLE, readFailoverDelay(source))

export function withOldHeartbeat(settings: ClusterSettings, intervalMs: number | undefined): ClusterSettings {
  const { k3s, operators, distribution } = settings
  if (k3s !== null) return { ...settings, k3s: withVariable(k3s, HEARTBEAT_VARIABLE, intervalMs) }

  const heartbeatEntries = intervalMs === undefined ? [] : [nodeId(`${HEARTBEAT_PREFIX}${intervalMs}`)]
  if (distribution !== 'etcd' || operators.find(isHeartbeatEntry) === heartbeatEntries[0]) return settings
  return {
    ...settings,
    operators: [...operators.filter((entry) => !isHeartbeatEntry(entry)), ...heartbeatEntries],
  }
}

/**
 * Returns the environment variables for k3s. MUSTER_ETCD_HEARTBEAT has no effect, but muster 0.2.0 set it, and removing
 * it would restart k3s when muster is upgraded.
 */
export const k3sEnvironmentForRole = (
  k3s: KubernetesSettings,
  role: 'server' | 'agent',
): Record<string, string> => withVariable(k3s, HEARTBEAT_VARIABLE, k3s.etcdHeartbeatMs)[role].env

function withVariable(k3s: KubernetesSettings, name: string, value: number | undefined): KubernetesSettings {
  const { [name]: currentValue, ...otherVariables } = k3s.server.env
  if (currentValue === value?.toString()) return k3s

  const env = value === undefined ? otherVariables : { ...otherVariables, [name]: String(value) }
  return { ...k3s, server: { ...k3s.server, env } }
}
