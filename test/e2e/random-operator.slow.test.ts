/**
 * TEST_SEED=N selects another random sequence, TEST_LONG=1 runs three rounds instead of one, and TEST_TRACE=1 prints
 * each step. lab/operator/steps.ts generates the steps from the seed.
 */
import { expect, it } from 'vitest'
import { RandomOperator } from '../../lab/operator/run.ts'
import { OperatorSite } from '../../lab/operator/site.ts'
import { drawSteps } from '../../lab/operator/steps.ts'
import { errorText } from '../../src/core/base/error-text.ts'
import { TEST_LONG, TEST_SEED, TEST_TRACE } from '../options.ts'
import { cachedProgram } from './cluster.ts'

const ROUNDS = TEST_LONG ? 3 : 1

it('a random sequence of operator commands causes no daemon crash or internal error, and the cluster is ready at the end', {
  timeout: ROUNDS * 3_600_000,
}, async ({ onTestFinished }) => {
  const steps = await drawSteps(TEST_SEED, ROUNDS)
  const site = await OperatorSite.create(await cachedProgram())
  onTestFinished(() => site.lab.destroy())
  const operator = new RandomOperator(site, (line) => {
    if (TEST_TRACE) process.stderr.write(`${line}\n`)
  })
  await operator.runSteps(steps).catch((error: unknown) => {
    const again = `TEST_SEED=${TEST_SEED} TEST_LONG=${Number(TEST_LONG)} npm run test:all -- test/e2e/random-operator.slow.test.ts`
    throw new Error(`${operator.transcript}\n\n${errorText(error)}\n\nplay it again: ${again}`)
  })
  // A run in which everything is refused proves nothing.
  expect(operator.succeeded.length).toBeGreaterThan(steps.length / 5)
})
