/** A fake host that runs the commands of `muster run --all` immediately. */
import type { GuardedCommandSpec } from '../../../src/core/plan/command-rollout.ts'
import type { Actor, TestWorld } from '../harness.ts'

export const commandOrderOf = (actor: Actor): GuardedCommandSpec | null =>
  actor.effects.findLast((effect) => effect.kind === 'errand-order')?.spec ?? null

/** The older cores have other names for this state. */
function hasPendingStart({ state }: Actor): boolean {
  if ('errand' in state) return (state.errand as { asking: unknown }).asking !== null
  return state.guardedCommand.pendingStart !== null
}

/**
 * Returns a function that lets one machine work on its command.
 * @param run returns the command's error on a machine, null for success, or `runs` if it is still running
 */
export function commandHost(
  world: TestWorld,
  onBegin: (actor: Actor, order: GuardedCommandSpec) => void,
  run: (actor: Actor, order: GuardedCommandSpec) => string | null | 'runs' = () => null,
): (actor: Actor) => void {
  const known = new Map<Actor, number>()
  return (actor) => {
    const order = commandOrderOf(actor)
    if (!actor.isOn || order === null) return
    const { attempt, reboots } = order
    const process = `7 ${attempt}`
    if (order.process === null) {
      const request = `begin ${attempt} ${world.now}`
      if (!hasPendingStart(actor))
        world.dispatch(actor, { kind: 'errand.begin', request, attempt, process, reboots })
      return
    }
    if (known.get(actor) !== attempt) {
      known.set(actor, attempt)
      onBegin(actor, order)
    }

    const fault = run(actor, order)
    if (fault === 'runs') return
    world.dispatch(actor, { kind: 'errand.over', process, code: null })
    world.dispatch(actor, { kind: 'errand.verdict', attempt, fault })
  }
}
