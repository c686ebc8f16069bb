/** A changed transcript means a changed protocol. Review it, update it with `-u`, and give the reason in the commit. */
import { describe, expect, test } from 'vitest'
import { runSchedule } from '../../sim/engine/run-schedule.ts'
import { type Scenario, scheduleOf } from '../../sim/engine/scenario.ts'
import { createTrace } from '../../sim/engine/trace.ts'
import { scenarios } from './scenarios.ts'

async function transcriptOf(scenario: Scenario): Promise<string[]> {
  const lines: string[] = []
  const trace = createTrace((line) => lines.push(line), { everything: false, showsReceived: false })
  expect((await runSchedule(scheduleOf(scenario), trace)).violation).toBeNull()
  return lines
}

const withoutHashes = (line: string): string => line.replace(/\b[\da-f]{8}\b/g, '')

describe('the messages that nodes exchange in a simulated scenario', () => {
  test.each(scenarios)(
    'match the stored transcript of the scenario named $name',
    async ({ name, description, startsLike, scenario }) => {
      const lines = await transcriptOf(scenario)
      const base = scenarios.find((other) => other.name === startsLike)
      if (base !== undefined) {
        const known = (await transcriptOf(base.scenario)).map(withoutHashes)
        let next = 0
        const count = lines.findIndex((line) => {
          next = known.indexOf(withoutHashes(line), next) + 1
          return next === 0
        })
        lines.splice(0, count, `(The first ${count} lines are also in ${base.name}.txt.)`)
      }
      await expect(`${description}\n\n${lines.join('\n')}\n`).toMatchFileSnapshot(
        `../transcripts/${name}.txt`,
      )
    },
  )
})
