import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { CommandAnswer } from '../../src/core/plan/commands.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { useEmptyDirectory } from '../directories.ts'
import { readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { type CliRunOptions, documentOf, run } from './run.ts'

const lab = useDaemon()
const directory = useEmptyDirectory()

const LATER = (message: string): CommandAnswer => ({ ok: false, message, hint: null, later: true })
const YES: CommandAnswer = { ok: true, message: 'held', hint: null, later: false }

const holding = (node: string, by: NonNullable<StatusDocument['act']>['by'] = null): StatusDocument => ({
  ...readyStatus(),
  act: { kind: 'run', node, attempt: 7, ageMs: 65_000, by },
})

/** Starts a fake daemon that grants the disruption lock immediately, and releases it when the command exits. */
async function startGrantingDaemon(): Promise<void> {
  await lab().start()
  const { daemon } = lab()
  daemon.answer = YES
  daemon.onOrder = () => {
    daemon.current = holding(readyStatus().self.name)
  }
  daemon.onGuardedCommand = (report) => {
    if ('code' in report || 'cancelled' in report) daemon.current = readyStatus()
  }
}

const lockRun = (words: readonly string[], runOptions: CliRunOptions = {}, ...options: string[]) =>
  run(['run', '--socket', lab().socket, ...options, '--', ...words], runOptions)
const script = (text: string): string[] => ['/bin/sh', '-c', text]
const noted = (): string => readFileSync(join(directory, 'note'), 'utf8')

describe('muster run', () => {
  it('runs the user’s command while holding the disruption lock, and exits with that command’s exit code', async () => {
    await startGrantingDaemon()
    const ran = await lockRun(script(`printf '%s' "$0" > ${directory}/note; exit 7`))
    expect(ran.code).toBe(7)
    expect(noted()).toBe('/bin/sh')
    expect(lab().daemon.orders[0]?.command).toEqual({
      verb: 'act-run',
      node: readyStatus().self.id,
      acceptDowntime: false,
    })
    const process = expect.stringMatching(/^\d+ \d+$/)
    expect(lab().daemon.guardedCommandReports).toEqual([
      { attempt: 7, process, reboots: false },
      { process, code: 7 },
    ])
  })

  it('exits with 125 without starting the user’s command if --drain is given and the node cannot be drained', async () => {
    await startGrantingDaemon()
    const { daemon } = lab()
    daemon.drainAnswers.push(LATER('this machine is being drained'))
    const drained = await lockRun(script('exit 7'), {}, '--drain')
    expect(drained).toMatchObject({
      code: 7,
      stderr: expect.stringContaining('waiting: this machine is being drained'),
    })

    daemon.guardedCommandReports = []
    daemon.drainAnswers.push({
      ok: false,
      message: 'shop/till-0 did not leave',
      hint: 'fix it',
      later: false,
    })
    const stuck = await lockRun(script('exit 7'), {}, '--drain')
    expect(stuck).toMatchObject({ code: 125, stderr: expect.stringContaining('shop/till-0 did not leave') })
    expect(daemon.guardedCommandReports).toEqual([{ cancelled: 7 }])
  })

  it('retries while the daemon awaits permission from a majority of the servers, and then runs the user’s command', async () => {
    await startGrantingDaemon()
    const { daemon } = lab()
    daemon.guardedCommandAnswers.push(LATER('a majority of the servers must permit it'))
    const startedAtRequest: boolean[] = []
    daemon.onGuardedCommand = (report) => {
      if ('reboots' in report) startedAtRequest.push(existsSync(join(directory, 'note')))
      if ('code' in report) daemon.current = readyStatus()
    }
    const { code, stderr } = await lockRun(script(`echo began > ${directory}/note`))
    expect(code).toBe(0)
    expect(startedAtRequest).toEqual([false, false])
    expect(noted()).toBe('began\n')
    expect(stderr).toContain('waiting: a majority of the servers must permit it')
  })

  it('tells the daemon to expect a reboot if --reboots is given or the user’s command is a known reboot command such as `systemctl reboot`', async () => {
    // These programs do not exist, so a bug that starts the command cannot reboot the test host.
    const missing = (name: string): string => join(directory, 'missing', name)
    for (const [words, options, reboots] of [
      [[missing('systemctl'), 'reboot'], [], true],
      [[missing('shutdown'), '-r', 'now'], [], true],
      [[missing('nsenter'), '-m/proc/1/ns/mnt', '--', missing('systemctl'), 'reboot'], [], true],
      [['true'], ['--reboots'], true],
      [[missing('systemctl'), 'restart', 'sshd'], [], false],
    ] as const) {
      await startGrantingDaemon()
      const { daemon } = lab()
      daemon.guardedCommandAnswers = Array(60).fill(LATER('not yet'))
      const timeout = new AbortController()
      daemon.onGuardedCommand = () => timeout.abort()
      await lockRun(words, { timeout: timeout.signal }, ...options)
      expect(daemon.guardedCommandReports[0]).toMatchObject({ reboots })
      daemon.guardedCommandReports = []
      await lab().stop()
    }
  })

  it('exits with 125 without running the user’s command if another machine holds the disruption lock until --timeout expires', async () => {
    await lab().start()
    const { daemon } = lab()
    daemon.answer = LATER('rack-2 holds act 7 (run)')
    daemon.current = holding('rack-2', { who: 'root@rack-2', why: 'kernel' })
    const timeout = new AbortController()
    daemon.onOrder = () => {
      if (daemon.orders.length === 2) timeout.abort()
    }
    const ran = await lockRun(
      script(`echo began > ${directory}/note`),
      { timeout: timeout.signal },
      '--timeout',
      '5s',
    )
    expect(ran.code).toBe(125)
    expect(ran.stderr.match(/waiting:/g)).toHaveLength(1)
    expect(ran.stderr).toContain(
      'waiting: rack-2 holds act 7 (run), for 65 s, requested by root@rack-2 (kernel)',
    )
    expect(ran.stderr).toContain('did not start within 5 s')
    expect(noted).toThrow()
    expect(daemon.guardedCommandReports).toEqual([])
  })

  it('releases the disruption lock and exits with 125 if it times out waiting for permission to start the user’s command', async () => {
    await startGrantingDaemon()
    const { daemon } = lab()
    daemon.guardedCommandAnswers = Array(60).fill(LATER('not yet'))
    const timeout = new AbortController()
    const { onGuardedCommand } = daemon
    daemon.onGuardedCommand = (report) => {
      onGuardedCommand(report)
      if ('reboots' in report) timeout.abort()
    }
    const ran = await lockRun(script(`echo began > ${directory}/note`), { timeout: timeout.signal }, '--json')
    expect(ran.code).toBe(125)
    expect(documentOf(ran)).toMatchObject({ error: { code: 'MUSTER_E_NOT_RUN' } })
    expect(daemon.guardedCommandReports.slice(-2)).toEqual([
      { process: expect.any(String), code: 125 },
      { cancelled: 7 },
    ])
    expect(noted).toThrow()
  })

  it('releases the disruption lock and exits with 130 if SIGINT arrives before the user’s command has started', async () => {
    await startGrantingDaemon()
    const { daemon } = lab()
    daemon.guardedCommandAnswers = Array(60).fill(LATER('not yet'))
    let interrupt = (): void => undefined
    const { onGuardedCommand } = daemon
    daemon.onGuardedCommand = (report) => {
      onGuardedCommand(report)
      if ('reboots' in report) interrupt()
    }
    const ran = await lockRun(script(`echo began > ${directory}/note`), {
      onSignal: (heard) => {
        interrupt = () => heard('SIGINT')
      },
    })
    expect(ran.code).toBe(130)
    expect(ran.stderr).toContain('no lock is held')
    expect(daemon.guardedCommandReports.at(-1)).toEqual({ cancelled: 7 })
    expect(noted).toThrow()
  })

  it('forwards SIGTERM to the running command', async () => {
    await startGrantingDaemon()
    const { daemon } = lab()
    let end = (): void => undefined
    const { onGuardedCommand } = daemon
    daemon.onGuardedCommand = onGuardedCommand
    const ended = lockRun(script(`echo began > ${directory}/note; exec sleep 60`), {
      onSignal: (heard) => {
        end = () => heard('SIGTERM')
      },
    })
    await expect.poll(() => noted()).toBe('began\n')
    end()
    expect((await ended).code).toBe(143)
  })

  it('exits with 125 without running the user’s command if the daemon refuses the disruption lock with a non-retryable error', async () => {
    await lab().start()
    const { daemon } = lab()
    daemon.answer = { ok: false, message: 'with 1 server no quorum', hint: '--accept-downtime', later: false }
    const ran = await lockRun(script(`echo began > ${directory}/note`), {}, '--accept-downtime')
    expect(ran).toMatchObject({
      code: 125,
      stderr: 'muster: with 1 server no quorum\n  hint: --accept-downtime\n',
    })
    expect(daemon.orders[0]?.command).toMatchObject({ acceptDowntime: true })
    expect(noted).toThrow()
  })

  it('prints the lock number and exit code as one JSON document with --json', async () => {
    await startGrantingDaemon()
    const ran = await lockRun(script('exit 3'), {}, '--json')
    expect(ran.code).toBe(3)
    expect(documentOf(ran)).toEqual({ act: 7, exitCode: 3, returned: true })
  })

  it.each([
    [0, 123],
    [7, 7],
  ])(
    'exits with $1 if the user’s command exits with $0 and a health check of the machine then fails',
    async (exitCode, expected) => {
      await startGrantingDaemon()
      const { daemon } = lab()
      const failed = 'the dns check fails: timeout'
      const nodes = readyStatus().nodes.map((node) => ({ ...node, serving: { failed } }))
      daemon.onGuardedCommand = (report) => {
        if ('code' in report) daemon.current = { ...readyStatus(), nodes }
      }
      const ran = await lockRun(script(`exit ${exitCode}`), {}, '--json')
      expect(ran).toMatchObject({ code: expected, stderr: expect.stringContaining(failed) })
      expect(documentOf(ran)).toEqual({ act: 7, exitCode, returned: true, failedCheck: failed })
    },
  )

  it('warns that the machine still holds the disruption lock if the wait for the lock’s release times out', async () => {
    await startGrantingDaemon()
    const { daemon } = lab()
    const timeout = new AbortController()
    daemon.onGuardedCommand = (report) => {
      if ('code' in report) timeout.abort()
    }
    const ran = await lockRun(script('exit 0'), { timeout: timeout.signal }, '--json')
    expect(ran.code).toBe(0)
    expect(documentOf(ran)).toEqual({ act: 7, exitCode: 0, returned: false })
    expect(ran.stderr).toContain('still holds lock 7')
  })

  it('exits with 2 if no command is given or --timeout is invalid, and with 3 if no daemon is running', async () => {
    expect((await run(['run', '--socket', lab().socket])).code).toBe(2)
    expect((await lockRun(['true'])).code).toBe(3)
    writeFileSync(join(directory, 'key'), 'no key')
    await lab().start()
    expect((await lockRun(['true'], {}, '--timeout', 'soon')).code).toBe(2)
  })

  it('starts a rollout of the user’s command, instead of running the command locally, if --all is given', async () => {
    await lab().start()
    const { daemon } = lab()
    daemon.answer = { ...YES, message: 'every machine runs it' }
    const ran = await lockRun(script(`echo began > ${directory}/note`), {}, '--all', '--timeout', '2h')
    expect(ran).toMatchObject({ code: 0, stdout: 'every machine runs it\n' })
    expect(noted).toThrow()
    expect(daemon.orders.map(({ command }) => command)).toEqual([
      {
        verb: 'run-all',
        words: script(`echo began > ${directory}/note`),
        reboots: false,
        drains: false,
        timeoutMs: 7_200_000,
        acceptDowntime: false,
      },
    ])
  })

  it.each([
    ['--timeout is too short', ['--timeout', '2s'], ['true'], 'out of range'],
    ['the command exceeds 4096 characters', [], ['x'.repeat(5_000)], 'more than 4096 characters'],
    ['the command is empty', [], [''], 'the command is empty'],
  ])('exits with 2 and starts no rollout if --all is given and %s', async (_, options, words, message) => {
    await lab().start()
    const { code, stderr } = await lockRun(words, {}, '--all', ...options)
    expect(code).toBe(2)
    expect(stderr).toContain(message)
    expect(lab().daemon.orders).toEqual([])
  })
})

describe('muster lock list', () => {
  it('shows who requested the disruption lock, and how long the lock holder has been unreachable', async () => {
    await lab().start()
    const { daemon } = lab()
    const held = holding('rack-2', { who: 'root@rack-2', why: 'kernel' })
    const nodes = held.nodes.map((node) =>
      node.name === 'rack-2' ? { ...node, alive: false, lastSeenMs: 61_000 } : node,
    )
    daemon.current = { ...held, nodes }
    expect((await run(['lock', 'list', '--socket', lab().socket])).stdout).toBe(
      '7: run on rack-2 (unreachable for 61 s), for 65 s, requested by root@rack-2: kernel\n',
    )
  })
})

it('`muster run --help` shows the same `muster run --all` example as docs/upgrades.md', async () => {
  const manual = readFileSync(join(import.meta.dirname, '../../docs/upgrades.md'), 'utf8')
  const [, example = ''] = /```sh\n(muster run --all [^`]+)\n```/.exec(manual) ?? []
  expect(example).toMatch(/--with-new-pkgs.*--force-confold/)
  expect((await run(['run', '--help'])).stdout).toContain(example.replace(/^/gm, '  '))
})
