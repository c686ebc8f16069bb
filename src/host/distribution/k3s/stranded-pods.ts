/**
 * Restarts the pods whose addresses are outside of this Node's pod range. A Node that registers again, as after
 * `kubectl delete node`, gets a new range. Its pods keep their addresses and stay Ready, but no traffic reaches them.
 *
 * The pods restart in place, so pods without a controller survive, and no disruption budget or webhook can interfere.
 */
import { isIPv4 } from 'node:net'
import { join } from 'node:path'
import { readTextOrNull } from '../../base/files/read.ts'
import { isInCidr } from '../../net/p2p/addresses/addresses.ts'
import { listDirectoryNames } from '../data-directory.ts'
import { stopContainers } from '../kubernetes/restore/stop-containers.ts'
import { SUBNET_FILE } from './pod-network.ts'

/** The leases of flannel's CNI plugin. Each file is named after a pod's address, and starts with its sandbox ID. */
const CNI_LEASE_DIRECTORY = '/var/lib/cni/networks/cbr0'

export class StrandedPods {
  readonly #root: string
  /** The sandboxes that are already stopped. Their leases can remain for a long time. */
  #stoppedSandboxes: readonly string[] = []

  constructor(root: string) {
    this.#root = root
  }

  /** Returns the number of pods that were stopped. The kubelet starts them again with new addresses. */
  async restart(): Promise<number> {
    const strandedSandboxes = this.#sandboxesOutsideRange()
    const sandboxesToStop = strandedSandboxes.filter((id) => !this.#stoppedSandboxes.includes(id))
    const stoppedPods = sandboxesToStop.length === 0 ? 0 : await stopContainers(sandboxesToStop)
    this.#stoppedSandboxes = strandedSandboxes
    return stoppedPods
  }

  #sandboxesOutsideRange(): string[] {
    const podCidr = readTextOrNull(join(this.#root, SUBNET_FILE))?.match(
      /^FLANNEL_SUBNET=([\d.]+\/\d+)$/m,
    )?.[1]
    if (podCidr === undefined) return []

    const leaseDirectory = join(this.#root, CNI_LEASE_DIRECTORY)
    return listDirectoryNames(leaseDirectory)
      .filter((address) => isIPv4(address) && !isInCidr(address, podCidr))
      .flatMap((address) => readTextOrNull(join(leaseDirectory, address))?.match(/^\w+/)?.[0] ?? [])
  }
}
