/** Runs a scenario in the simulator and returns the result. TEST_TRACE=1 also prints the trace. */
import { expect } from 'vitest'
import { type FinalWorld, runSchedule } from '../../sim/engine/run-schedule.ts'
import { type Scenario, scheduleOf } from '../../sim/engine/scenario.ts'
import { createTrace } from '../../sim/engine/trace.ts'
import type { Fault } from '../../sim/faults/list.ts'
import type { Machine } from '../../sim/machine/machine.ts'
import { statusOf } from '../../src/core/status/report.ts'
import { TEST_TRACE } from '../options.ts'

export interface ScenarioResult extends FinalWorld {
  readonly counts: ReadonlyMap<string, number>
  readonly readyAt: number | null
  count(name: string): number
  machine(index: number): Machine
}

export async function simulate(scenario: Scenario): Promise<ScenarioResult> {
  let ending: FinalWorld | null = null
  const trace = TEST_TRACE ? createTrace(console.log, { everything: false, showsReceived: true }) : null
  const { violation, counts, readyAt, exemption } = await runSchedule(scheduleOf(scenario), trace, (end) => {
    ending = end
  })
  expect(violation).toBeNull()
  expect(exemption).toBeNull()
  if (ending === null) throw new Error('it did not end')
  const end: FinalWorld = ending
  return {
    ...end,
    counts,
    readyAt,
    count: (name) => counts.get(name) ?? 0,
    machine: (index) => {
      const machine = end.machines[index]
      if (machine === undefined) throw new RangeError(`there is no machine ${index}`)
      return machine
    },
  }
}

export const planOf = ({ disk }: Machine) => {
  const certified = disk.durable?.certified
  if (certified == null) throw new Error('no plan')
  return certified.plan
}
export const genesisOf = ({ disk }: Machine) => disk.durable?.certified?.plan.era ?? null
export const problemsOf = (machine: Machine): string[] => {
  const { state } = machine
  return state === null ? ['off'] : statusOf(state, machine.clock()).problems.map(({ code }) => code)
}
export const stageOf = (machine: Machine): string =>
  machine.state === null ? 'off' : statusOf(machine.state, machine.clock()).self.stage
export const crash = (at: number, machine: number, offMs: number, more: Partial<Fault> = {}): Fault =>
  ({ at, machine, kind: 'crash', point: null, skip: 0, power: true, offMs, ...more }) as Fault
export const expectReady = (run: ScenarioResult): void => expect(run.readyAt).not.toBeNull()

/** Runs the scenario, and returns the index of the machine that initialises the datastore. */
export async function initialiserOf(scenario: Scenario): Promise<number> {
  const { machines } = await simulate(scenario)
  const [first] = machines
  return machines.findIndex(
    ({ keys }) => first !== undefined && keys.id === planOf(first).datastore.members[0],
  )
}
