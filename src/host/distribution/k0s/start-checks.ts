/** Checks the settings, address ranges and ports before k0s starts. */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { listDirectoryNames } from '../data-directory.ts'
import { checkPortFree } from '../free-port.ts'
import { findCidrOverlap } from '../kubernetes/machine/cidr-overlap.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT } from '../kubernetes/paths.ts'
import { noAgentSecret, rangesOverlap } from '../kubernetes/problems/kubernetes-problems.ts'
import { checkReservedSettings } from '../kubernetes/start/reserved-settings.ts'
import { JOIN_PORT, KONNECTIVITY_PORT } from './paths.ts'

export function checkK0sSpec(spec: KubernetesSpec, machine: MachineNetwork): void {
  const { role, agentSecret } = spec
  checkReservedSettings('k0s', spec)
  if (role === 'agent' && agentSecret === null) throw noAgentSecret('k0s')

  const overlap = findCidrOverlap(spec, machine)
  if (overlap !== null) {
    throw rangesOverlap(
      'k0s',
      overlap,
      'change vpn.cidr or the address range of the conflicting network, because the pod and service ranges are fixed in a k0s cluster',
    )
  }
}

/**
 * Checks that k0s' ports are free. The check is skipped if child processes of a previous k0s are still running (PID
 * files in `runDirectory`), because they hold the ports and k0s stops them when it starts.
 */
export async function checkPorts({ role, self }: KubernetesSpec, runDirectory = '/run/k0s'): Promise<void> {
  if (role === 'agent' || hasRunningChildren(runDirectory)) return
  for (const port of [API_PORT, JOIN_PORT, KONNECTIVITY_PORT]) await checkPortFree('0.0.0.0', port)
  for (const port of [ETCD_PEER_PORT, ETCD_CLIENT_PORT]) await checkPortFree(self.address, port)
}

const hasRunningChildren = (runDirectory: string): boolean =>
  listDirectoryNames(runDirectory)
    .filter((name) => name.endsWith('.pid'))
    .some((name) => {
      const pid = /^\d+/.exec(readFileSync(join(runDirectory, name), 'utf8'))?.[0]
      return pid !== undefined && existsSync(`/proc/${pid}`)
    })
