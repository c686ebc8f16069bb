/** Tests the oracle of rule 6, by which a leader replaces only a server from which it hears nothing. */
import { expect, test } from 'vitest'
import { createCounters } from '../../sim/engine/counters.ts'
import type { World } from '../../sim/engine/world.ts'
import type { Machine } from '../../sim/machine/machine.ts'
import { createCommandLog } from '../../sim/oracles/operator-commands.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { Durable } from '../../src/core/state.ts'
import { followersOf, formed, leaderOf, planIn } from '../core/harness.ts'
import { defined } from '../defined.ts'

test.for([
  ['has been pending since before the server returned', false],
  ['reuses the lock number of a removal that another leader has overwritten', true],
] as const)('the oracle judges a removal that %s by the time of its signature', async ([, isOverwritten]) => {
  const cluster = await formed({ count: 3, cluster: { replaceAfterMs: 20_000 } })
  const [{ id, keys, state }, target] = [leaderOf(cluster), defined(followersOf(cluster)[0])]
  const { plan } = planIn(target)
  const leader = {
    index: 0,
    keys,
    state,
    disk: { durable: state.durable },
    formerIds: [],
  } as unknown as Machine
  const world = { now: 0, machines: [leader], counters: createCounters() }
  const messages: string[] = []
  const oracle = createCommandLog(
    (_rule, message) => void messages.push(message),
    () => world as unknown as World,
  )

  const lock = { kind: 'remove', node: target.id, attempt: 1, why: 'dead', successor: null } as const
  const sign = (act: Plan['act']): void => {
    const voting = { ...state.durable.voting, accepted: { plan: { ...plan, act } } }
    oracle.persisted?.(id, { ...state.durable, voting } as Durable, null)
  }

  sign(lock)
  if (isOverwritten) sign(null)
  world.now = 50_000
  oracle.received(leader, target.id)
  world.now = 60_000
  sign(lock)
  oracle.removalBegan(plan, lock, id)

  expect(messages.some((message) => message.includes('keeps receiving'))).toBe(isOverwritten)
})
