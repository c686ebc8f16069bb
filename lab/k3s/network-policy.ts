/**
 * The node's network policies (pkg/agent/netpol). The fake filters nothing, but exits like k3s if no
 * interface has the Node's address, as after a restore onto other machines.
 */
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { scaled } from '../kubernetes/build-info.ts'
import { goErrorText, log } from '../kubernetes/log.ts'
import { failed } from './graceful-exit.ts'
import type { K3sKubelet } from './kubelet.ts'

export async function startNetworkPolicies(kubelet: K3sKubelet): Promise<void> {
  const known = await addressInCluster(kubelet)
  const own = Object.values(networkInterfaces()).flatMap((list) => list ?? [])
  if (own.some(({ address }) => address === known)) return
  const why =
    known === null
      ? 'error getting primary NodeIP: host IP unknown'
      : 'error getting node subnet: failed to find interface with specified node ip'
  throw failed(`failed to start networking: unable to initialize network policy controller: ${why}`)
}

/** Returns the Node's address once the Node is ready. Waits while the API server is unreachable. */
async function addressInCluster(kubelet: K3sKubelet): Promise<string | null> {
  for (;;) {
    await sleep(scaled(2_000))
    try {
      return await kubelet.address()
    } catch (error) {
      log('info', `Network policy controller waiting to get Node: ${goErrorText(error)}`)
    }
  }
}
