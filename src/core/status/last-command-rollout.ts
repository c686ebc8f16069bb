/** Reconstructs the status of the last finished `muster run --all` from the history, its only remaining record. */
import { sortedBy } from '../base/codec.ts'
import type { NodeId } from '../base/ids.ts'
import { redactedText } from '../base/redact.ts'
import type { Plan } from '../plan/plan.ts'
import type { StatusRollout } from './status.ts'

type MachineStatus = Pick<StatusRollout['nodes'][number], 'state' | 'detail'>

/** Returns the last finished command rollout, or null if there is none or another rollout followed it. */
export function lastCommandRollout({ history, members }: Plan): StatusRollout | null {
  const beginIndex = history.findLastIndex(({ cause }) => cause === 'run-all')
  const beginEntry = history[beginIndex]
  if (beginEntry === undefined) return null

  const laterEntries = history.slice(beginIndex)
  const doneIndex = laterEntries.findIndex(({ cause }) => cause === 'errand-done')
  const endIndex = doneIndex >= 0 ? doneIndex : laterEntries.findIndex(({ cause }) => cause === 'aborted')
  if (
    endIndex < 0 ||
    laterEntries.slice(endIndex + 1).some(({ cause }) => OTHER_ROLLOUT_ENTRIES.has(cause))
  ) {
    return null
  }

  // Collect results up to the start of the next `muster run`, not just to the end of this rollout. After an abort,
  // machines that were still running the command report their results late.
  const nextRunIndex = laterEntries.findIndex(({ cause }, position) => position > endIndex && cause === 'run')
  const entries = laterEntries.slice(0, nextRunIndex < 0 ? undefined : nextRunIndex)

  const machineStatusOf = (id: NodeId): MachineStatus | null => {
    const lastEntry = entries.findLast(
      ({ cause, node }) => node === id && Object.hasOwn(STATE_BY_CAUSE, cause),
    )
    return STATE_BY_CAUSE[lastEntry?.cause ?? ''] ?? (doneIndex >= 0 ? null : NOT_RUN)
  }

  const command = redactedText(beginEntry.by?.why ?? '')
  return {
    // Older clients know no kind for a command, so the status labels it as `os` (see `rolloutKind`).
    kind: 'os',
    number: beginEntry.index,
    reason: null,
    target: command,
    command,
    isBack: false,
    state: doneIndex >= 0 ? 'done' : 'aborted',
    nodes: sortedBy(members, ({ name }) => name).flatMap(({ id, name, role }) => {
      const machine = machineStatusOf(id)
      return machine === null ? [] : [{ name, role, ...machine }]
    }),
  }
}

const NOT_RUN: MachineStatus = { state: 'waiting', detail: 'stays as it is' }

/** Maps the type of a machine's latest history entry to the state shown for that machine in `muster run --all`. */
const STATE_BY_CAUSE: Readonly<Record<string, MachineStatus>> = {
  run: { state: 'changing', detail: 'had begun before the abort' },
  ran: { state: 'done', detail: null },
  'run-failed': { state: 'failed', detail: null },
  'act-broken': { state: 'failed', detail: 'an operator broke its lock' },
  returned: NOT_RUN,
}

/** The history entry types that indicate an OS or settings rollout. */
const OTHER_ROLLOUT_ENTRIES: ReadonlySet<string> = new Set([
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
