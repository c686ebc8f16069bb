import { beforeEach, expect, test } from 'vitest'
import { toFailure } from '../../../../src/cli/framework/failure.ts'
import { ConfigError, NO_LOCATION } from '../../../../src/config/config-error.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../../src/core/plan/os.ts'
import { handleFailedStartOnTrial } from '../../../../src/host/os/rollout-step/failed-start.ts'
import { NEW, TwoSlotMachine } from '../two-slots.ts'

const UNKNOWN = new ConfigError([{ ...NO_LOCATION, key: 'muster.remote', message: 'unknown key', hint: 'x' }])
const LATE_MS = DEFAULT_ROLLOUT_POLICY.healthDeadlineMs

let machine: TwoSlotMachine
beforeEach(() => {
  machine = new TwoSlotMachine()
  machine.armed = { attempt: 7, digest: NEW }
  machine.boot()
})

const judge = (upMs: number, engine = async (): Promise<TwoSlotMachine | null> => machine) =>
  handleFailedStartOnTrial(UNKNOWN, {
    engine,
    uptimeMs: upMs,
    retryDelayMs: 1,
    reboot: async () => void machine.calls.push('reboot'),
  })

test('an invalid configuration during a trial boot makes the daemon exit with code 1 and print the trial boot’s time limit', async () => {
  const judged = await judge(LATE_MS - 1)
  expect(machine.calls).toEqual([])
  const failure = toFailure(judged)
  // With exit code 2 the service would not restart.
  expect(failure?.exitCode).toBe(1)
  expect(failure?.explanations.map(({ message }) => message)).toEqual([
    'muster.remote: unknown key',
    expect.stringMatching(/on trial, and has 10 minutes/),
  ])
})

test('a daemon that still cannot start when the trial boot’s time limit expires rolls the OS image back and records the reason', async () => {
  await judge(LATE_MS)
  expect(machine.calls).toEqual(['rollback 7', 'reboot'])
  expect(machine.fallback?.evidence).toMatch(/does not start: .*unknown key/s)
  // Simulate that the reboot request was lost.
  await judge(LATE_MS)
  expect(machine.calls).toEqual(['rollback 7', 'reboot', 'reboot'])
})

test('a failed daemon start causes no OS rollback if the machine is not in a trial boot or has no OS slots', async () => {
  expect(await judge(LATE_MS, async () => null)).toBeNull()
  await machine.confirm(7)
  expect(await judge(LATE_MS)).toBeNull()
})

test('a failed daemon start ends with exit code 1 and no OS rollback if the OS slots cannot be read', async () => {
  const judged = await judge(LATE_MS, () => Promise.reject(new Error('the service starts')))
  expect(toFailure(judged)?.exitCode).toBe(1)
  expect(machine.calls).toEqual([])
})
