/**
 * Maps each cluster setting to its configuration keys under `muster:`. The compiler requires a row for every field of
 * `ClusterSettings`. The rows determine what a command may change, what `--prune` resets, what is printed, and
 * what a machine compares with its local configuration.
 */
import type { K3sArguments, KubernetesSettings } from '../kubernetes/settings.ts'
import type { ClusterSettings } from './settings.ts'
import { formatAuthorizedKeys } from './settings.ts'
import { DEFAULT_FAILOVER_AFTER_MS, DEFAULT_VOLUME_BACKUP_INTERVAL_MS } from './timing.ts'
import { withoutUndefined } from './without-undefined.ts'

type Role = 'server' | 'agent'
/** Settings that muster manages automatically. They have no configuration key. */
type ManagedSetting = 'etcdHeartbeatMs'
/** A top-level setting, as opposed to one that is nested under `k3s`. */
export type PlainSetting = Exclude<keyof ClusterSettings, 'k3s' | ManagedSetting>
/** The dotted path of a field in `ClusterSettings`. */
export type SettingName =
  | PlainSetting
  | `k3s.${Exclude<keyof KubernetesSettings, ManagedSetting>}`
  | `k3s.${Role}.${keyof K3sArguments}`

interface SettingRow {
  /** The configuration keys for this setting. Messages refer to the first key. */
  readonly keys: readonly [string, ...string[]]
  /** The setting cannot be changed after the cluster has formed. */
  readonly isFixed?: true
  /** The setting keeps its value if a file omits it, even with `muster config apply --prune`. */
  readonly isNeverPruned?: true
  /** Marks a setting that is configured on each machine. The plan records only whether it is set, not its value. */
  readonly isPerMachine?: true
  /** Marks a setting whose value is copied unchanged from the parsed configuration file to the cluster settings. */
  readonly isCopiedUnchanged?: true
  /** Converts the stored value to configuration syntax, if the two differ. */
  readonly toConfigValue?: (cluster: ClusterSettings) => unknown
  /** Returns the setting's default for new clusters. Clusters that predate the setting do not get it automatically. */
  readonly newClusterDefault?: (cluster: ClusterSettings) => unknown
}

/** Formats a duration without rounding, in the syntax of the configuration. */
export const exactDurationText = (ms: number): string => (ms % 1_000 === 0 ? `${ms / 1_000}s` : `${ms}ms`)
const durationOrNever = (ms: number): string => (ms === 0 ? 'never' : exactDurationText(ms))

const roleRow = (keyPrefix: string): SettingRow => ({
  keys: [`${keyPrefix}.args`, `${keyPrefix}.env`, `${keyPrefix}.replace_args`, `${keyPrefix}.replace_env`],
})

const PLAIN_SETTING_ROWS: Readonly<Record<PlainSetting, SettingRow>> = {
  servers: { keys: ['servers'] },
  admission: { keys: ['admission'], isNeverPruned: true },
  promote: { keys: ['promote'] },
  replaceAfterMs: {
    keys: ['replace_after'],
    toConfigValue: (cluster) => durationOrNever(cluster.replaceAfterMs),
  },
  operators: { keys: ['operators'], isNeverPruned: true, toConfigValue: formatAuthorizedKeys },
  readers: { keys: ['operators'], isNeverPruned: true, toConfigValue: formatAuthorizedKeys },
  maxNodes: { keys: ['max_nodes'] },
  address: { keys: ['address'] },
  failoverAfterMs: {
    keys: ['failover_after'],
    isCopiedUnchanged: true,
    isNeverPruned: true,
    toConfigValue: ({ failoverAfterMs: ms }) => (ms === undefined ? ms : durationOrNever(ms)),
    newClusterDefault: ({ k3s }) => (k3s === null ? undefined : DEFAULT_FAILOVER_AFTER_MS),
  },
  volumeBackupsMs: {
    keys: ['volume_backups'],
    isCopiedUnchanged: true,
    isNeverPruned: true,
    toConfigValue: ({ volumeBackupsMs: ms }) => (ms === undefined ? ms : durationOrNever(ms)),
    newClusterDefault: ({ k3s }) => (k3s === null ? undefined : DEFAULT_VOLUME_BACKUP_INTERVAL_MS),
  },
  // The VPN mode cannot change in a running cluster, because the machines' addresses depend on it. The same holds for
  // the VPN range. The distribution cannot change either, because its datastore would be unusable.
  vpnMode: { keys: ['vpn.mode'], isFixed: true, isNeverPruned: true },
  vpnCidr: { keys: ['vpn.cidr'], isFixed: true, isNeverPruned: true },
  distribution: { keys: ['distribution.kind'], isFixed: true },
}

export const SETTINGS: Readonly<Record<SettingName, SettingRow>> = {
  ...PLAIN_SETTING_ROWS,
  'k3s.version': { keys: ['distribution.version'], isNeverPruned: true },
  'k3s.artefacts': { keys: ['distribution.download'], isNeverPruned: true },
  'k3s.images': { keys: ['distribution.images'] },
  'k3s.manifests': { keys: ['distribution.manifests'], isNeverPruned: true },
  'k3s.server': roleRow('distribution'),
  'k3s.agent': roleRow('distribution.agent'),
  'k3s.server.args': { keys: ['distribution.args'] },
  'k3s.server.env': { keys: ['distribution.env'] },
  'k3s.server.replaceArgs': { keys: ['distribution.replace_args'] },
  'k3s.server.replaceEnv': { keys: ['distribution.replace_env'] },
  'k3s.agent.args': { keys: ['distribution.agent.args'] },
  'k3s.agent.env': { keys: ['distribution.agent.env'] },
  'k3s.agent.replaceArgs': { keys: ['distribution.agent.replace_args'] },
  'k3s.agent.replaceEnv': { keys: ['distribution.agent.replace_env'] },
  'k3s.flannel': { keys: ['distribution.flannel'] },
  'k3s.registry': { keys: ['distribution.registry'] },
  'k3s.external': { keys: ['distribution.external_db', 'distribution.external_db_file'], isPerMachine: true },
  'k3s.kubevip': { keys: ['distribution.kubevip.eip'] },
  'k3s.rules': { keys: ['distribution.rules'] },
}

export const PLAIN_SETTINGS = Object.keys(PLAIN_SETTING_ROWS) as readonly PlainSetting[]

export const settingsWhere = (predicate: (row: SettingRow) => boolean): SettingName[] =>
  (Object.keys(SETTINGS) as SettingName[]).filter((name) => predicate(SETTINGS[name]))

export const keysWhere = (predicate: (row: SettingRow) => boolean): string[] => [
  ...new Set(settingsWhere(predicate).flatMap((name) => SETTINGS[name].keys)),
]

/** Returns a setting's value in configuration syntax, or undefined if it is not set. */
export const configValueOf = (cluster: ClusterSettings, name: PlainSetting): unknown =>
  SETTINGS[name].toConfigValue?.(cluster) ?? cluster[name]

/** Fills in the new-cluster default for each named setting that is absent. */
export const withDefaults = (cluster: ClusterSettings, names = PLAIN_SETTINGS): ClusterSettings => ({
  ...withoutUndefined(
    Object.fromEntries(names.map((name) => [name, PLAIN_SETTING_ROWS[name].newClusterDefault?.(cluster)])),
  ),
  ...cluster,
})
