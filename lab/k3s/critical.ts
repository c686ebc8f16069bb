/**
 * Settings that must be equal on all servers. A joining server compares its values with those of the server that it
 * joins, and reports any differences. Older k3s releases lack some of these settings.
 */
import { isSince } from '../kubernetes/build-info.ts'
import { Fatal, log } from '../kubernetes/log.ts'
import type { K3sFlags } from './command-line.ts'

/** The settings, keyed by their names in k3s. */
export type Critical = Readonly<Record<string, string>>

/** The flag names that the k3s error message uses. */
const FLAGS: Readonly<Record<string, string>> = {
  ClusterDNS: 'cluster-dns',
  ClusterDomain: 'cluster-domain',
  ClusterIPRange: 'cluster-cidr',
  DisableCCM: 'disable-cloud-controller',
  DisableHelmController: 'disable-helm-controller',
  DisableNPC: 'disable-network-policy',
  DisableServiceLB: 'disable-service-lb',
  EgressSelectorMode: 'egress-selector-mode',
  EmbeddedRegistry: 'embedded-registry',
  EncryptProvider: 'secrets-encryption-provider',
  EncryptSecrets: 'secrets-encryption',
  FlannelBackend: 'flannel-backend',
  FlannelExternalIP: 'flannel-external-ip',
  FlannelIPv6Masq: 'flannel-ipv6-masq',
  ServiceIPRange: 'service-cidr',
  SupervisorMetrics: 'supervisor-metrics',
}

export function criticalOf(flags: K3sFlags): Critical {
  const is = (name: string): string => (flags.is(name) ? 'true' : '')
  const critical = {
    ClusterDNS: flags.list('cluster-dns').join(),
    ClusterDomain: flags.text('cluster-domain') || 'cluster.local',
    ClusterIPRange: flags.list('cluster-cidr').join() || '10.42.0.0/16',
    DisableCCM: is('disable-cloud-controller'),
    DisableHelmController: is('disable-helm-controller'),
    DisableNPC: is('disable-network-policy'),
    DisableServiceLB: flags.list('disable').includes('servicelb') ? 'true' : '',
    EgressSelectorMode: flags.text('egress-selector-mode') || 'agent',
    EmbeddedRegistry: is('embedded-registry'),
    EncryptProvider: isSince({ 30: 12, 31: 8, 32: 4 })
      ? flags.text('secrets-encryption-provider') || 'aescbc'
      : '',
    EncryptSecrets: is('secrets-encryption'),
    FlannelBackend: flags.text('flannel-backend') || 'vxlan',
    FlannelExternalIP: is('flannel-external-ip'),
    FlannelIPv6Masq: is('flannel-ipv6-masq'),
    ServiceIPRange: flags.list('service-cidr').join() || '10.43.0.0/16',
    SupervisorMetrics: is('supervisor-metrics'),
  }
  if (!['none', 'vxlan', 'host-gw', 'wireguard-native'].includes(critical.FlannelBackend))
    throw new Fatal(`Cannot configure unknown flannel backend '${critical.FlannelBackend}'`)
  return critical
}

/** @throws if the servers differ */
export function compareCritical(own: Critical, theirs: Readonly<Record<string, unknown>>): void {
  const different = Object.entries(own).filter(([name, value]) => {
    const other = theirs[name] ?? ''
    return other !== value && !(name === 'EgressSelectorMode' && other === '')
  })
  if (different.length === 0) return
  for (const [name] of different) log('warning', `critical configuration mismatched: ${FLAGS[name] ?? name}`)
  throw new Error(
    'failed to validate server configuration: critical configuration value mismatch between servers',
  )
}
