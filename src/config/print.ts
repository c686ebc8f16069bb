/** Renders the effective configuration and the cluster's settings as YAML, with secrets redacted. */

import { stringify } from 'yaml'
import { severityOf } from '../core/base/problem.ts'
import { exactDurationText } from '../core/base/setting-keys.ts'
import type { ClusterSettings } from '../core/base/settings.ts'
import { formatHostPort } from '../host/base/host-port.ts'
import {
  clusterKeys,
  downloadKeys,
  kubernetesSettingsKeys,
  membershipKeys,
  vpnKeys,
  withoutNullValues,
} from './cluster/cluster-keys.ts'
import type { NodeConfig } from './node-config.ts'
import { containsSecrets, withoutPasswords, withoutSecrets } from './reading/secrecy.ts'

export function printableConfig(config: NodeConfig): string {
  const { settings, discovery, token } = config
  const { cluster } = settings
  const pin = token.pin === null ? '' : `, pinned to cluster ${token.pin}`
  const headerLines = [
    `settings in effect, from ${config.sources.join(', ') || 'no file'}`,
    `network ${settings.network}${pin}`,
    ...config.warnings.map((warning) => `${severityOf(warning)}: ${warning.message}`),
  ]

  const muster = {
    token: String(token.secret),
    expect: settings.expect,
    ...membershipKeys(cluster),
    vpn: {
      ...vpnKeys(cluster),
      interface: config.interfaceName,
      port: config.meshPort,
      names: config.writesHostNames,
    },
    distribution: {
      kind: cluster.distribution,
      ...(config.etcd.length === 0 ? {} : { download: downloadKeys(config.etcd) }),
      ...(cluster.k3s === null
        ? {}
        : {
            ...kubernetesSettingsKeys(cluster.distribution, cluster.k3s, withoutSecrets),
            ...localK3sKeys(config),
          }),
    },
    os: osKeys(config),
    origin: withoutNullValues({ ca_file: config.origin.caFile }),
    content: withoutNullValues({
      rate: config.contentRate === null ? null : `${config.contentRate / 1_000}kB/s`,
    }),
    backups: backupKeys(config),
    page: { port: config.dashboard.port, listen: [...config.dashboard.listen] },
    remote: {
      port: config.remote.port,
      listen: [...config.remote.listen],
      ...(config.remote.rendezvous.length > 0 && {
        rendezvous: config.remote.rendezvous.map(formatHostPort),
      }),
    },
    ...(config.events === null
      ? {}
      : {
          events: withoutNullValues({
            webhook: String(config.events.url),
            key_file: config.events.key?.current?.toString() ?? null,
            format: config.events.format,
          }),
        }),
    discovery: {
      mdns: discovery.mdns,
      dht: discovery.dht,
      peers: [...discovery.peers],
      rendezvous: [...discovery.rendezvous],
      rendezvous_protocol: discovery.rendezvousProtocol,
    },
    ...(settings.founders === null ? {} : { founders: [...settings.founders] }),
    ...(settings.serverPreference === 'never'
      ? { role: 'agent' }
      : { role: 'auto', server_preference: settings.serverPreference }),
    allow_ephemeral: settings.allowEphemeral,
    settle: exactDurationText(settings.settleMs),
    listen: [...config.listen],
    state: config.stateDirectory,
    socket: config.socketPath,
  }

  const comments = headerLines.map((line) => `# ${line.replaceAll('\n', ' ')}\n`).join('')
  return comments + withoutPasswords(stringify({ muster }, { lineWidth: 0 }))
}

/** Renders the cluster's settings as a reusable file. If any argument or variable has a secret, all are omitted. */
export function printablePlan(cluster: ClusterSettings): string {
  const { k3s } = cluster
  const hasNoSecrets = k3s === null || [k3s.server, k3s.agent].every((role) => !containsSecrets(role))
  const comments = [
    '#cloud-config',
    '# The cluster’s settings, for a file that is read after the others.',
    ...(hasNoSecrets ? [] : ['# Arguments and environment are left out, because they contain secrets.']),
  ]

  const { distribution, ...otherKeys } = clusterKeys(cluster, withoutSecrets)
  const printableEntries = Object.entries(distribution ?? {}).filter(
    ([key]) => hasNoSecrets || !['args', 'env', 'agent'].includes(key),
  )
  const muster = { ...otherKeys, distribution: Object.fromEntries(printableEntries) }
  return `${comments.join('\n')}\n${stringify({ muster }, { lineWidth: 0 })}`
}

const osKeys = ({ os }: NodeConfig): object => ({
  ...withoutNullValues({ exec: os.exec, talos_node: os.talosNode }),
  slots: os.slots,
  keys: [...os.keys],
  health: [...os.health.commands],
  health_timeout: exactDurationText(os.health.timeoutMs),
  drain_timeout: exactDurationText(os.drainTimeoutMs),
  accept_downtime: os.acceptDowntime,
  only_muster_reboots: os.onlyMusterReboots,
  kubernetes: os.kubernetes,
  registries: [...os.registries].map(([host, { mirror, username, passwords, caFile, isPlainHttp }]) =>
    withoutNullValues({
      host,
      mirror,
      plain_http: isPlainHttp ?? null,
      username,
      password_file: passwords?.current?.values().next().value?.toString() ?? null,
      ca_file: caFile,
    }),
  ),
})

const backupKeys = ({
  backups: { schedule, usesDefault, isDrill, keep, folder, s3 },
}: NodeConfig): object => ({
  ...withoutNullValues({
    every: usesDefault ? null : minutesText(schedule?.everyMs ?? 0),
    at: schedule === null ? null : new Date(schedule.atMs).toISOString().slice(11, 16),
    folder,
    drill: isDrill || null,
    s3: s3?.address ?? null,
    s3_region: s3?.region ?? null,
    s3_credentials_file: s3?.credentialsFile ?? null,
  }),
  keep,
})

export const settingsAsFiles = (
  config: NodeConfig,
  cluster: ClusterSettings | null,
): Readonly<Record<string, string>> => ({
  'config.yaml': printableConfig(config),
  ...(cluster === null ? {} : { 'plan.yaml': printablePlan(cluster) }),
})

function localK3sKeys({ k3s: { bin, binDirectory, dataDirectory, hooks, externalDb } }: NodeConfig): object {
  return {
    ...withoutNullValues({ bin, bin_dir: binDirectory, data_dir: dataDirectory }),
    ...(externalDb?.current == null ? {} : { external_db: String(externalDb.current) }),
    hooks: { before: [...hooks.before], after: [...hooks.after] },
  }
}

/**
 * Formats a duration in minutes if possible, because the configuration parser limits the number of digits and would
 * reject a month written in seconds.
 */
const minutesText = (ms: number): string => (ms % 60_000 === 0 ? `${ms / 60_000}m` : exactDurationText(ms))
