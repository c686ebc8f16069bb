/**
 * Builds k3s' config.yaml, command line and environment.
 *
 * User-supplied arguments go on the command line, where k3s rejects unknown flags; it would ignore them in a file.
 * `cluster-init` is never persisted: it is passed only to the one start that bootstraps the cluster (rule 4 of
 * docs/protocol.md).
 */

import { stringify } from 'yaml'
import { ELECTION_HEARTBEATS } from '../../../core/kubernetes/etcd-heartbeat.ts'
import { settingsFetchedByAgents } from '../../../core/kubernetes/fetched-settings.ts'
import { clusterK3sSettings } from '../../../core/kubernetes/k3s-settings.ts'
import { mayKubeletSetLabel } from '../../../core/kubernetes/labels.ts'
import { releasesWithMissingFeature } from '../../../core/kubernetes/releases.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { k3sEnvironmentForRole } from '../../../core/old-formats/settings.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { memoize } from '../../base/memoize.ts'
import { fileHeader } from '../kubernetes/binary/binary-info.ts'
import type { StartContext } from '../kubernetes/distro.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { computeLabelsAndTaints } from '../kubernetes/nodes/labels.ts'
import { serverUrl } from '../kubernetes/paths.ts'
import { K3S } from './binary.ts'
import type { K3sPaths } from './paths.ts'
import { agentPassword, serverPassword } from './tokens.ts'

export interface K3sConfigInput extends StartContext {
  readonly paths: K3sPaths
  /** The URL of an external datastore. It may contain a password. */
  readonly endpoint: string | null
  /** Whether muster's file paths are prefixed with a test directory. k3s must then not write to the host's /etc. */
  readonly isRooted: boolean
}

type ConfigValue = string | boolean | readonly string[]
export type K3sConfig = Readonly<Record<string, ConfigValue>>

export const K3S_CONFIG_HEADER = fileHeader(K3S)

export const configYaml = memoize(
  (configuration: K3sConfig): string => `${K3S_CONFIG_HEADER}\n${stringify(configuration, { lineWidth: 0 })}`,
)

export function k3sConfig(spec: KubernetesSpec, input: K3sConfigInput): K3sConfig {
  const { role, self, settings } = spec
  const { paths, machine, target } = input
  const { replaceArgs } = settings[role]
  const owner = clusterK3sSettings(settings, role)
  const labelsAndTaints = computeLabelsAndTaints(settings.rules, self.name, role)
  const labels = Object.entries(labelsAndTaints.labels).filter(([label]) => mayKubeletSetLabel(label))
  const { outsideAddress } = machine
  const managesFlannel = !replaceArgs && settings.flannel !== 'none' && owner.value('flannel-iface') === null

  return {
    'data-dir': paths.data,
    'node-name': self.name,
    'node-ip': self.address,
    'token-file': role === 'server' ? paths.serverToken : paths.agentToken,
    ...(target === null ? {} : { server: serverUrl(target) }),
    ...(role === 'server' ? serverConfig(spec, input) : {}),
    // The external IP is the address at which k3s exposes the API server, ingress and load balancers to the LAN.
    ...(outsideAddress === null || replaceArgs || bypassesMesh(settings, machine)
      ? {}
      : { 'node-external-ip': [outsideAddress] }),
    // flannel derives the pod MTU from its interface's MTU, minus 50 bytes for the VXLAN header.
    ...(machine.interface !== null && managesFlannel ? { 'flannel-iface': machine.interface } : {}),
    ...(labels.length > 0 ? { 'node-label': labels.map(([label, value]) => `${label}=${value}`) } : {}),
    ...(labelsAndTaints.taints.length > 0 ? { 'node-taint': labelsAndTaints.taints } : {}),
  }
}

export const findExternalIp = (configuration: K3sConfig): string | null =>
  [configuration['node-external-ip'] ?? []].flat().map(String)[0] ?? null

function serverConfig(spec: KubernetesSpec, input: K3sConfigInput): K3sConfig {
  const { self, servers, settings, agentSecret, address = null } = spec
  const { paths, machine, endpoint, isRooted, version } = input
  const serverNames = [self, ...servers].flatMap(({ name, address }) => [address, name])
  const extraAddresses = [machine.lanAddress, settings.kubevip?.eip ?? null, address].filter(
    (name) => name !== null,
  )
  const { replaceArgs } = settings.server

  return {
    'advertise-address': self.address,
    'tls-san': [...new Set([...serverNames, ...extraAddresses, '127.0.0.1'])],
    ...(agentSecret === null ? {} : { 'agent-token-file': paths.agentToken }),
    ...(settings.external && endpoint !== null ? { 'datastore-endpoint': endpoint } : {}),
    ...(isRooted ? { 'write-kubeconfig': paths.kubeconfig } : {}),
    ...(sharesImages(settings, version) ? { 'embedded-registry': true } : {}),
    ...etcdConfig(settings, version),
    ...(replaceArgs || clusterK3sSettings(settings, 'server').value('flannel-backend') !== null
      ? {}
      : {
          'flannel-backend': settings.flannel,
          // A third-party CNI plugin enforces network policies itself.
          ...(settings.flannel === 'none' ? { 'disable-network-policy': true } : {}),
        }),
  }
}

