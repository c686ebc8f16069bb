/** Lists the ports on which muster listens, and compares them with each other, with Kubernetes' and with the apps'. */
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import {
  distributionPorts,
  findPortConflicts,
  hasServiceLb,
  ingressPorts,
  type PortUse,
} from '../../core/kubernetes/host-ports.ts'
import { parseAddress, portOf } from '../../host/net/p2p/addresses/addresses.ts'
import type { LocalManifest } from '../cluster/manifests.ts'
import type { ConfigIssue } from '../config-error.ts'
import { appPortConflicts, appPorts } from '../manifest/app-ports.ts'
import type { MergedConfig } from '../merging/merged-config.ts'
import { listenAddressError } from './addresses.ts'
import type { HostSettings } from './host-settings.ts'

type PortSettings = Pick<HostSettings, 'listen' | 'meshPort' | 'dashboard' | 'remote'>

export function musterPorts(
  { listen, meshPort, dashboard, remote }: PortSettings,
  { vpnMode }: ClusterSettings,
): PortUse[] {
  const validAddresses = listen.filter((address) => listenAddressError(address) === null)
  const peerPorts = [...new Set(validAddresses.map((address) => portOf(parseAddress(address)) ?? 0))]
  const hasMesh = vpnMode !== 'none'

  const uses = (key: string, user: string, protocol: string, ports: readonly number[]): PortUse[] =>
    ports.filter((port) => port !== 0).map((port) => ({ port: `${port}/${protocol}`, user, key }))
  return [
    ...uses('listen', 'muster', 'tcp', peerPorts),
    ...uses('listen', 'muster', 'udp', hasMesh ? peerPorts : []),
    ...uses('vpn.port', 'muster’s mesh', 'udp', hasMesh ? [meshPort] : []),
    ...uses('page.port', 'muster’s dashboard', 'tcp', [dashboard.port]),
    ...uses('remote.port', 'muster’s remote access', 'tcp', [remote.port]),
  ]
}

/** Returns an error for each configured port that muster or the distribution needs for something else. */
export function portErrors(
  host: PortSettings,
  cluster: ClusterSettings,
  muster: MergedConfig,
): ConfigIssue[] {
  const ownPorts = musterPorts(host, cluster)
  const configuredPorts = ownPorts.filter(({ key = '' }) => muster.isSet(key))

  return findPortConflicts(configuredPorts, [...distributionPorts(cluster), ...ownPorts]).map(
    ({ wanted: { port, key = '' }, taken }) => ({
      ...muster.locationOf(key),
      message: `${taken.user} needs the port ${port}`,
      hint: 'choose another port',
    }),
  )
}

export const ingressPortWarnings = (host: PortSettings, cluster: ClusterSettings): HostProblem[] =>
  findPortConflicts(musterPorts(host, cluster), ingressPorts(cluster)).map(({ wanted: { port, key } }) => ({
    code: 'listen.ingress',
    message: `muster.${key}: once k3s runs, its ingress takes the port ${port}, so muster becomes unreachable on that port`,
    hint: `set \`args: ["--disable=traefik"]\` under muster.distribution, or change the port in muster.${key}`,
  }))

export function manifestPortWarnings(
  manifests: readonly LocalManifest[],
  host: PortSettings,
  cluster: ClusterSettings,
): HostProblem[] {
  const takenPorts = [...musterPorts(host, cluster), ...distributionPorts(cluster), ...ingressPorts(cluster)]

  return manifests.flatMap(({ name, text }) =>
    appPortConflicts(appPorts(text, hasServiceLb(cluster)), takenPorts).map(({ message, hint }) => ({
      code: 'config.manifest',
      message: `in the manifest ${name}, ${message}`,
      hint,
    })),
  )
}
