/**
 * OPERATOR_SEED=N plays another seed, and OPERATOR_ROUNDS=N makes it longer. MUSTER_TELL=1 prints each step
 * as it is taken. lab/operator/steps.ts says what a seed means.
 */
import { expect, it } from 'vitest'
import { RandomOperator } from '../../lab/operator/run.ts'
import { OperatorSite } from '../../lab/operator/site.ts'
import { drawSteps } from '../../lab/operator/steps.ts'
import { errorText } from '../../src/core/base/error-text.ts'
import { theProgram } from './cluster.ts'

const SEED = Number(process.env.OPERATOR_SEED ?? 1)
const ROUNDS = Number(process.env.OPERATOR_ROUNDS ?? 1)

it('whatever an operator types, no daemon fails, nothing reports a bug, and the cluster gets ready', {
  timeout: ROUNDS * 3_600_000,
}, async ({ onTestFinished }) => {
  const steps = await drawSteps(SEED, ROUNDS)
  const site = await OperatorSite.create(await theProgram())
  onTestFinished(() => site.lab.destroy())
  const operator = new RandomOperator(site, (line) => {
    if (process.env.MUSTER_TELL === '1') process.stderr.write(`${line}\n`)
  })
  await operator.play(steps).catch((error: unknown) => {
    const again = `OPERATOR_SEED=${SEED} OPERATOR_ROUNDS=${ROUNDS} npx vitest run test/e2e/random-operator.slow.test.ts`
    throw new Error(`${operator.transcript.join('\n')}\n\n${errorText(error)}\n\nplay it again: ${again}`)
  })
  // A run in which everything is refused proves nothing.
  expect(operator.obeyed.length).toBeGreaterThan(steps.length / 5)
})
