import { type Millis, millis, type NodeId } from '../../src/core/base/ids.ts'
import type { Step } from '../../src/core/base/step.ts'
import type { Effect } from '../../src/core/events.ts'
import type { Actor } from './harness.ts'

/** Copies a node out of the test cluster. Only the functions that the test calls run on the copy. */
export function copyOf(original: Actor, from: Millis) {
  const actor = { ...original, state: structuredClone(original.state) }
  const effects: Effect[] = []
  let now = from
  return {
    actor,
    state: actor.state,
    effects,
    step: (laterMs = 0): Step => {
      now = millis(now + laterMs)
      return { now, crypto: actor.keys.crypto, state: actor.state, effects, dirty: false }
    },
    sentTo: (id: NodeId) =>
      effects.flatMap((each) => (each.kind === 'send' && each.to === id ? each.message : [])),
  }
}
