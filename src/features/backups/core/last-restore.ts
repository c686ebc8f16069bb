/** Finds the outcome of the most recent datastore restore in the plan's history. */
import type { Plan } from '../../../core/plan/plan.ts'

export interface LastRestore {
  readonly index: number
  /** The node ID of the server that performs the datastore restore. */
  readonly node: string | null
  readonly state: 'running' | 'done' | 'cancelled'
}

export function lastRestore({ history, settings }: Pick<Plan, 'history' | 'settings'>): LastRestore | null {
  const begun = history.findLast(({ cause }) => cause === 'restore')
  if (begun === undefined) return null
  // These history entries end a restore. `muster lock break` (`act-broken`) does too, but on k0s it restarts it.
  const endings = ['restored', 'recovered', ...(settings.distribution === 'k0s' ? [] : ['act-broken'])]
  const end = history.slice(history.indexOf(begun)).find(({ cause }) => endings.includes(cause))
  const { index, node } = begun
  return {
    index,
    node,
    state: end === undefined ? 'running' : end.cause === 'restored' ? 'done' : 'cancelled',
  }
}
