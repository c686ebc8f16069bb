import { expect, it } from 'vitest'
import type { LogLine } from '../../src/host/observe/journal/log-line.ts'
import { eventually } from '../eventually.ts'
import { useDaemon } from './daemon.ts'
import { documentOf, run, Screen } from './run.ts'

const lab = useDaemon()
const logs = (...options: string[]): string[] => ['logs', '--socket', lab().socket, ...options]

const LINES: readonly LogLine[] = [
  {
    at: '2026-01-02T03:04:05.678Z',
    source: 'muster',
    level: 'warn',
    text: 'store.failed',
    fields: { message: 'no space left', tries: 2 },
  },
  { at: null, source: 'k3s', level: null, text: 'a stack\u001b[2J trace', fields: {} },
]
async function* lines(): AsyncGenerator<LogLine> {
  yield* LINES
}

it('`muster logs` prints the local daemon’s last log entries, one per line', async () => {
  await lab().start()
  lab().daemon.answers.set('rack-1', lines)
  const { code, stdout, stderr } = await run(logs())
  expect([code, stderr]).toEqual([0, ''])
  expect(stdout).toBe(`2026-01-02 03:04:05Z warn  store.failed message="no space left" tries=2
-                    a stack trace
`)
  expect(lab().daemon.peerRequests).toEqual([
    { node: null, question: { about: 'logs', of: 'muster', ageMs: null, lines: 200, follow: false } },
  ])
})

it('`muster logs NODE --all` prints the named machine’s logs, and labels each line as coming from muster or k3s', async () => {
  await lab().start()
  lab().daemon.answers.set('rack-3', lines)
  const { stdout } = await run(logs('rack-3', '--all', '--since', '1h'))
  expect(stdout).toMatch(/^2026-01-02 03:04:05Z muster warn .*\n- +k3s +a stack trace\n$/)
  expect(lab().daemon.peerRequests).toEqual([
    {
      node: 'rack-3',
      question: { about: 'logs', of: 'all', ageMs: 3_600_000, lines: 10_000, follow: false },
    },
  ])
})

it('`muster logs --json` prints all log entries as one JSON document, but prints one JSON object per entry with --follow', async () => {
  await lab().start()
  lab().daemon.answers.set('rack-1', lines)
  expect(documentOf(await run(logs('--json')))).toEqual({ apiVersion: 'muster/v1', lines: LINES })
  const { stdout } = await run(logs('--json', '--follow'))
  expect(
    stdout
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line)),
  ).toEqual(LINES)
})

it('`muster logs --follow` runs until it is interrupted', async () => {
  await lab().start()
  const leaving = new AbortController()
  const stdout = new Screen()
  let isAborted = false
  lab().daemon.answers.set('rack-1', async function* (_, signal) {
    yield LINES[0]
    await new Promise((resolve) => signal.addEventListener('abort', resolve))
    isAborted = true
  })
  const running = run(logs('--follow', '--k3s'), { leaving: leaving.signal, stdout })
  await eventually(() => expect(stdout.text).toContain('store.failed'))
  leaving.abort()
  expect((await running).code).toBe(0)
  await eventually(() => expect(isAborted).toBe(true))
})

it('`muster logs` exits with 1 if the named machine is unreachable, with 2 if an option is invalid, and with 3 if no daemon is running', async () => {
  expect((await run(logs())).code).toBe(3)
  await lab().start()
  const unreachable = await run(logs('rack-2'))
  expect([unreachable.code, unreachable.stderr]).toEqual([
    1,
    expect.stringContaining('rack-2 does not answer'),
  ])
  for (const wrong of [
    ['--since', 'yesterday'],
    ['--lines', '-1'],
    ['--lines', '1e9'],
    ['--k3s', '--all'],
  ])
    expect((await run(logs(...wrong))).code, wrong.join(' ')).toBe(2)
})

it.each([[[]], [['--json']]])(
  '`muster logs` without --follow fails if it is interrupted, with the flags %j',
  async (flags) => {
    await lab().start()
    const { code, stderr } = await run(logs(...flags), { leaving: AbortSignal.abort() })
    expect([code, stderr]).toEqual([1, expect.stringContaining('interrupted')])
  },
)
