/** Shows an A/B upgrade in the deterministic simulator, for computers on which the demo cannot create machines. */

import { runSchedule } from '../../sim/engine/run-schedule.ts'
import { scheduleOf } from '../../sim/engine/scenario.ts'
import { createTrace } from '../../sim/engine/trace.ts'
import type { Trace, World } from '../../sim/engine/world.ts'
import { DEFAULT_ROLLOUT_POLICY, type ObservedOsState } from '../../src/core/plan/os.ts'
import { type Check, check } from './checks.ts'
import type { Narrator } from './narrator.ts'

/** In the simulator, an image's name selects its behaviour. */
const NEW_IMAGE = 'good-1'
/** The simulated cluster has formed by this time. */
const START_MS = 60_000

export async function simulatedUpgrade(nodes: number, narrator: Narrator): Promise<Check[]> {
  narrator.heading('An A/B upgrade of the operating system, in the simulator')
  narrator.print('The daemons above have no machines to reboot. The simulator runs the same decision code')
  narrator.print('on simulated machines, so the times below are simulated too.')
  const schedule = scheduleOf({
    expect: nodes,
    machines: Array.from({ length: nodes }, () => ({})),
    hasSlots: true,
    faults: [{ kind: 'upgrade', at: START_MS, machine: 0, image: NEW_IMAGE, policy: DEFAULT_ROLLOUT_POLICY }],
    calmAt: START_MS + 1_000,
  })
  let upgraded = 0
  const { violation } = await runSchedule(schedule, progressTrace(narrator), ({ machines }) => {
    upgraded = machines.filter(({ os }) => os?.booted === NEW_IMAGE && !os.isOnTrial).length
  })
  return [
    await check('simulator: every machine keeps v2', () => upgraded === nodes),
    await check('simulator: no safety rule was broken, such as two servers being down at once', () => {
      if (violation !== null) throw new Error(violation.message)
      return true
    }),
  ]
}

/** Returns a trace that prints each machine's steps once. */
function progressTrace(narrator: Narrator): Trace {
  const printed = new Set<string>()
  let world: World | null = null
  return {
    ...createTrace(() => undefined, { everything: false, showsReceived: false }),
    attach: (attached) => {
      world = attached
    },
    event: ({ index }, event) => {
      if (world === null || event.kind !== 'os' || event.observed === null) return
      const step = stepOf(event.observed)
      if (step === null || printed.has(`${index} ${step}`)) return
      printed.add(`${index} ${step}`)
      narrator.event(world.now - START_MS, { name: `node-${index + 1}`, index: index + 1 }, step)
    },
  }
}

function stepOf({ booted, staged, drained, trial }: ObservedOsState): string | null {
  if (trial !== null) return 'has booted v2 on trial, and would fall back to v1 if it were unhealthy'
  if (booted.digest === NEW_IMAGE) return 'is healthy, and keeps v2'
  if (drained !== null) return 'reboots, while the others keep serving'
  return staged === null ? null : 'has written v2 to its spare boot slot'
}
