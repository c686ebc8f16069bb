/** A changed transcript means a changed protocol. Review it, update it with `-u`, and give the reason in the commit. */
import { describe, expect, test } from 'vitest'
import { scheduleOf } from '../../sim/engine/scenario.ts'
import { createTrace } from '../../sim/engine/trace.ts'
import { runSchedule } from '../../sim/engine/world.ts'
import { scenarios } from './scenarios.ts'

describe('the protocol’s messages match the golden transcript', () => {
  test.each(scenarios)('in the scenario $name', async ({ name, about, scenario }) => {
    const lines: string[] = []
    const trace = createTrace((line) => lines.push(line), { everything: false, hears: false })
    const result = await runSchedule(scheduleOf(scenario), trace)
    expect(result.violation).toBeNull()
    const text = `${about}\n\n${lines.join('\n')}\n`
    await expect(text).toMatchFileSnapshot(`../transcripts/${name}.txt`)
  })
})
