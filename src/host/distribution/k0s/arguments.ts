/**
 * Builds k0s' command line, its environment, and k0s.yaml for controllers.
 *
 * A controller with neither data nor a join token creates a new cluster. Every start except the bootstrap therefore
 * passes a token, as there must be only one datastore (rule 4 of docs/protocol.md). k0s ignores it once it has joined.
 */
import { stringify } from 'yaml'
import { ELECTION_HEARTBEATS } from '../../../core/kubernetes/etcd-heartbeat.ts'
import { mayKubeletSetLabel } from '../../../core/kubernetes/labels.ts'
import { releasesWithMissingFeature } from '../../../core/kubernetes/releases.ts'
import { parseFlags, RESERVED_NAMES, splitKubeletArguments } from '../../../core/kubernetes/reserved-flags.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { k3sEnvironmentForRole } from '../../../core/old-formats/settings.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { fileHeader } from '../kubernetes/binary/binary-info.ts'
import type { StartContext } from '../kubernetes/distro.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { computeLabelsAndTaints } from '../kubernetes/nodes/labels.ts'
import { ETCD_CLIENT_PORT, serverUrl } from '../kubernetes/paths.ts'
import { WEBHOOK_PLUGINS } from '../kubernetes/restore/isolated-start.ts'
import { K0S } from './binary.ts'
import type { K0sPaths } from './paths.ts'

export const K0S_CONFIG_HEADER = fileHeader(K0S)

/** The flags of k0s, and of its API server, for the isolated start that follows a reset. */
export const ISOLATION_FLAGS: readonly string[] = [
  '--enable-worker=false',
  '--disable-components=kube-scheduler,kube-controller-manager',
]
const ISOLATED_API_FLAGS = {
  'bind-address': '127.0.0.1',
  'disable-admission-plugins': WEBHOOK_PLUGINS.join(),
}

/** Builds the ClusterConfig for k0s.yaml. It is identical on every controller, except for the name and address. */
export function k0sClusterConfig(
  spec: KubernetesSpec,
  { machine, version, isIsolated }: Omit<StartContext, 'target'>,
): object {
  const { self, servers, settings } = spec
  const serverNames = [self, ...servers].flatMap(({ name, address }) => [address, name])
  const lanAddresses = [machine.lanAddress, spec.address ?? null].filter((address) => address !== null)
  const clientUrls = ['127.0.0.1', self.address].map((host) => serverUrl(host, ETCD_CLIENT_PORT)).join(',')

  return {
    apiVersion: 'k0s.k0sproject.io/v1beta1',
    kind: 'ClusterConfig',
    metadata: { name: 'k0s' },
    spec: {
      api: {
        address: self.address,
        sans: [...new Set([...serverNames, ...lanAddresses])],
        ...(isIsolated && { extraArgs: ISOLATED_API_FLAGS }),
      },
      storage: {
        type: 'etcd',
        etcd: {
          peerAddress: self.address,
          // Make etcd listen on the node's address as well as loopback, so that other servers can check its health.
          // Access requires a client certificate, which only servers have.
          extraArgs: {
            name: self.name,
            'listen-client-urls': clientUrls,
            'advertise-client-urls': serverUrl(self.address, ETCD_CLIENT_PORT),
            ...etcdTimingFlags(settings),
          },
        },
      },
      network: {
        nodeLocalLoadBalancing: loadBalancerConfig(settings, version),
        ...(needsFullOverlay(machine, version) ? { kuberouter: kubeRouterConfig(machine) } : {}),
      },
    },
  }
}

/** Returns etcd's heartbeat and election timeout flags as strings, which k0s requires. */
function etcdTimingFlags(settings: KubernetesSettings): Readonly<Record<string, string>> {
  const heartbeatMs = settings.etcdHeartbeatMs ?? null
  if (heartbeatMs === null) return {}
  return {
    'heartbeat-interval': String(heartbeatMs),
    'election-timeout': String(heartbeatMs * ELECTION_HEARTBEATS),
  }
}

/**
 * Configures kube-router for the mesh. WireGuard carries only packets between node addresses, so all pod traffic must
 * be encapsulated (`full`). The automatic MTU ignores the extra IP header, which would fragment full-size packets. The
 * other values repeat k0s' defaults, which k0s drops if this section is present.
 */
