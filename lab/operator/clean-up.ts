/** The documented commands that resolve whatever still needs an operator at the end of a run. */
import type { StatusRollout } from '../../src/core/status/status.ts'
import { isDistributed, isReady, type LabView } from '../machines/view.ts'

export interface Fix {
  readonly machine: number
  readonly words: readonly string[]
}

const isOpen = (rollout: StatusRollout | null): rollout is StatusRollout =>
  rollout !== null && rollout.state !== 'done' && rollout.state !== 'aborted'

export const isHealthy = (view: LabView, machines: number): boolean =>
  isReady(view, machines) && isDistributed(view, machines)

export const isIdle = (view: LabView): boolean =>
  [...view.values()].every(({ act, rollout, beside }) => act === null && !isOpen(rollout) && !isOpen(beside))

/** @param isStalled the plan has not changed for a long time, so the current operation may never finish */
export function hintsFor(view: LabView, isStalled: boolean): Fix[] {
  // The machines need not agree on the leader, because a machine that waits for approval reports none.
  const leader = [...view].find(([, { self, cluster }]) => cluster.leader === self.id)
  if (leader === undefined) return []
  const [machine, status] = leader
  const { nodes, rollout, beside, act } = status
  const waiting = nodes.filter(({ role }) => role === 'pending')
  const fixes = [
    ...waiting.map(({ id }) => ['node', 'approve', id]),
    ...(isStalled && waiting.length > 0 ? [['config', 'unset', '--yes', 'max_nodes']] : []),
    ...(isStalled && act !== null ? [['lock', 'break', '--yes', String(act.attempt)]] : []),
    ...[rollout, beside].filter(isOpen).flatMap(({ kind, state, command }) => {
      // Abort OS rollouts, because these machines have no slots. A rolling command does not need to finish either.
      if (kind === 'os') return [['rollout', 'abort', ...(command === undefined ? ['--os'] : [])]]
      if (state === 'paused') return [['rollout', 'resume']]
      const isStuck = state === 'halted' || (isStalled && act === null)
      return isStuck ? [['rollout', 'rollback', '--settings', '--yes', '--accept-downtime']] : []
    }),
  ]
  return fixes.map((words) => ({ machine, words }))
}