/**
 * Whether setting an external IP would bypass the mesh. With `--flannel-external-ip`, k3s sends pod traffic and kubelet
 * requests to that IP, which is unreachable behind NAT. Without an external IP, k3s uses the mesh address.
 */
const bypassesMesh = (settings: KubernetesSettings, { isTunnel }: MachineNetwork): boolean =>
  isTunnel && clusterK3sSettings(settings, 'server').isOn('flannel-external-ip')

function etcdConfig(settings: KubernetesSettings, version: string | null): K3sConfig {
  const heartbeatMs = settings.etcdHeartbeatMs ?? null
  if (heartbeatMs === null || releasesWithMissingFeature('etcd-arguments', version) !== null) return {}

  const electionMs = heartbeatMs * ELECTION_HEARTBEATS
  return { 'etcd-arg': [`heartbeat-interval=${heartbeatMs}`, `election-timeout=${electionMs}`] }
}

export const sharesImages = ({ registry }: KubernetesSettings, version: string | null): boolean =>
  registry && releasesWithMissingFeature('registry', version) === null

/** Builds k3s' command line. `extra` holds flags for this start only, such as `--cluster-reset`. */
export function k3sArguments(spec: KubernetesSpec, paths: K3sPaths, extra: readonly string[]): string[] {
  const { role, settings } = spec
  // The start that initialises a cluster gets `--cluster-init` appended.
  const hasMoreFlags = extra.length > 0 || spec.action === 'initialise'
  const args = settings[role].args.slice(0, hasMoreFlags ? readArgumentCount(spec) : undefined)
  return [role, '--config', paths.config, ...args, ...extra]
}

/**
 * Counts the owner's arguments that k3s reads as flags. An earlier release may have accepted a word at which k3s stops,
 * or a last flag without its value. Either would hide the flags that muster appends, so muster leaves it out.
 */
function readArgumentCount({ role, settings }: KubernetesSpec): number {
  const { mistakes } = clusterK3sSettings(settings, role)
  const origin = mistakes.find(({ kind }) => kind === 'ends-flags' || kind === 'no-value')?.origin
  return origin?.kind === 'argument' ? origin.index : settings[role].args.length
}

/** Builds k3s' environment. PATH is always set, because k3s exits if kube-proxy cannot find iptables. */
export const k3sEnvironment = (
  spec: KubernetesSpec,
  searchPath: string,
): Readonly<Record<string, string>> => ({
  PATH: searchPath,
  ...k3sEnvironmentForRole(spec.settings, spec.role),
})

/**
 * The keys of k3s' config.yaml that muster updates without restarting k3s, because they only follow address changes.
 */
const KEYS_WITHOUT_RESTART: ReadonlySet<string> = new Set(['server', 'tls-san', 'node-external-ip'])

/** Serialises the settings that require a restart of k3s when they change. */
export function restartFingerprint(
  spec: KubernetesSpec,
  configuration: K3sConfig,
  environment: Readonly<Record<string, string>>,
): string {
  const restartEntries = Object.entries(configuration).filter(([key]) => !KEYS_WITHOUT_RESTART.has(key))
  const { version, settings, role, secret, agentSecret, made: secretEpoch } = spec

  // Include the tokens, so that a changed token restarts k3s. k3s reads its tokens only at startup.
  const tokens = [
    secret && serverPassword(secret, secretEpoch),
    agentSecret && agentPassword(agentSecret, secretEpoch),
  ]
  const variables = Object.entries(environment).sort()

  // Include the registry mirror setting, so that changing it restarts k3s, which reads registries.yaml only at startup.
  // Comparing config.yaml is not enough, because an agent's config.yaml does not contain this setting.
  const mirrors = settings.registry ? ['registry'] : []
  const fetched = role === 'agent' ? [settingsFetchedByAgents(settings)] : []

  const { args } = settings[role]
  return JSON.stringify([role, version, restartEntries, args, variables, tokens, ...mirrors, ...fetched])
}
