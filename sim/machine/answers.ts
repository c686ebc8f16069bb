/** Checks that a machine answers each request exactly once and in time, unless it goes off or freezes. */
import { SELF_RESTART_REQUEST } from '../../src/core/guarded-commands/phase.ts'
import type { World } from '../engine/world.ts'

export interface Answers {
  /** Expects a response. `isRequired` returns whether the machine has been running throughout. */
  expect(request: string, withinMs: number, isRequired: () => boolean): void
  answered(request: string, message: string): void
  clear(): void
}

export function createAnswers(world: World, name: string): Answers {
  const awaited = new Set<string>()
  return {
    expect: (request, withinMs, isRequired) => {
      awaited.add(request)
      world.at(world.now + withinMs, () => {
        if (isRequired() && awaited.has(request))
          world.oracles.violate(11, `${request} given to ${name} was never answered`)
      })
    },
    answered: (request, message) => {
      if (request === SELF_RESTART_REQUEST.request) return
      if (message.startsWith('too many commands:'))
        world.oracles.violate(11, `${request} is refused because of commands that have already finished`)
      if (!awaited.delete(request)) world.oracles.violate(11, `${request} is answered twice`)
    },
    clear: () => awaited.clear(),
  }
}
