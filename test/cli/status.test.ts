import { createServer } from 'node:net'
import { describe, expect, it, vi } from 'vitest'
import type { StatusProblem } from '../../src/core/status/status.ts'
import { formingStatus, node, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { type CommandResult, documentOf, run, Screen } from './run.ts'

const lab = useDaemon({ isStarted: true })
const status = (...options: string[]): string[] => ['status', '--socket', lab().socket, ...options]

const until = (check: () => void): Promise<void> => vi.waitFor(check, 120_000)

/** Runs the command, and times it out after it has polled twice. */
async function runUntilTimeout(options: readonly string[]): Promise<CommandResult> {
  const over = new AbortController()
  const asked = vi.spyOn(lab().daemon, 'status').mockClear()
  const waiting = run(status(...options), { timeout: over.signal })
  await until(() => expect(asked.mock.calls.length).toBeGreaterThan(1))
  over.abort()
  return waiting
}

describe('muster status', () => {
  it('starts its output with the cluster’s name, state, machine count and leader', async () => {
    const { code, stdout, stderr } = await run(status())
    expect([code, stderr]).toEqual([0, ''])
    expect(stdout).toMatch(/^shop-12: formed, 4 of 4 machines, leader rack-2; this machine rack-1 /)
  })

  it('shows the machines’ muster versions only if they differ', async () => {
    const shown = async (first: string): Promise<string> => {
      const nodes = readyStatus().nodes.map((each, i) => ({
        ...each,
        version: i === 0 ? first : '0.10.0+1a2b3c4d',
      }))
      lab().daemon.current = { ...readyStatus(), nodes }
      return (await run(status())).stdout
    }
    expect(await shown('0.10.0+1a2b3c4d')).not.toContain('0.10.0')
    expect(await shown('0.11.0')).toMatch(/^rack-1 .* 0\.11\.0 .*\nrack-2 .* 0\.10\.0\+1a2b3c4d /m)
  })

  it('shows the machines’ OS versions only if they differ', async () => {
    const shown = async (first: string): Promise<string> => {
      const nodes = readyStatus().nodes.map((each, i) => ({
        ...each,
        os: { ...each.os, version: i === 0 ? first : '2026.12.26-0741' },
      }))
      lab().daemon.current = { ...readyStatus(), nodes }
      return (await run(status())).stdout
    }
    expect(await shown('2026.12.26-0741')).not.toContain('2026.12')
    expect(await shown('2026.11.02-1200')).toMatch(
      /^rack-1 .* 2026\.11\.02-1200 .*\nrack-2 .* 2026\.12\.26-0741/m,
    )
  })

  it('exits with 0 even if a problem blocks the node from starting', async () => {
    lab().daemon.current = { ...formingStatus(), self: { ...formingStatus().self, stage: 'blocked' } }
    expect((await run(status())).code).toBe(0)
  })

  it('prints the daemon’s status response unchanged if --json is given', async () => {
    const ran = await run(status('--json'))
    expect(ran).toMatchObject({ code: 0, stderr: '' })
    expect(documentOf(ran)).toEqual(readyStatus())
  })

  it('connects to the socket in MUSTER_SOCKET unless --socket names another socket', async () => {
    const ran = await run(['status', '--json'], { env: { MUSTER_SOCKET: lab().socket } })
    expect(documentOf(ran)).toEqual(readyStatus())
    expect((await run(status(), { env: { MUSTER_SOCKET: '/nonexistent' } })).code).toBe(0)
  })

  it('exits with 3 and a hint if no daemon responds', async () => {
    await lab().stop()
    const { code, stdout, stderr } = await run(status())
    expect([code, stdout]).toEqual([3, ''])
    expect(stderr).toMatch(
      new RegExp(
        `^muster: no daemon .*${lab().socket} \\(ENOENT\\)\n  hint: .*systemctl start muster.*muster up.*muster doctor.*--socket\n$`,
      ),
    )
    const ran = await run(status('--json'))
    expect(ran.code).toBe(3)
    expect(documentOf(ran)).toEqual({
      error: {
        code: 'MUSTER_E_NO_DAEMON',
        message: `no daemon answers at ${lab().socket} (ENOENT)`,
        hint: expect.stringContaining('muster up'),
      },
    })
  })
})

describe('muster status --wait', () => {
  it('returns immediately if the node has already reached or passed the requested lifecycle stage', async () => {
    for (const stage of ['ready', 'meshing', 'discovering']) {
      const ran = await run(status('--wait', stage, '--json'))
      expect(ran).toMatchObject({ code: 0, stderr: '' })
      expect(documentOf(ran)).toEqual(readyStatus())
    }
  })

  it.each([
    ['ready', 'blocked'],
    ['blocked', 'ready'],
    ['blocked', 'leaving'],
  ] as const)(
    'times out with exit code 1 if the node’s lifecycle stage stays "%s" and the requested stage is "%s"',
    async (stage, wanted) => {
      const ready = readyStatus()
      lab().daemon.current = { ...ready, self: { ...ready.self, stage } }
      expect((await runUntilTimeout(['--wait', wanted])).code).toBe(1)
      expect((await run(status('--wait', stage))).code).toBe(0)
    },
  )

  it('times out waiting for "ready" during a datastore restore, and names the machines that have not loaded the snapshot yet', async () => {
    lab().daemon.current = { ...readyStatus(), restore: { waitsFor: ['rack-2', 'rack-3'] } }
    const { code, stderr } = await runUntilTimeout(['--wait', 'ready'])
    expect(code).toBe(1)
    expect(stderr).toContain('the restore is still under way after 60 s: rack-2, rack-3 must still load')
    expect((await run(status())).stdout).toMatch(/^shop-12: a restore is under way, /)
  })

  it('waits for "ready" until the next daemon can restart without interrupting the shared address', async () => {
    lab().daemon.current = { ...readyStatus(), addressWaitsFor: 'a connection to rack-3' }
    const { code, stderr } = await runUntilTimeout(['--wait', 'ready'])
    expect(code).toBe(1)
    expect(stderr).toContain('rack-1 is ready, but still waits for a connection to rack-3 after 60 s')
    expect((await run(status('--wait', 'meshing'))).code).toBe(0)

    lab().daemon.current = { ...readyStatus(), addressWaitsFor: null }
    expect((await run(status('--wait', 'ready'))).code).toBe(0)
  })

  it('waits for the daemon to start, and then for the node to reach the requested lifecycle stage', async () => {
    await lab().stop()
    const waiting = run(status('--wait', 'ready'))
    const asked = vi.spyOn(lab().daemon, 'status')
    lab().daemon.current = formingStatus()
    await lab().start()
    await until(() => expect(asked.mock.calls.length).toBeGreaterThan(1))
    lab().daemon.setStatus(readyStatus())
    const { code, stdout } = await waiting
    expect(code).toBe(0)
    expect(stdout).toContain('is ready')
  })

  it('prints what the node is still waiting for, and the node’s warnings, if --timeout expires', async () => {
    const problem: StatusProblem = {
      code: 'mesh.unreachable',
      severity: 'warning',
      since: '2026-01-02T03:04:00.000Z',
      message: 'no mesh path to rack-2',
      hint: 'check UDP',
    }
    const warning: StatusProblem = { ...problem, severity: 'info', message: 'quiet' }
    const waitingFor = ['1 more machine: 2 of 3 are here (since 2026-01-02T03:04:20.000Z)']
    const forming = { ...formingStatus(), waitingFor, problems: [problem, warning] }
    lab().daemon.current = forming
    const { code, stdout, stderr } = await runUntilTimeout(['--wait', 'ready', '--timeout', '5m'])
    expect([code, stdout]).toEqual([1, ''])
    expect(stderr).toBe(`muster: rack-1 is founding, not ready, after 5 min
  waiting for 1 more machine: 2 of 3 are here, for 40 s
  warning: no mesh path to rack-2 (check UDP)
  hint: see \`muster status\`; allow more time with --timeout
`)
    const ran = await runUntilTimeout(['--wait', 'ready', '--json'])
    expect(ran.code).toBe(1)
    expect(documentOf(ran)).toMatchObject({ error: { code: 'MUSTER_E_NOT_REACHED' }, status: forming })
  })

  it('exits with 3 if no daemon responds before the timeout', async () => {
    await lab().stop()
    const { code, stderr } = await run(status('--wait', 'ready'), { timeout: AbortSignal.timeout(1) })
    expect(code).toBe(3)
    expect(stderr).toContain('no daemon answers')
  })

  it('exits with 1 and prints "the daemon no longer answers" at the timeout if the daemon stopped during the wait', async () => {
    lab().daemon.current = formingStatus()
    const over = new AbortController()
    const waiting = run(status('--wait', 'ready'), { timeout: over.signal })
    const asked = vi.spyOn(lab().daemon, 'status')
    await until(() => expect(asked.mock.calls.length).toBeGreaterThan(1))
    await lab().stop()
    let connections = 0
    const closingServer = createServer((socket) => {
      connections += 1
      socket.destroy()
    }).listen(lab().socket)
    await until(() => expect(connections).toBeGreaterThan(1))
    over.abort()
    const { code, stderr } = await waiting
    closingServer.close()
    expect(code).toBe(1)
    expect(stderr).toContain('rack-1 is founding, not ready, after 60 s')
    expect(stderr).toContain('the daemon no longer answers: no daemon answers at')
  })

  it('times out if the daemon accepts the connection but never responds', async () => {
    await lab().stop()
    const over = new AbortController()
    const unreachable = createServer(() => over.abort()).listen(lab().socket)
    const { code, stderr } = await run(status('--wait', 'ready'), { timeout: over.signal })
    unreachable.close()
    expect(code).toBe(3)
    expect(stderr).toContain('the daemon did not answer within 60 s')
  })
})

describe('muster status --watch', () => {
  it('does not reprint an unchanged status if stdout is not a terminal', async () => {
    lab().daemon.current = formingStatus()
    const stdout = new Screen()
    const end = new AbortController()
    const watching = run(status('--watch'), { stdout, leaving: end.signal })
    await until(() => expect(stdout.text).toContain('shop-12: forming'))
    const asked = vi.spyOn(lab().daemon, 'status')
    const later = formingStatus()
    lab().daemon.setStatus({ ...later, nodes: later.nodes.map((item) => ({ ...item, lastSeenMs: 9_999 })) })
    await until(() => expect(asked.mock.calls.length).toBeGreaterThan(1))
    lab().daemon.setStatus(readyStatus())
    await until(() => expect(stdout.text).toContain('shop-12: formed'))
    await lab().stop()
    await until(() => expect(stdout.text).toContain('no daemon answers'))
    end.abort()
    expect((await watching).code).toBe(0)
    expect(stdout.text.match(/^-- 2026-01-02 03:05:00Z$/gm)).toHaveLength(3)
    expect(stdout.text).not.toContain('\x1b')
  })

  it('redraws in place on a terminal, and truncates to the screen height', async () => {
    const ready = readyStatus()
    lab().daemon.current = { ...ready, nodes: Array.from({ length: 50 }, (_, index) => node(index)) }
    const stdout = new Screen(true, 100, 10)
    const end = new AbortController()
    const watching = run(status('--watch'), { stdout, leaving: end.signal })
    const drawings = (): string[] => stdout.text.split('\x1b[H').slice(1)
    await until(() => expect(drawings().length).toBeGreaterThan(1))
    end.abort()
    expect((await watching).code).toBe(0)
    for (const drawing of drawings()) {
      expect(drawing.split('\n')).toHaveLength(10)
      expect(drawing).toContain('… 52 more lines')
    }
    expect(stdout.text.split('\x1b[2J')).toHaveLength(2)
  })

  it('prints the full status on a terminal of unknown size', async () => {
    const stdout = new Screen(true, 0, 0)
    const end = new AbortController()
    const watching = run(status('--watch'), { stdout, leaving: end.signal })
    await until(() => expect(stdout.text).toContain('cluster 4f1d9a0c4f1d'))
    end.abort()
    await watching
    expect(stdout.text).toContain('this machine rack-1 (server, 10.86.0.1)')
  })

  it('exits with 3 if the user interrupts the command before the daemon has responded', async () => {
    await lab().stop()
    const stdout = new Screen()
    const end = new AbortController()
    const watching = run(status('--watch'), { stdout, leaving: end.signal })
    await until(() => expect(stdout.text).toContain('no daemon answers'))
    end.abort()
    expect((await watching).code).toBe(3)
  })
})

it.for(['', '--wait=ready', '--watch'])(
  '`muster status` with the options %j exits with 1 if the daemon returns an error',
  async (option) => {
    lab().daemon.status = () => {
      throw new Error('detail')
    }
    const { code, stderr } = await run(option === '' ? status() : status(option))
    expect([code, stderr]).toEqual([1, expect.stringContaining('the daemon failed to answer')])
  },
)

describe('`muster status` with invalid arguments', () => {
  it.each([
    ['--wait names a misspelt lifecycle stage', ['--wait', 'redy'], 'did you mean ready?'],
    ['--wait names an unknown lifecycle stage', ['--wait', 'happy'], 'the stages are discovering, founding'],
    ['--wait has no value', ['--wait'], 'argument missing'],
    ['--timeout has no unit', ['--wait', 'ready', '--timeout', '5'], '"5" is not a duration'],
    ['--timeout is negative', ['--wait', 'ready', '--timeout', '-5s'], '"-5s" is not a duration'],
    ['--timeout is zero', ['--wait', 'ready', '--timeout', '0s'], '"0s" is not a duration'],
    ['--timeout is too long', ['--wait', 'ready', '--timeout', '999h'], '"999h" is not a duration'],
    ['--timeout is given without --wait', ['--timeout', '5s'], '--wait ready'],
    ['--watch is combined with --wait', ['--watch', '--wait', 'ready'], 'cannot be used together'],
    ['--watch is combined with --json', ['--watch', '--json'], 'muster status --json'],
    ['an option is misspelt', ['--jsno'], 'Did you mean --json?'],
    ['a positional argument is given', ['extra'], 'too many arguments'],
  ])('exits with 2 and an explanation if %s', async (_, options, words) => {
    const { code, stderr } = await run(status(...options))
    expect(code).toBe(2)
    expect(stderr).toContain(words)
  })
})
