/**
 * Tries to lose the rows of a ledger app with operator commands, on real daemons with the fake k3s and the real restic.
 * TEST_SEED=N selects another random sequence, LEDGER_STEPS replaces that sequence, and TEST_TRACE=1 prints each step.
 * lab/operator/ledger/steps.ts describes the steps.
 */
import { rmSync } from 'node:fs'
import { expect, it, onTestFinished } from 'vitest'
import type { MusterProgram } from '../../lab/machines/program.ts'
import { release } from '../../lab/machines/released.ts'
import { LedgerOperator } from '../../lab/operator/ledger/run.ts'
import { LedgerSite } from '../../lab/operator/ledger/site.ts'
import {
  type Action,
  drawLedgerSteps,
  type LedgerStep,
  ledgerStepText,
  parseLedgerSteps,
} from '../../lab/operator/ledger/steps.ts'
import { errorText } from '../../src/core/base/error-text.ts'
import { LEDGER_STEPS, TEST_SEED, TEST_TRACE } from '../options.ts'
import { cachedProgram } from './cluster.ts'

/** 0.10.0, which loses rows in each of the cases at the end of this file. */
const LOSSY_RELEASE = '697caf3a4'

/** Returns the actions whose commands have succeeded. Throws with the transcript if the run fails. */
async function run(program: MusterProgram, steps: readonly LedgerStep[]): Promise<readonly Action[]> {
  const site = await LedgerSite.create(program)
  onTestFinished(() => site.destroy())
  const operator = new LedgerOperator(site, TEST_SEED, (line) => {
    if (TEST_TRACE) process.stderr.write(`${line}\n`)
  })

  await operator.runSteps(steps).catch((error: unknown) => {
    const variables = `TEST_SEED=${TEST_SEED} LEDGER_STEPS='${steps.map(ledgerStepText).join(' ')}'`
    const again = `${variables} npm run test:all -- test/e2e/ledger.slow.test.ts -t random`
    throw new Error(`${operator.session.transcript}\n\n${errorText(error)}\n\nrun it again: ${again}`, {
      cause: error,
    })
  })
  return operator.succeeded
}

it('a random sequence of commands and power cuts loses no row and no backup', {
  timeout: 3_600_000,
}, async () => {
  const steps = LEDGER_STEPS === undefined ? drawLedgerSteps(TEST_SEED, 1) : parseLedgerSteps(LEDGER_STEPS)
  const succeeded = await run(await cachedProgram(), steps)
  // A run in which everything is refused proves nothing.
  expect(succeeded.length).toBeGreaterThanOrEqual(steps.length / 2)
})

it.for([
  ['a datastore restore after a volume move', 'volume-move snapshot-restore'],
  ['the removal and the demotion of a backup server', 'volume-save node-remove:backup node-demote:backup'],
  ['a factory reset of the volume’s machine and of its backup server', 'node-reset:volume node-reset:backup'],
  ['the rollback of a removed app', 'app-remove app-rollback'],
  [
    // A restore picks one of the last two snapshots.
    'a second rollback, after a datastore restore has undone the first',
    'app-remove snapshot-save snapshot-save app-rollback snapshot-restore app-rollback',
  ],
  ['a restore of both claims', 'volume-restore'],
  ['a clean stop and a clean reboot', 'clean-stop clean-reboot'],
  ['a cordon and a drain through Kubernetes', 'cordon drain'],
  ['the loss of the data disk', 'data-disk-loss'],
  ['the deletion of the claims through Kubernetes', 'claim-delete app-rollback'],
  ['a failover', 'power-cut'],
  ['the loss of a backup server', 'volume-save destroy-and-remove:backup'],
] as const)('every row and backup survives %s', async ([, text]) => {
  const steps = parseLedgerSteps(text)
  expect(await run(await cachedProgram(), steps)).toEqual(steps.map(({ action }) => action))
})

it.for([
  ['volume-save volume-restore', /is of two moments/],
  ['clean-stop', /the app started on.* is outdated/],
  ['data-disk-loss', /cannot be restored/],
  ['claim-delete app-rollback', /the app started on.* is outdated/],
] as const)('the ledger reveals that 0.10.0 loses rows in %s', async ([text, message]) => {
  const { program, directory } = await release(LOSSY_RELEASE)
  onTestFinished(() => rmSync(directory, { recursive: true }))
  await expect(run(program, parseLedgerSteps(text))).rejects.toMatchObject({
    cause: { name: 'Violation', message: expect.stringMatching(message) },
  })
})
