/** Checks the settings, address ranges and ports before k0s starts. */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { reservedFlag, reservedVariable } from '../../../core/kubernetes/reserved-flags.ts'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import { namesIn } from '../data-directory.ts'
import { checkPortFree } from '../free-port.ts'
import { findCidrOverlap } from '../kubernetes/machine/cidr-overlap.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT } from '../kubernetes/paths.ts'
import { noAgentSecret, rangesOverlap, reservedArgument } from '../kubernetes/problems/kubernetes-problems.ts'
import { K0S_CIDRS } from './cidrs.ts'
import { JOIN_PORT, KONNECTIVITY_PORT } from './paths.ts'

export function checkOrder(order: KubernetesOrder, machine: MachineNetwork): void {
  const { role, settings, self, servers, agentSecret } = order
  const { args, env } = settings[role]
  const where = role === 'server' ? 'muster.distribution' : 'muster.distribution.agent'
  const flag = reservedFlag('k0s', args)
  if (flag !== null) throw reservedArgument('k0s', `--${flag.name}`, `${where}.args`)
  const variable = reservedVariable('k0s', env)
  if (variable !== null) throw reservedArgument('k0s', variable.name, `${where}.env`)
  if (role === 'agent' && agentSecret === null) throw noAgentSecret('k0s')
  const overlap = findCidrOverlap(K0S_CIDRS, machine.ranges, [self, ...servers], order.clusterId !== null)
  if (overlap !== null)
    throw rangesOverlap(
      'k0s',
      overlap,
      'change vpn.cidr, or the range of the other network: the ranges of k0s are fixed',
    )
}

/** Checks that k0s' ports are free, unless `run` has PID files of live children. The next k0s stops those children. */
export async function checkPorts({ role, self }: KubernetesOrder, run = '/run/k0s'): Promise<void> {
  if (role === 'agent' || hasChildren(run)) return
  for (const port of [API_PORT, JOIN_PORT, KONNECTIVITY_PORT]) await checkPortFree('0.0.0.0', port)
  for (const port of [ETCD_PEER_PORT, ETCD_CLIENT_PORT]) await checkPortFree(self.address, port)
}

const hasChildren = (run: string): boolean =>
  namesIn(run)
    .filter((name) => name.endsWith('.pid'))
    .some((name) => {
      const pid = /^\d+/.exec(readFileSync(join(run, name), 'utf8'))?.[0]
      return pid !== undefined && existsSync(`/proc/${pid}`)
    })
