/**
 * Checks whether a cluster has recovered from all faults. A machine with a wiped disk is a new node. Its old node
 * stays in the plan as unreachable until an operator removes it.
 */
import { commonLeader, geneses, isDistributed, isReady, type LabView } from '../machines/view.ts'

export function isRecovered(view: LabView, hosts: number): boolean {
  const ids = [...view.values()].map(({ self }) => self.id)
  return (
    isReady(view, hosts) &&
    isDistributed(view, hosts) &&
    geneses(view).length === 1 &&
    commonLeader(view) !== null &&
    [...view.values()].every(({ nodes }) =>
      ids.every((id) => nodes.some((node) => node.id === id && node.alive && node.path !== 'none')),
    )
  )
}
