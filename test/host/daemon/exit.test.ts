import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { createLog } from '../../../src/host/base/log/log.ts'
import {
  DAEMON_STOP_TIMEOUT_MS,
  type Daemon,
  type DaemonExit,
  PREPARE_STOP_TIMEOUT_MS,
  runUntilExit,
} from '../../../src/host/daemon/exit.ts'

const never = new Promise<never>(() => undefined)
let lines: string[]

beforeEach(() => {
  lines = []
  vi.useFakeTimers()
})
afterEach(() => vi.useRealTimers())

const run = (starting: Promise<Daemon>, ended: Promise<DaemonExit>): Promise<number> => {
  const log = createLog({ format: 'text', level: 'info' }, (line) => lines.push(line))
  return runUntilExit(starting, ended, log, () => undefined)
}

const CODES = [
  ['terminated', 0],
  ['reset', 0],
  ['failed', 1],
] as const

it.each(CODES)(
  'the daemon, when stopping for the reason "%s", exits with code %i within seconds even if a subsystem hangs',
  async (ending, code) => {
    const ended = run(Promise.resolve({ stop: () => never }), Promise.resolve(ending))
    await vi.advanceTimersByTimeAsync(DAEMON_STOP_TIMEOUT_MS)
    expect(await ended).toBe(code)
  },
)

it.each(CODES)(
  'the daemon, if told to stop for the reason "%s" while its start-up hangs, exits with code %i within seconds',
  async (ending, code) => {
    const ended = run(never, Promise.resolve(ending))
    await vi.advanceTimersByTimeAsync(DAEMON_STOP_TIMEOUT_MS)
    expect(await ended).toBe(code)
  },
)

it.each([...CODES, ['interrupted', 1] as const])(
  'the daemon, when stopping for the reason "%s", exits with code %i and logs every error that its subsystems throw',
  async (ending, code) => {
    const parts = new AsyncDisposableStack()
    for (const name of ['mesh', 'events']) parts.defer(() => Promise.reject(new Error(`${name} planted`)))
    expect(await run(Promise.resolve({ stop: () => parts.disposeAsync() }), Promise.resolve(ending))).toBe(
      code,
    )
    expect(lines.join('')).toMatch(/events planted.*mesh planted/s)
  },
)

it.each([
  ['terminated', ['prepare', 'stop']],
  ['reset', ['stop']],
] as const)(
  'the daemon, when stopping for the reason "%s", takes the steps %j even if one hangs',
  async (ending, expected) => {
    const steps: string[] = []
    const daemon: Daemon = {
      prepareStop() {
        steps.push('prepare')
        return never
      },
      stop: async () => void steps.push('stop'),
    }
    const ended = run(Promise.resolve(daemon), Promise.resolve(ending))
    await vi.advanceTimersByTimeAsync(PREPARE_STOP_TIMEOUT_MS)
    expect([await ended, steps]).toEqual([0, expected])
  },
)

it('an error during the daemon’s start-up is rethrown to the caller', async () => {
  await expect(run(Promise.reject(new Error('no port')), never)).rejects.toThrow('no port')
})
