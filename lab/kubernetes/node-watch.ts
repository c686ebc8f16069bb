/** Marks unresponsive Nodes as Unknown, like the Kubernetes node controller. Runs on the leading server. */
import { scaled } from './build-info.ts'
import { type Kube, KubeError, NODES, NodeStatus, type Objects } from './objects.ts'

export class NodeWatch {
  readonly #objects: Objects
  /** Each Node's last heartbeat, and the monotonic time in milliseconds at which it was first seen. */
  readonly #heartbeats = new Map<string, { readonly text: string; readonly seenAt: number }>()

  constructor(objects: Objects) {
    this.#objects = objects
  }

  async checkNode(node: Kube): Promise<void> {
    const now = performance.now()
    const ready = NodeStatus.parse(node.status ?? {}).conditions.find(({ type }) => type === 'Ready')
    const text = String(ready?.lastHeartbeatTime)
    const known = this.#heartbeats.get(node.metadata.name)
    if (known?.text !== text) this.#heartbeats.set(node.metadata.name, { text, seenAt: now })
    else if (now - known.seenAt > scaled(50_000) && ready?.status === 'True') {
      const message = 'Kubelet stopped posting node status.'
      const unknown = { ...ready, status: 'Unknown', reason: 'NodeStatusUnknown', message }
      await setCondition(this.#objects, node.metadata.name, unknown)
    }
  }

  forget(name: string): void {
    this.#heartbeats.delete(name)
  }
}

export async function setCondition(
  objects: Objects,
  node: string,
  condition: Readonly<Record<string, unknown>>,
): Promise<void> {
  await objects
    .change(NODES, '', node, (old) => {
      const status = NodeStatus.parse(old.status ?? {})
      const before = status.conditions.find(({ type }) => type === condition.type)
      if (before !== undefined && before.status === condition.status) return old
      const others = status.conditions.filter((each) => each !== before)
      const changed = { ...condition, lastTransitionTime: new Date().toISOString() }
      return { ...old, status: { ...status, conditions: [...others, changed] } }
    })
    .catch(ignoreMissing)
}

export function ignoreMissing(error: unknown): void {
  if (!(error instanceof KubeError && error.reason === 'NotFound')) throw error
}
