/**
 * Cleans up after machines that were removed from the plan. It takes their pods out of their Services, and deletes
 * their Node, related objects and etcd member, so that a reinstalled machine can reuse the name. Every server runs
 * this cleanup.
 */

import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import type { EtcdClient } from '../../etcd/client.ts'
import { OrphanedMembers, type RemovalDelays, type RemovedMember } from '../../etcd/membership.ts'
import { withdrawPods } from '../../failover/mark-failed.ts'
import type { ClusterObservation } from '../../reconciler/observation.ts'
import type { KubernetesApi, KubernetesNode } from '../api.ts'
import { hasStatus, KubernetesApiError } from '../api-error.ts'

export interface RemovedNode {
  readonly event: 'node.deleted' | 'node.pods-not-withdrawn' | RemovedMember['event']
  readonly name: string
}

export interface ClusterClients {
  readonly api: KubernetesApi
  deleteRelatedObjects(name: string): Promise<unknown>
  readonly etcd: { readonly client: EtcdClient; readonly url: string } | null
}

/** The Node finalizers with which k3s removes the etcd member, the node password and the CoreDNS hosts entry. */
const K3S_FINALIZERS = ['wrangler.cattle.io/managed-etcd-controller', 'wrangler.cattle.io/node']

/** How often to try again if one of Kubernetes' controllers changes a pod or an EndpointSlice at the same time. */
const CONFLICTS_MAX = 3

/**
 * Cordons a Node, and takes its pods out of their Services. Returns false if Kubernetes refuses. The Node is deleted in
 * any case, because the refusal may come from an admission webhook that ran on the removed machine.
 */
async function takeOutOfService(api: KubernetesApi, name: string): Promise<boolean> {
  for (let conflicts = 0; conflicts <= CONFLICTS_MAX; conflicts++) {
    try {
      // A webhook may refuse the cordon, which must not keep the pods in their Services.
      await api.patchNode(name, { spec: { unschedulable: true } }).catch(() => undefined)
      await withdrawPods(api, name)
      return true
    } catch (error) {
      if (!(error instanceof KubernetesApiError)) throw error
      if (!hasStatus(error, 404, 409)) return false
    }
  }
  return false
}

export class DepartedNodes {
  readonly #delays: RemovalDelays
  readonly #orphans = new OrphanedMembers()
  /** The names of removed nodes whose related objects, such as the node password, have already been deleted. */
  readonly #cleanedUpNames = new Set<string>()
  /** The Node objects whose deletion is waiting for finalizers, by name. */
  readonly #terminatingNodes = new Map<string, { readonly since: number; readonly attempts: number }>()

  constructor(delays: RemovalDelays) {
    this.#delays = delays
  }

  async cleanUp(
    spec: KubernetesSpec,
    observed: ClusterObservation,
    clients: ClusterClients,
    now: number,
  ): Promise<RemovedNode[]> {
    // Do not delete a removed machine's Node if a current etcd member has reused its name. `spec.servers` cannot be
    // used for this check, because it still includes removed servers.
    const memberNames = new Set([spec.self, ...spec.members].map(({ name }) => name))
    const departedNames = spec.gone.filter((name) => !memberNames.has(name))

    for (const names of [this.#cleanedUpNames, this.#terminatingNodes]) {
      for (const name of names.keys()) if (!departedNames.includes(name)) names.delete(name)
    }

    const events: RemovedNode[] = []
    for (const name of departedNames) {
      const node = observed.nodes.find((node) => node.name === name)
      if (node !== undefined) {
        this.#cleanedUpNames.delete(name)
        if (!this.#terminatingNodes.has(name) && !(await takeOutOfService(clients.api, name))) {
          events.push({ event: 'node.pods-not-withdrawn', name })
        }
        const hasMember = observed.members.some((member) => member.node === name)
        if (await this.#deleteNode(node, hasMember, clients, now)) {
          events.push({ event: 'node.deleted', name })
        }
      } else {
        this.#terminatingNodes.delete(name)
      }

      if (this.#cleanedUpNames.has(name)) continue
      await clients.deleteRelatedObjects(name)
      this.#cleanedUpNames.add(name)
    }

    if (clients.etcd === null) return events
    const plan = { knownMembers: [spec.self, ...spec.members], gone: departedNames, evict: spec.evict }
    return [...events, ...(await this.#orphans.remove(observed, plan, this.#delays, clients.etcd, now))]
  }

  /** Deletes a Node, and on later passes unblocks its finalizers. Returns true only if the first attempt found it. */
  async #deleteNode(
    { name, finalizers, resourceVersion }: KubernetesNode,
    hasMember: boolean,
    { api }: ClusterClients,
    now: number,
  ): Promise<boolean> {
    const existed = await api.deleteNode(name)

    const { since, attempts } = this.#terminatingNodes.get(name) ?? { since: null, attempts: 0 }
    if (since === null) {
      this.#terminatingNodes.set(name, { since: now, attempts })
      return existed
    }

    if (!existed || now - since < this.#delays.removalMs) return false
    this.#terminatingNodes.set(name, { since: now, attempts: attempts + 1 })

    const otherFinalizers = finalizers.filter((finalizer) => !K3S_FINALIZERS.includes(finalizer))
    // Update an annotation to make k3s run the Node's finalizers. k3s runs them only when the Node changes, and a newly
    // elected controller may have missed the deletion.
    if (attempts === 0) {
      await api.patchNode(name, { metadata: { annotations: { 'muster.dev/left': `${now}` } } })
    }
    // If the deleted Node still exists, remove k3s' finalizers, which k3s 1.21.3 can stop running after a leader
    // change. Skipping them is safe. They delete the node's etcd member and password, which are already gone, and its
    // CoreDNS hosts entry, which is harmless.
    else if (!hasMember && otherFinalizers.length < finalizers.length) {
      await api.patchNode(name, { metadata: { finalizers: otherFinalizers, resourceVersion } })
    }
    return false
  }
}
