/** Reconstructs the status of the last finished `muster run --all` from the history, its only remaining record. */
import { sortedBy } from '../base/codec.ts'
import type { NodeId } from '../base/ids.ts'
import { redactedText } from '../base/redact.ts'
import type { Plan } from '../plan/plan.ts'
import type { StatusRollout } from './status.ts'

type Machine = Pick<StatusRollout['nodes'][number], 'state' | 'detail'>

/** Returns the last finished command rollout, or null if there is none or another rollout followed it. */
export function lastCommandRollout({ history, members }: Plan): StatusRollout | null {
  const begin = history.findLastIndex(({ cause }) => cause === 'run-all')
  const order = history[begin]
  if (order === undefined) return null
  const since = history.slice(begin)
  const done = since.findIndex(({ cause }) => cause === 'errand-done')
  const end = done >= 0 ? done : since.findIndex(({ cause }) => cause === 'aborted')
  if (end < 0 || since.slice(end + 1).some(({ cause }) => ROLLOUTS.has(cause))) return null
  // Collect results up to the start of the next `muster run`, not just to the end of this rollout. After an abort,
  // machines that were still running the command report their results late.
  const next = since.findIndex(({ cause }, at) => at > end && cause === 'run')
  const entries = since.slice(0, next < 0 ? undefined : next)

  const machineOf = (id: NodeId): Machine | null => {
    const last = entries.findLast(({ cause, node }) => node === id && Object.hasOwn(STATE_BY_CAUSE, cause))
    return STATE_BY_CAUSE[last?.cause ?? ''] ?? (done >= 0 ? null : NOT_RUN)
  }

  const command = redactedText(order.by?.why ?? '')
  return {
    kind: 'os',
    number: order.index,
    reason: null,
    target: command,
    command,
    isBack: false,
    state: done >= 0 ? 'done' : 'aborted',
    nodes: sortedBy(members, ({ name }) => name).flatMap(({ id, name, role }) => {
      const machine = machineOf(id)
      return machine === null ? [] : [{ name, role, ...machine }]
    }),
  }
}

const NOT_RUN: Machine = { state: 'waiting', detail: 'stays as it is' }

/** Maps the type of a machine's latest history entry to the state shown for that machine in `muster run --all`. */
const STATE_BY_CAUSE: Readonly<Record<string, Machine>> = {
  run: { state: 'changing', detail: 'had begun before the abort' },
  ran: { state: 'done', detail: null },
  'run-failed': { state: 'failed', detail: null },
  'act-broken': { state: 'failed', detail: 'an operator broke its lock' },
  returned: NOT_RUN,
}

/** The history entry types that indicate an OS or settings rollout. */
const ROLLOUTS: ReadonlySet<string> = new Set([
  'upgrade-begun',
  'rollback-begun',
  'fell-back',
  'os-failed',
  'os-halt',
  'paused',
  'resumed',
  'aborted',
  'upgrade',
  'rolled',
])
