import { Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { runProgram } from '../../../src/host/base/run-program.ts'

const shell = (script: string, options = {}) => runProgram('/bin/sh', ['-c', script], options)

it('a program that succeeds gives its output, and its warnings are no failure', async () => {
  const outcome = await shell('echo out; echo warning >&2')
  expect(outcome).toMatchObject({ ok: true, exitCode: 0, stdout: 'out', stderr: 'warning', why: '' })
})

it('a program that fails is explained by what it said, or else by how it ended', async () => {
  expect(await shell('echo full >&2; exit 3')).toMatchObject({ ok: false, exitCode: 3, why: 'full' })
  expect((await shell('exit 3')).why).toContain('exit code 3')
  expect(await shell('kill -9 $$')).toMatchObject({ exitCode: null, why: expect.stringContaining('SIGKILL') })
})

it.each([
  ['/no/such/program', 'ENOENT'],
  [import.meta.filename, 'EACCES'],
])('%s does not start, with %s', async (program, errno) => {
  const why = expect.stringContaining(errno)
  expect(await runProgram(program, [])).toMatchObject({ ok: false, exitCode: null, stdout: '', errno, why })
})

it('a program that hangs is ended by its timeout, or by the signal', async () => {
  expect(await runProgram('sleep', ['3600'], { timeoutMs: 1 })).toMatchObject({ ok: false, isTimedOut: true })
  const stopping = new AbortController()
  const running = runProgram('sleep', ['3600'], { signal: stopping.signal })
  stopping.abort()
  expect(await running).toMatchObject({ ok: false, isTimedOut: false })
})

it('a program reads text or a stream, and never waits for input that nobody gives', async () => {
  const inputs = ['string', Readable.from(['stream']), undefined]
  const outcomes = await Promise.all(inputs.map((input) => runProgram('head', ['-c', '6'], { input })))
  expect(outcomes.map(({ stdout }) => stdout)).toEqual(['string', 'stream', ''])
})

it('a program can be kept from the variables of this process', async () => {
  const env = { OWN: '1' }
  expect((await runProgram('/usr/bin/env', [], { env })).stdout).toContain('PATH=')
  expect((await runProgram('/usr/bin/env', [], { env, isEnvWhole: true })).stdout).toBe('OWN=1')
})

it('latin1 preserves the bytes of standard output, while standard error stays UTF-8', async () => {
  const options = { cwd: '/', input: Uint8Array.of(0xff, 0), encoding: 'latin1' } as const
  const { stdout, stderr } = await runProgram('sh', ['-c', 'pwd; cat; echo é >&2'], options)
  expect([stdout, stderr]).toEqual(['/\n\xff\0', 'é'])
})
