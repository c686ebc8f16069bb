/** Finds the outcome of the most recent datastore restore in the plan's history. */
import type { Plan } from '../../../core/plan/plan.ts'

export interface LastRestore {
  readonly index: number
  /** The node ID of the server that performs the datastore restore. */
  readonly node: string | null
  readonly state: 'running' | 'done' | 'cancelled'
}

export function lastRestore({ history, settings }: Pick<Plan, 'history' | 'settings'>): LastRestore | null {
  const startEntry = history.findLast(({ cause }) => cause === 'restore')
  if (startEntry === undefined) return null

  // These history entries end a restore. `muster lock break` (`act-broken`) does too, but on k0s it restarts it.
  const endingCauses = ['restored', 'recovered', ...(settings.distribution === 'k0s' ? [] : ['act-broken'])]
  const endEntry = history
    .slice(history.indexOf(startEntry))
    .find(({ cause }) => endingCauses.includes(cause))

  const { index, node } = startEntry
  if (endEntry === undefined) return { index, node, state: 'running' }
  return { index, node, state: endEntry.cause === 'restored' ? 'done' : 'cancelled' }
}
