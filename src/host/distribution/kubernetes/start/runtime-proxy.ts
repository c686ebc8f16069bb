/**
 * Passes this machine's proxy and CAs to containerd, for image pulls. k3s and k0s hand variables with the prefix
 * CONTAINERD_ to containerd alone. k3s would copy unprefixed proxy variables into Helm jobs, where read-only keys could
 * read the password, and where a difference between servers would make Helm run again.
 */
import { hash } from 'node:crypto'
import type { HostProblem } from '../../../../core/base/problem.ts'
import { k3sEnvironmentForRole } from '../../../../core/old-formats/settings.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { goOutboundVariables } from '../../../base/outbound/proxies.ts'
import { CA_FILE_VARIABLES, type Variables } from '../../../base/outbound/settings.ts'
import { clusterCidrs } from '../../cluster-cidrs.ts'
import type { MachineNetwork } from '../machine/machine-network.ts'
import { nodeNetworks } from './no-proxy.ts'

export function runtimeVariables(
  env: Variables,
  spec: KubernetesSpec,
  machine: MachineNetwork,
): Record<string, string> {
  const variables = applicableVariables(env, spec)
  if (hasProxy(variables)) {
    // A registry can run in the cluster, and CNI plugins, which inherit containerd's environment, call the API server.
    const ranges = Object.values(clusterCidrs({ distribution: spec.kind, k3s: spec.settings })).flat()
    const internalHosts = [
      ...nodeNetworks(spec, machine),
      ...ranges,
      spec.address ?? [],
      '.svc',
      '.cluster.local',
    ]
    variables.NO_PROXY = [variables.NO_PROXY ?? [], ...internalHosts].flat().join()
  }

  return Object.fromEntries(Object.entries(variables).map(([name, value]) => [`CONTAINERD_${name}`, value]))
}

/** Identifies the proxy settings that containerd gets from this machine. Returns undefined if it gets no proxy. */
export function runtimeProxyDigest(env: Variables, spec: KubernetesSpec): string | undefined {
  // The bundle's path never changes, so the digest covers the first CA file that the settings name, as in 0.5.0.
  const firstCaFile = CA_FILE_VARIABLES.map((name) => env[name]).find(Boolean)
  const variables = applicableVariables({ ...env, ORIGIN_CA_BUNDLE: firstCaFile }, spec)
  return hasProxy(variables) ? hash('sha256', JSON.stringify(variables)) : undefined
}

/** muster does not restart the service by itself, because all servers may get a new proxy at the same time. */
export const proxyNotApplied = (service: string): HostProblem => ({
  code: 'config.proxy-pending',
  message: `image pulls do not use this machine’s current proxy settings, because ${service} was started with other settings`,
  hint: `run \`systemctl stop ${service}\` on one machine at a time. muster starts the service again with the new settings, and the pods keep running`,
})

const hasProxy = (variables: Variables): boolean =>
  Object.keys(variables).some((name) => /^https?_proxy$/i.test(name))

/** Returns the machine's settings that `distribution.env` does not override. Exemptions from both places apply. */
function applicableVariables(env: Variables, { settings, role }: KubernetesSpec): Record<string, string> {
  if (settings[role].replaceEnv) return {}

  const configuredVariables: Variables = Object.fromEntries(
    Object.entries(k3sEnvironmentForRole(settings, role)).map(([name, value]) => [
      name.toUpperCase().replace(/^CONTAINERD_/, ''),
      value,
    ]),
  )

  const machineVariables = goOutboundVariables(env)
  if (configuredVariables.NO_PROXY) {
    machineVariables.NO_PROXY = [machineVariables.NO_PROXY ?? [], configuredVariables.NO_PROXY].flat().join()
  }

  const usesMachineProxy = hasProxy(machineVariables) && !hasProxy(configuredVariables)
  return Object.fromEntries(
    Object.entries(machineVariables).filter(([name]) =>
      name.endsWith('_PROXY') ? usesMachineProxy : !(name in configuredVariables),
    ),
  )
}
