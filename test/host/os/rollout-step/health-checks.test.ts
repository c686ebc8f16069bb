import { readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { until } from '../../../../lab/machines/until.ts'
import {
  type HealthChecks,
  type HealthChecksOptions,
  startHealthChecks,
} from '../../../../src/host/os/rollout-step/health-checks.ts'
import { testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'

let health: HealthChecks | null = null

const start = (commands: readonly string[], changes: Partial<HealthChecksOptions> = {}): HealthChecks => {
  health = startHealthChecks({ commands, timeoutMs: 10_000, env: {}, pauseMs: 5, ...changes })
  return health
}

const expectFailure = (what: unknown) =>
  vi.waitFor(() => expect(health?.failure()).toEqual(what), { timeout: 60_000 })

afterEach(() => health?.stop())

/** Checks whether a process has this word in its command line. */
async function runs(word: string): Promise<boolean> {
  const lines = (await readdir('/proc'))
    .filter((name) => /^\d+$/.test(name))
    .map((pid) => readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => ''))
  return (await Promise.all(lines)).some((line) => line.includes(word))
}

describe('user-defined health checks', () => {
  test('count as failing until they have run once, whereas an empty list of checks passes immediately', async () => {
    expect(start([]).failure()).toBeNull()
    expect(start(['true', 'true']).failure()).toBe('its checks have not run yet')
    await expectFailure(null)
  })

  test('report the command, exit code and output of the first check that fails', async () => {
    start(['true', 'echo some; echo words >&2; exit 3', 'echo never; exit 4'])
    await expectFailure('echo some; echo words >&2; exit 3 exited with code 3: some words')
  })

  test('are run repeatedly, so the reported result changes when a check starts or stops failing', async () => {
    const directory = testDirectory()
    start([`test -e ${directory}/well`])
    await expectFailure(`test -e ${directory}/well exited with code 1`)
    await writeFile(`${directory}/well`, '')
    await expectFailure(null)
    await rm(`${directory}/well`)
    await expectFailure(`test -e ${directory}/well exited with code 1`)
  })

  test('are killed, together with their child processes, if they exceed the timeout', async () => {
    const mark = `31${process.pid}.5`
    // Only the child has the mark in its command line, so the shell has printed its output when the mark appears.
    const command = 'echo waiting; sleep $MARK & wait'
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    start([command], { timeoutMs: 200, pauseMs: 60_000, env: { MARK: mark } }).failure()
    // Unlike vi.waitFor, `until` does not advance the fake clock.
    await until('the child has started', () => runs(mark))
    vi.advanceTimersByTime(200)
    vi.useRealTimers()
    await expectFailure(`${command} does not finish within 0.2 s: waiting`)
    await eventually(async () => expect(await runs(mark)).toBe(false))
  })

  test('finish as soon as the check command exits, and any background process that the command started is killed', async () => {
    const mark = `32${process.pid}.5`
    start([`sleep ${mark} & true`], { pauseMs: 60_000 })
    await expectFailure(null)
    await eventually(async () => expect(await runs(mark)).toBe(false))
  })

  test('report a failure message of under 400 characters even if the failing check prints 3 MB', async () => {
    start(['yes a long line of words | head -c 3000000; exit 1'])
    await vi.waitFor(() => expect(health?.failure()).toMatch(/exited with code 1/), { timeout: 60_000 })
    expect(health?.failure()?.length).toBeLessThan(400)
  })

  test('report their result without waiting for a child process that was detached with setsid', async () => {
    start(['setsid sleep 3 & echo gone; exit 1'], { pauseMs: 60_000 })
    await expectFailure('setsid sleep 3 & echo gone; exit 1 exited with code 1: gone')
  })

  test('fail with the spawn error if the check command cannot be started, and pass once a retry can start the command', async () => {
    const env: Record<string, string> = { LARGE: 'x'.repeat(4_000_000) }
    start(['true'], { env })
    await expectFailure(expect.stringMatching(/^true does not run: .*E2BIG/))
    delete env.LARGE
    await expectFailure(null)
  })

  test('are killed when the daemon stops', async () => {
    const mark = `33${process.pid}.5`
    start([`sleep ${mark}`])
    health?.failure()
    await eventually(async () => expect(await runs(mark)).toBe(true))
    await health?.stop()
    expect(await runs(mark)).toBe(false)
  })
})
