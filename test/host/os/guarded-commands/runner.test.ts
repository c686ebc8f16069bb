import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import type { GuardedCommandSpec } from '../../../../src/core/plan/command-rollout.ts'
import type { CommandAnswer } from '../../../../src/core/plan/commands.ts'
import {
  type GuardedCommandRunner,
  type GuardedCommandRunnerOptions,
  startGuardedCommandRunner,
} from '../../../../src/host/os/guarded-commands/runner.ts'
import { startHealthChecks } from '../../../../src/host/os/rollout-step/health-checks.ts'
import { testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { shortenSleeps } from '../../downloads/clocks.ts'

const YES: CommandAnswer = { ok: true, message: 'go', hint: null, later: false }
const NOT_YET: CommandAnswer = { ok: false, message: 'not yet', hint: null, later: true }

let directory = ''
let runners: GuardedCommandRunner[] = []
beforeEach(() => {
  directory = testDirectory()
  runners = []
})
afterEach(() => {
  for (const part of runners) part.stop()
})

const note = (name = 'note'): string => join(directory, name)
const order = (text: string, changes: Partial<GuardedCommandSpec> = {}): GuardedCommandSpec => ({
  attempt: 7,
  words: ['/bin/sh', '-c', text],
  reboots: false,
  drains: false,
  process: null,
  hasBooted: false,
  ...changes,
})

/** Starts the runner as the daemon does, and records its reports. */
function start(options: Partial<GuardedCommandRunnerOptions> = {}) {
  const verdicts: (readonly [number, string | null])[] = []
  const asked: string[] = []
  const part = startGuardedCommandRunner({
    directory: join(directory, 'errand'),
    env: { PATH: process.env.PATH },
    requiresSignatures: false,
    begin: async ({ process: name }) => {
      asked.push(name)
      return YES
    },
    onVerdict: (attempt, error) => void verdicts.push([attempt, error]),
    withoutSecrets: (text) => text.replaceAll('hunter2', '[secret]'),
    drain: async () => undefined,
    watchHealth: () => startHealthChecks({ commands: [], timeoutMs: 5_000, env: {} }),
    pollMs: 20,
    isGoingDown: async () => false,
    ...options,
  })
  runners.push(part)
  return { part, verdicts, asked }
}

it('a guarded command is not run a second time if the plan changes after the command has started', async () => {
  const { part, verdicts, asked } = start()
  part.apply(order(`echo "$DEBIAN_FRONTEND" >>${note()}`))
  // Simulate an unrelated plan change, after which the desired state includes the running process.
  part.apply(order('', { process: asked[0] ?? '' }))
  await expect.poll(() => verdicts).toEqual([[7, null]])
  expect(readFileSync(note(), 'utf8')).toBe('noninteractive\n')
})

it('muster reports a failed guarded command’s exit code and last output, with colour codes and secrets removed', async () => {
  const { part, verdicts } = start()
  part.apply(order(`printf '\\033[31mE: lock\\033[0m\\nkey hunter2 ${'x'.repeat(20)}'; exit 100`))
  await expect.poll(() => verdicts).toHaveLength(1)
  expect(verdicts[0]?.[1]).toBe(`the command exited with code 100: E: lock key [secret] ${'x'.repeat(20)}`)
})

it.each([
  ['during the command’s last write', ''],
  ['before the command exits', 'until [ -e "$0.1" ]; do sleep 0.02; done;'],
])(
  'muster reports a guarded command’s last output even if the log file is rotated %s',
  async (_when, wait) => {
    const { part, verdicts } = start()
    const script = `head -c 4194300 /dev/zero | tr '\\0' x; echo ' E: disk full'; ${wait} exit 1`
    part.apply(order('', { words: ['/bin/sh', '-c', script, join(directory, 'errand/7.log')] }))
    await eventually(() => expect(verdicts).toHaveLength(1))
    expect(verdicts[0]?.[1]).toMatch(/x E: disk full$/)
  },
)

it('a guarded command never runs if its rollout is cancelled while the machine is still waiting for permission to run the command', async () => {
  const { part, verdicts, asked } = start({
    begin: async ({ process: name }) => {
      asked.push(name)
      return NOT_YET
    },
  })
  part.apply(order(`echo began >${note()}`))
  await expect.poll(() => asked).toHaveLength(1)
  part.apply(null)
  const [pid = ''] = asked[0]?.split(' ') ?? []
  await expect.poll(() => existsSync(`/proc/${pid}/fd/3`)).toBe(false)
  expect(existsSync(note())).toBe(false)
  expect(verdicts).toEqual([])
})

it('a guarded command keeps running while the daemon is replaced, and the new daemon reports the command’s result', async () => {
  const first = start()
  first.part.apply(order(`while [ ! -e ${note('go')} ]; do sleep 0.05; done; echo late; exit 3`))
  await expect.poll(() => first.asked).toHaveLength(1)
  first.part.stop()
  const next = start()
  next.part.apply(order('', { process: first.asked[0] ?? '' }))
  writeFileSync(note('go'), '')
  await expect.poll(() => next.verdicts).toEqual([[7, 'the command exited with code 3: late']])
  expect(first.verdicts).toEqual([])
})

it.each([
  ['successful if the command had exited with code 0', '0', false, null],
  ['successful if the shutdown ended the command with SIGTERM', '143', false, null],
  ['failed if the command had exited with code 100', '100', true, 'the command exited with code 100'],
  ['successful if there is no exit code and the reboot was expected', null, true, null],
  [
    'unfinished if there is no exit code and the reboot was unexpected',
    null,
    false,
    'the command did not finish',
  ],
])('after a reboot, muster reports a guarded command as %s', async (_, code, reboots, error) => {
  const { part, verdicts } = start()
  part.apply(order('true'))
  await expect.poll(() => verdicts).toHaveLength(1)
  const path = join(directory, 'errand/7.code')
  if (code === null) rmSync(path)
  else writeFileSync(path, `${code}\n`)
  const next = start()
  next.part.apply(order('', { process: '1 1', hasBooted: true, reboots }))
  await expect.poll(() => next.verdicts).toHaveLength(1)
  expect(next.verdicts[0]?.[1]).toEqual(error === null ? null : expect.stringContaining(error))
})

it('a guarded command counts as successful only after the configured health checks pass, and a check that keeps failing is named in the error', async () => {
  const watch = () =>
    startHealthChecks({ commands: [`test -e ${note('up')}`], timeoutMs: 5_000, env: {}, pauseMs: 10 })
  const { part, verdicts } = start({ watchHealth: watch })
  part.apply(order(`echo ran >${note()}`))
  await expect.poll(() => existsSync(note())).toBe(true)
  expect(verdicts).toEqual([])
  writeFileSync(note('up'), '')
  await expect.poll(() => verdicts).toEqual([[7, null]])
  rmSync(note('up'))
  // Let the check fail before the runner's timeout starts, however long its shell takes to start.
  const failing = watch()
  await expect.poll(() => failing.failure()).toContain('test -e')
  const unhealthy = start({ watchHealth: () => failing, healthTimeoutMs: 50 })
  unhealthy.part.apply(order('true', { attempt: 8 }))
  await expect.poll(() => unhealthy.verdicts).toEqual([[8, expect.stringContaining('test -e')]])
})

it('a machine is drained before a guarded command runs if the rollout requests a drain', async () => {
  const steps: string[] = []
  const { part, verdicts } = start({
    drain: async () => void steps.push(existsSync(note()) ? 'too late' : 'empty'),
  })
  part.apply(order(`echo ran >${note()}`, { drains: true }))
  await expect.poll(() => verdicts).toEqual([[7, null]])
  expect(steps).toEqual(['empty'])
})

it('a guarded command does not run if the drain fails, and the reason is reported', async () => {
  const { part, verdicts, asked } = start({
    drain: () => Promise.reject(new Error('shop/till-0 did not leave')),
  })
  part.apply(order(`echo ran >${note()}`, { drains: true }))
  await expect.poll(() => verdicts).toEqual([[7, expect.stringContaining('till-0 did not leave')]])
  expect(asked).toEqual([])
})

it('a failed backup stops a command with --drain before the drain, but not a command without it', async () => {
  const steps: string[] = []
  const { part, verdicts } = start({
    backUp: () => Promise.reject(new Error('the disk is full')),
    drain: async () => void steps.push('drain'),
  })
  part.apply(order(`echo ran >${note()}`, { drains: true }))
  await expect.poll(() => verdicts).toEqual([[7, 'the command cannot be started: the disk is full']])
  expect([steps, existsSync(note())]).toEqual([[], false])

  part.apply(order('true', { attempt: 8 }))
  await expect.poll(() => verdicts[1]).toEqual([8, null])
})

it('muster holds back a guarded command’s result while the machine is shutting down', async () => {
  let isGoingDown = true
  let asked = 0
  const { part, verdicts } = start({
    isGoingDown: async () => {
      asked += 1
      return isGoingDown
    },
  })
  part.apply(order('', { process: '1 1' }))
  await expect.poll(() => asked).toBeGreaterThan(2)
  expect(verdicts).toEqual([])
  isGoingDown = false
  await expect.poll(() => verdicts).toHaveLength(1)
})

it('a machine refuses to run a rollout’s guarded command if `os.keys` restricts the machine to signed OS images', async () => {
  const { part, verdicts, asked } = start({ requiresSignatures: true })
  part.apply(order(`echo began >${note()}`))
  await expect.poll(() => verdicts).toEqual([[7, expect.stringContaining('os.keys')]])
  expect(asked).toEqual([])
})

it('a guarded command runs once if the permission arrives only after a retry', async () => {
  shortenSleeps()
  const answers = [NOT_YET, NOT_YET]
  const { part, verdicts } = start({ begin: async () => answers.shift() ?? YES })

  part.apply(order(`echo ran >>${note()}`))

  await expect.poll(() => verdicts).toEqual([[7, null]])
  expect([answers, readFileSync(note(), 'utf8')]).toEqual([[], 'ran\n'])
})

it.each<[string, Partial<GuardedCommandRunnerOptions>, string]>([
  [
    'the machine would not return from a reboot',
    { beforeReboot: () => Promise.reject(new Error('locked')) },
    'locked',
  ],
  ['its shell cannot be started', { env: { LARGE: 'x'.repeat(4_000_000) } }, 'E2BIG'],
])('a guarded command is reported as not started if %s', async (_, options, reason) => {
  const { part, verdicts, asked } = start(options)

  part.apply(order('true', { reboots: true }))

  await expect.poll(() => verdicts).toEqual([[7, expect.stringMatching(`cannot be started: .*${reason}`)]])
  expect(asked).toEqual([])
})