const kubeRouterConfig = ({ mtu }: MachineNetwork): object => ({
  ...(mtu === null ? { autoMTU: true } : { autoMTU: false, mtu: mtu - IP_HEADER_BYTES }),
  metricsPort: 8080,
  hairpin: 'Enabled',
  extraArgs: { 'overlay-type': 'full' },
})

const IP_HEADER_BYTES = 20

const needsFullOverlay = ({ isTunnel }: MachineNetwork, version: string | null): boolean =>
  isTunnel && releasesWithMissingFeature('pods-on-mesh', version) === null

/**
 * Configures node-local load balancing, which lets a worker fail over to another controller. Envoy is not available for
 * ARMv7 (k0s: docs/nllb.md), and all workers must use the same type of load balancer.
 */
function loadBalancerConfig({ artefacts }: KubernetesSettings, version: string | null): object {
  const isOnArm = process.arch === 'arm' || artefacts.some(({ arch }) => arch === 'arm')
  if (!isOnArm) return { enabled: true, type: 'EnvoyProxy' }

  const hasTraefik = releasesWithMissingFeature('balancer-on-arm', version) === null
  return hasTraefik ? { enabled: true, type: 'Traefik' } : { enabled: false }
}

export const k0sYaml = (config: object): string =>
  `${K0S_CONFIG_HEADER}\n${stringify(config, { lineWidth: 0 })}`

/** Builds k0s' command line. With `isNewCluster`, the join token is omitted, so that k0s creates a new cluster. */
export function k0sArguments(spec: KubernetesSpec, paths: K0sPaths, isNewCluster: boolean): string[] {
  const { role, self, settings } = spec
  const { k0s: args, kubelet: userKubeletArgs } = splitKubeletArguments(settings[role].args)
  const { labels, taints } = computeLabelsAndTaints(settings.rules, self.name, role)
  const kubeletLabels = Object.entries(labels).filter(([label]) => mayKubeletSetLabel(label))
  const kubeletArgs = [`--hostname-override=${self.name}`, `--node-ip=${self.address}`, ...userKubeletArgs]

  return [
    ...(role === 'server'
      ? ['controller', '--config', paths.config, '--enable-worker', '--no-taints']
      : ['worker']),
    ...['--data-dir', paths.data],
    ...(isNewCluster ? [] : ['--token-file', paths.joinToken]),
    `--kubelet-extra-args=${kubeletArgs.join(' ')}`,
    ...(kubeletLabels.length > 0
      ? [`--labels=${kubeletLabels.map(([label, value]) => `${label}=${value}`).join()}`]
      : []),
    ...(taints.length > 0 ? [`--taints=${taints.join()}`] : []),
    ...args,
  ]
}

export const k0sEnvironment = (
  spec: KubernetesSpec,
  searchPath: string,
): Readonly<Record<string, string>> => ({
  PATH: searchPath,
  // On 32-bit ARM, which etcd does not officially support, k0s exits unless this variable is set.
  ...(process.arch === 'arm' ? { ETCD_UNSUPPORTED_ARCH: 'arm' } : {}),
  ...k3sEnvironmentForRole(spec.settings, spec.role),
})

/** Serialises the settings that require a k0s restart when they change. The list of other servers is excluded. */
export function restartFingerprint(spec: KubernetesSpec, paths: K0sPaths, searchPath: string): string {
  const { version, role, self } = spec
  const variables = Object.entries(k0sEnvironment(spec, searchPath)).sort()
  return JSON.stringify([role, version, self.address, k0sArguments(spec, paths, false), variables])
}

/** Returns the last value of a k0s flag, ignoring the flags that are passed on to the kubelet. */
const lastFlagValue = (args: readonly string[], name: string): string | null =>
  parseFlags(splitKubeletArguments(args).k0s, RESERVED_NAMES.k0s.shortFlags).findLast(
    (flag) => flag.name === name,
  )?.value ?? null

/** Whether this machine runs a kubelet. A server does unless the user passes `--enable-worker=false`. */
export const hasNode = ({
  role,
  settings,
}: { readonly role: string } & Pick<KubernetesSpec, 'settings'>): boolean =>
  role === 'agent' || lastFlagValue(settings.server.args, 'enable-worker') !== 'false'
