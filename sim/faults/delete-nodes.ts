/** An operator deletes the Nodes of all servers, in a cluster with an external database. */
import type { FaultType } from './fault.ts'

export interface DeleteNodes {
  readonly kind: 'delete-nodes'
}

export const deleteNodes: FaultType<DeleteNodes> = {
  inject: ({ world }) => {
    for (const id of world.oracles.plans.newest()?.plan.voters ?? []) {
      world.oracles.commands.deletedNodes.add(id)
      world.machineOf(id)?.datastore.deleteNode()
    }
  },
}
