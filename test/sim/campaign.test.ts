import { expect, test } from 'vitest'
import { summaryOf, tallyOf } from '../../sim/campaign/campaign.ts'
import { machines, type Scenario, scheduleOf } from '../../sim/engine/scenario.ts'

const HEALTHY: Scenario = { expect: 3, machines: machines(3), distribution: 'none' }
const TOO_FEW: Scenario = { ...HEALTHY, machines: machines(1) }

const tallyFor = (scenario: Scenario, exemptions: readonly string[]) =>
  tallyOf([{ schedule: scheduleOf(scenario), replay: '', exemptions }], { first: false, rerunEvery: 2 })

test('a corpus schedule fails unless it ends with exactly the exemptions that it records', async () => {
  const exemption = 'too few machines to form a cluster'
  const failure = [{ text: expect.stringContaining(exemption) }]
  expect((await tallyFor(TOO_FEW, [exemption])).failures).toEqual([])
  expect((await tallyFor(TOO_FEW, [])).failures).toMatchObject(failure)
  expect((await tallyFor(HEALTHY, [exemption])).failures).toMatchObject(failure)
})

test('an exempt schedule does not count as a full check, and a campaign fails below the rule’s minimum', async () => {
  const tallies = [
    await tallyFor(HEALTHY, []),
    await tallyFor(TOO_FEW, ['too few machines to form a cluster']),
  ]
  const { coverage, violations } = summaryOf(tallies, 1, [], 100)
  expect(coverage).toContainEqual(expect.objectContaining({ rule: 11, exercised: 2, inFull: 1 }))
  expect(violations).toContainEqual(expect.stringContaining('1 schedules checked rule 11 in full'))
  expect(summaryOf(tallies, 1, [], 2).violations).toEqual([])
})

test('the corpus fails if none of its schedules checks a rule in full', async () => {
  const { violations } = summaryOf([await tallyFor(HEALTHY, [])], 1, [], 'corpus')
  expect(violations).toContainEqual(expect.stringContaining('0 schedules checked rule 27 in full'))
  expect(violations).not.toContainEqual(expect.stringContaining('rule 11 '))
})
