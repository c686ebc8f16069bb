import { expect, it } from 'vitest'
import { readStartTime } from '../../../src/host/base/processes.ts'
import { ResidentShell } from '../../../src/host/base/resident-shell.ts'
import { eventually } from '../../eventually.ts'

const shell = new ResidentShell()
const run = (program: string, args: string[], timeoutMs = 20_000) =>
  shell.run(program, args, { PATH: '/usr/bin:/bin' }, timeoutMs)
const parent = async (): Promise<number> => Number((await run('sh', ['-c', 'echo $PPID'])).stdout)

it('the persistent shell through which the daemon runs programs returns the output and exit code of each program', async () => {
  const first = await parent()
  const outcome = await run('sh', ['-c', 'cat; echo out; echo err >&2; exit 3'])
  expect(outcome).toMatchObject({ ok: false, exitCode: 3, stdout: 'out', stderr: 'err' })
  expect(await parent()).toBe(first)
  expect(first).not.toBe(process.pid)
})

it.for([' $(id) `id` \\ "; *', '', 'two\n\nlines'])(
  'the daemon’s persistent subprocess shell passes the argument %j to a program without expanding or changing it',
  async (word) => {
    expect((await run('printf', ['<%s>', word, 'end'])).stdout).toBe(`<${word}><end>`)
  },
)

it('the persistent shell through which the daemon runs programs reports a missing or non-executable program with the same error as a direct spawn', async () => {
  expect((await run('muster-missing', [])).errno).toBe('ENOENT')
  expect((await run(import.meta.filename, [])).errno).toBe('EACCES')
})

it('the persistent shell through which the daemon runs programs still works after a program hangs or kills the shell', async () => {
  const [hung, other] = await Promise.all([run('sleep', ['60'], 100), run('true', [])])
  expect([hung.isTimedOut, other.ok]).toEqual([true, true])
  const killed = await run('sh', ['-c', `kill -KILL ${await parent()}`])
  expect(killed).toMatchObject({ exitCode: null, isTimedOut: false })
  expect((await run('echo', ['again'])).stdout).toBe('again')
})

it('the persistent shell is replaced, and the old one exits, if the environment changes', async () => {
  const before = await parent()
  const outcome = await shell.run('sh', ['-c', 'echo $WORD'], { PATH: '/usr/bin:/bin', WORD: 'new' }, 20_000)
  expect(outcome.stdout).toBe('new')
  await eventually(() => expect(readStartTime(before)).toBeNull())
})

it('a failure to start the persistent shell is reported as the program’s failure, and the next call works', async () => {
  const env = { PATH: '/usr/bin:/bin', TOO_LONG: 'x'.repeat(4 * 2 ** 20) }
  expect(await shell.run('true', [], env, 20_000)).toMatchObject({ ok: false, errno: 'E2BIG' })
  expect((await run('echo', ['again'])).stdout).toBe('again')
})
