/**
 * k0s.yaml for controllers, command line and environment.
 *
 * A controller without a token founds a cluster where its disk has none. So every start but the initialising
 * one has a token (rule 4), which a k0s that has joined ignores.
 */
import { stringify } from 'yaml'
import { ELECTION_HEARTBEATS } from '../../../core/kubernetes/etcd-heartbeat.ts'
import { releasesWith } from '../../../core/kubernetes/releases.ts'
import { parseFlags, RESERVED, splitKubeletArguments } from '../../../core/kubernetes/reserved-flags.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { environmentOf } from '../../../core/old-formats/settings.ts'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import type { StartContext } from '../kubernetes/distro.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { isForKubelet, labelsAndTaintsFor } from '../kubernetes/nodes/labels.ts'
import { ETCD_CLIENT_PORT } from '../kubernetes/paths.ts'
import { fileHeader } from '../kubernetes/program/program-info.ts'
import type { K0sPaths } from './paths.ts'
import { K0S } from './program.ts'

export const HEADER = fileHeader(K0S)

/** The same on every controller, except for name and address. */
export function k0sClusterConfig(
  order: KubernetesOrder,
  { machine, version }: Pick<StartContext, 'machine' | 'version'>,
): object {
  const { self, servers, settings } = order
  const names = [self, ...servers].flatMap(({ name, address }) => [address, name])
  const lan = [machine.lanAddress, order.address ?? null].filter((address) => address !== null)
  const clients = ['127.0.0.1', self.address].map((host) => clientUrl(host)).join(',')
  return {
    apiVersion: 'k0s.k0sproject.io/v1beta1',
    kind: 'ClusterConfig',
    metadata: { name: 'k0s' },
    spec: {
      api: { address: self.address, sans: [...new Set([...names, ...lan])] },
      storage: {
        type: 'etcd',
        etcd: {
          peerAddress: self.address,
          // k0s uses the loopback. By the other URL, muster on other servers asks each member for its leader;
          // only servers have certificates for that.
          extraArgs: {
            name: self.name,
            'listen-client-urls': clients,
            'advertise-client-urls': clientUrl(self.address),
            ...etcdPace(settings),
          },
        },
      },
      network: {
        nodeLocalLoadBalancing: balancer(settings, version),
        ...(isRoutedAlone(machine, version) ? { kuberouter: kubeRouter(machine) } : {}),
      },
    },
  }
}

/** k0s wants strings. */
function etcdPace(settings: KubernetesSettings): Readonly<Record<string, string>> {
  const heartbeatMs = settings.etcdHeartbeatMs ?? null
  if (heartbeatMs === null) return {}
  return {
    'heartbeat-interval': String(heartbeatMs),
    'election-timeout': String(heartbeatMs * ELECTION_HEARTBEATS),
  }
}

const clientUrl = (host: string): string =>
  `https://${host.includes(':') ? `[${host}]` : host}:${ETCD_CLIENT_PORT}`

/**
 * WireGuard carries only packets between machine addresses, so kube-router must encapsulate all (`full`), not
 * only those to other subnets. That costs an IP header, which its automatic MTU ignores: each full packet
 * would be fragmented. The other values are k0s' defaults, which it drops once a file has this section.
 */
const kubeRouter = ({ mtu }: MachineNetwork): object => ({
  ...(mtu === null ? { autoMTU: true } : { autoMTU: false, mtu: mtu - IP_HEADER }),
  metricsPort: 8080,
  hairpin: 'Enabled',
  extraArgs: { 'overlay-type': 'full' },
})

const IP_HEADER = 20

const isRoutedAlone = ({ isTunnel }: MachineNetwork, version: string | null): boolean =>
  isTunnel && releasesWith('pods-on-mesh', version) === null

/**
 * Lets a worker continue through another controller. Envoy does not exist for ARMv7 (k0s: docs/nllb.md), and
 * all workers need the same kind.
 */
function balancer({ artefacts }: KubernetesSettings, version: string | null): object {
  const isOnArm = process.arch === 'arm' || artefacts.some(({ arch }) => arch === 'arm')
  if (!isOnArm) return { enabled: true, type: 'EnvoyProxy' }
  const hasTraefik = releasesWith('balancer-on-arm', version) === null
  return hasTraefik ? { enabled: true, type: 'Traefik' } : { enabled: false }
}

export const k0sYaml = (config: object): string => `${HEADER}\n${stringify(config, { lineWidth: 0 })}`

/** @param isNew founds a cluster, and so has no token */
export function k0sArguments(order: KubernetesOrder, paths: K0sPaths, isNew: boolean): string[] {
  const { role, self, settings } = order
  const { own: args, kubelet: more } = splitKubeletArguments(settings[role].args)
  const { labels, taints } = labelsAndTaintsFor(settings.rules, self.name, role)
  const own = Object.entries(labels).filter(([label]) => isForKubelet(label))
  const kubelet = [`--hostname-override=${self.name}`, `--node-ip=${self.address}`, ...more]
  return [
    ...(role === 'server'
      ? ['controller', '--config', paths.config, '--enable-worker', '--no-taints']
      : ['worker']),
    ...['--data-dir', paths.data],
    ...(isNew ? [] : ['--token-file', paths.joinToken]),
    `--kubelet-extra-args=${kubelet.join(' ')}`,
    ...(own.length > 0 ? [`--labels=${own.map(([label, value]) => `${label}=${value}`).join()}`] : []),
    ...(taints.length > 0 ? [`--taints=${taints.join()}`] : []),
    ...args,
  ]
}

export const k0sEnvironment = (order: KubernetesOrder, path: string): Readonly<Record<string, string>> => ({
  PATH: path,
  // k0s exits on ARM without this: the etcd project does not test there.
  ...(process.arch === 'arm' ? { ETCD_UNSUPPORTED_ARCH: 'arm' } : {}),
  ...environmentOf(order.settings, order.role),
})

/** Names of other servers wait for the next start. */
export function restartFingerprint(order: KubernetesOrder, paths: K0sPaths, path: string): string {
  const { version, role, self } = order
  const variables = Object.entries(k0sEnvironment(order, path)).sort()
  return JSON.stringify([role, version, self.address, k0sArguments(order, paths, false), variables])
}

/** Among k0s' own flags, not the kubelet's. */
const lastValue = (args: readonly string[], name: string): string | null =>
  parseFlags(splitKubeletArguments(args).own, RESERVED.k0s.letters).findLast((flag) => flag.name === name)
    ?.value ?? null

export const hasNode = ({ role, settings }: KubernetesOrder): boolean =>
  role === 'agent' || lastValue(settings.server.args, 'enable-worker') !== 'false'
