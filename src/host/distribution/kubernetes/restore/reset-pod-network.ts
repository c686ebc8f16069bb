/** Removes the network state that depends on the Nodes' pod ranges. The CNI plugin recreates it when it starts. */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { syncDirectory } from '../../../base/files/durable-file.ts'
import { runProgram } from '../../../base/run-program.ts'

export interface PodNetworkState {
  /** The file from which the CNI plugin reads this Node's pod range. No pod gets an address while it is missing. */
  readonly rangeFile: string
  readonly interfaces: readonly string[]
  /** Selectors for `ip route flush` that match the routes to the pod ranges of other Nodes. */
  readonly routes: readonly (readonly string[])[]
  /** The directory of the iptables programs that k3s or k0s bundles. */
  readonly bundledTools: string
}

const COMMAND_TIMEOUT_MS = 15_000

export async function resetPodNetwork(state: PodNetworkState): Promise<void> {
  const { rangeFile, interfaces, routes, bundledTools } = state
  if (existsSync(rangeFile)) {
    await rm(rangeFile)
    await syncDirectory(dirname(rangeFile))
  }

  // Ignore failed cleanup commands, because each machine has only some of the interfaces, programs and iptables chains.
  const run = (binary: string, ...args: string[]) =>
    runProgram(binary, args, { timeoutMs: COMMAND_TIMEOUT_MS })

  for (const name of interfaces) await run('ip', 'link', 'delete', name)
  for (const selector of routes) await run('ip', 'route', 'flush', ...selector)

  // Flush the hostPort rules of the stopped pods. They would take precedence over the rules of the new pods, and the
  // kubelet can take a minute to remove them.
  for (const name of ['iptables', 'ip6tables']) {
    for (const binary of [name, join(bundledTools, name)]) {
      await run(binary, '-w', '-t', 'nat', '-F', 'CNI-HOSTPORT-DNAT')
    }
  }
}
