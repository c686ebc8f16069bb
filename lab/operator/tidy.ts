/** What a person does at the end, by the manual, about whatever still waits for one. */
import type { StatusRollout } from '../../src/core/status/status.ts'
import { type LabView, leaderHost } from '../machines/view.ts'

export interface Cure {
  readonly machine: number
  readonly words: readonly string[]
}

const isOpen = (rollout: StatusRollout | null): rollout is StatusRollout =>
  rollout !== null && rollout.state !== 'done' && rollout.state !== 'aborted'

export const isCalm = (view: LabView): boolean =>
  [...view.values()].every(({ act, rollout, beside }) => act === null && !isOpen(rollout) && !isOpen(beside))

export function curesFor(view: LabView): Cure[] {
  const machine = leaderHost(view)
  const status = view.get(machine ?? 0)
  if (machine === null || status === undefined) return []
  const { nodes, rollout, beside } = status
  const cures = [
    ...nodes.filter(({ role }) => role === 'pending').map(({ id }) => ['node', 'approve', id]),
    ...[rollout, beside].filter(isOpen).flatMap(({ kind, state }) => {
      if (kind === 'os') return [['rollout', 'abort', '--os']]
      if (state === 'paused') return [['rollout', 'resume']]
      return state === 'halted' ? [['rollout', 'rollback', '--settings', '--yes', '--accept-downtime']] : []
    }),
  ]
  return cures.map((words) => ({ machine, words }))
}
