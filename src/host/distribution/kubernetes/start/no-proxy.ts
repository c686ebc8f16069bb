/** Adds the cluster's machines to NO_PROXY, so that k3s and k0s do not send traffic between nodes to an HTTP proxy. */
import { isIPv4 } from 'node:net'
import ipaddr from 'ipaddr.js'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import type { MachineNetwork } from '../machine/machine-network.ts'

type Environment = Readonly<Record<string, string>>

/**
 * Returns the subnets of this node and of the servers, which can differ without a mesh. All servers must get the same
 * text, because k3s runs Helm again for every chart when its controllers move to a server with another NO_PROXY.
 */
export function nodeNetworks(
  { servers }: KubernetesSpec,
  { interface: nodeInterface, ranges }: MachineNetwork,
): string[] {
  const [ip, prefixLength] = ranges.find((range) => range.interface === nodeInterface)?.cidr.split('/') ?? []
  if (ip === undefined) return []

  const networks = [ip, ...servers.map(({ address }) => address)].map((address) =>
    isIPv4(address)
      ? `${ipaddr.IPv4.networkAddressFromCIDR(`${address}/${prefixLength}`)}/${prefixLength}`
      : address,
  )
  return [...new Set(networks)].sort()
}

export function withNoProxy(
  environment: Environment,
  spec: KubernetesSpec,
  machine: MachineNetwork,
): Environment {
  const networks = nodeNetworks(spec, machine)
  const isProxied = Object.keys(environment).some((name) => /^https?_proxy$/i.test(name))
  if (!isProxied || networks.length === 0 || spec.settings[spec.role].replaceEnv) return environment

  // Go reads no_proxy only if NO_PROXY is empty, so extend whichever is in effect.
  const name = !environment.NO_PROXY && environment.no_proxy ? 'no_proxy' : 'NO_PROXY'
  const existingEntries = environment[name] ? [environment[name]] : []
  return { ...environment, [name]: [...existingEntries, ...networks].join() }
}
