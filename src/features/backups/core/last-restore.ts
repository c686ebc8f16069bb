/** Finds the outcome of the most recent datastore restore in the plan's history. */
import type { Plan } from '../../../core/plan/plan.ts'

export interface LastRestore {
  readonly index: number
  /** The ID of the server that was asked to restore the backup. */
  readonly node: string | null
  readonly state: 'running' | 'done' | 'cancelled'
}

export function lastRestore({ history, settings }: Pick<Plan, 'history' | 'settings'>): LastRestore | null {
  const begun = history.findLast(({ cause }) => cause === 'restore')
  if (begun === undefined) return null
  // With k0s, `muster lock break` repeats the restore instead of cancelling it.
  const endings = ['restored', 'recovered', ...(settings.distribution === 'k0s' ? [] : ['act-broken'])]
  const end = history.slice(history.indexOf(begun)).find(({ cause }) => endings.includes(cause))
  const { index, node } = begun
  return {
    index,
    node,
    state: end === undefined ? 'running' : end.cause === 'restored' ? 'done' : 'cancelled',
  }
}
