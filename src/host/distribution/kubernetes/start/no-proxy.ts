/** Adds the cluster's machines to NO_PROXY, so that k3s and k0s do not send traffic between nodes to an HTTP proxy. */
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { isInCidr } from '../../../net/p2p/addresses/addresses.ts'
import type { MachineNetwork } from '../machine/machine-network.ts'

type Environment = Readonly<Record<string, string>>

/** Extends NO_PROXY with the node's subnet, and with servers outside that subnet, which can exist without a mesh. */
export function withNoProxy(
  environment: Environment,
  { role, settings, servers }: KubernetesOrder,
  { interface: own, ranges }: MachineNetwork,
): Environment {
  const network = ranges.find((range) => range.interface === own)?.cidr
  const isProxied = Object.keys(environment).some((name) => /^https?_proxy$/i.test(name))
  if (!isProxied || network === undefined || settings[role].replaceEnv) return environment
  // Go reads no_proxy only if NO_PROXY is empty, so extend whichever is in effect.
  const name = !environment.NO_PROXY && environment.no_proxy ? 'no_proxy' : 'NO_PROXY'
  const others = servers.map(({ address }) => address).filter((address) => !isInCidr(address, network))
  const existing = environment[name] ? [environment[name]] : []
  return { ...environment, [name]: [...existing, network, ...others].join() }
}
