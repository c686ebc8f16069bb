import { once } from 'node:events'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { expect, it } from 'vitest'
import { runProgram, runProgramSync, streamProgram } from '../../../src/host/base/run-program.ts'
import { startProgram } from '../../../src/host/base/start-program.ts'

const shell = (script: string, options = {}) => runProgram('/bin/sh', ['-c', script], options)

it('runProgram returns the output of a successful program, even if it writes to stderr', async () => {
  const outcome = await shell('echo out; echo warning >&2')
  expect(outcome).toMatchObject({ ok: true, exitCode: 0, stdout: 'out', stderr: 'warning', why: '' })
})

it('runProgram returns a failed program’s stderr as the failure reason, or the exit code or signal if stderr is empty', async () => {
  expect(await shell('echo full >&2; exit 3')).toMatchObject({ ok: false, exitCode: 3, why: 'full' })
  expect((await shell('exit 3')).why).toContain('exit code 3')
  expect(await shell('kill -9 $$')).toMatchObject({ exitCode: null, why: expect.stringContaining('SIGKILL') })
})

it.each([
  ['a missing program', '/no/such/program', 'ENOENT'],
  ['a file that is not executable', import.meta.filename, 'EACCES'],
])('runProgram reports $2 when asked to start %s', async (_, program, errno) => {
  const why = expect.stringContaining(errno)
  expect(await runProgram(program, [])).toMatchObject({ ok: false, exitCode: null, stdout: '', errno, why })
})

it('runProgram kills a hung program on timeout or abort', async () => {
  expect(await runProgram('sleep', ['3600'], { timeoutMs: 1 })).toMatchObject({ ok: false, isTimedOut: true })
  const stopping = new AbortController()
  const running = runProgram('sleep', ['3600'], { signal: stopping.signal })
  stopping.abort()
  expect(await running).toMatchObject({ ok: false, isTimedOut: false })
})

it('runProgram passes a string or stream to stdin, and closes stdin if there is no input', async () => {
  const inputs = ['string', Readable.from(['stream']), undefined]
  const outcomes = await Promise.all(inputs.map((input) => runProgram('head', ['-c', '6'], { input })))
  expect(outcomes.map(({ stdout }) => stdout)).toEqual(['string', 'stream', ''])
})

it('runProgram passes only the given environment variables to the program if isEnvWhole is set', async () => {
  const env = { OWN: '1' }
  expect((await runProgram('/usr/bin/env', [], { env })).stdout).toContain('PATH=')
  expect((await runProgram('/usr/bin/env', [], { env, isEnvWhole: true })).stdout).toBe('OWN=1')
})

it('runProgram runs a program in the given directory and with the given input', async () => {
  const options = { cwd: '/', input: Buffer.from('é') }
  const { stdout, stderr } = await runProgram('sh', ['-c', 'pwd; cat; echo é >&2'], options)
  expect([stdout, stderr]).toEqual(['/\né', 'é'])
})

it('runProgram returns only the start of a program’s output if the output exceeds the size limit', async () => {
  expect(await shell('echo 123456', { outputMax: 3 })).toMatchObject({ ok: false, stdout: '123' })
})

it.each([
  ['omits the program’s stderr if mergesStderr is off', false, ['out'], 'error'],
  ['includes the program’s stderr if mergesStderr is on', true, ['error', 'out'], ''],
])('the output stream of streamProgram %s', async (_, mergesStderr, lines, stderr) => {
  const { output, ended } = streamProgram('sh', ['-c', 'echo out; echo error >&2; exit 3'], {
    mergesStderr,
  })
  expect((await text(output)).trim().split('\n').sort()).toEqual(lines)
  expect(await ended).toMatchObject({ exitCode: 3, stdout: '', stderr })
})

it('streamProgram ends the output stream and reports a failure if the program does not exist or the caller stops the program', async () => {
  const missing = streamProgram('/no/such/program', [], { mergesStderr: true })
  expect([await text(missing.output), (await missing.ended).errno]).toEqual(['', 'ENOENT'])
  const sleeping = streamProgram('sleep', ['3600'])
  sleeping.stop()
  expect([await text(sleeping.output), (await sleeping.ended).ok]).toEqual(['', false])
})

it('startProgram reports the exit code, the signal after an abort, or why the program did not start', async () => {
  const stdio = ['ignore', 'ignore', 'ignore', 'pipe'] as const
  const reading = startProgram('sh', ['-c', 'read code <&3; exit $code'], { stdio })
  expect(reading.exit()).toBeNull()
  reading.input?.end('7\n')
  const aborted = startProgram('sleep', ['3600'], { stdio, signal: AbortSignal.abort() })
  const missing = startProgram('/no/such/program', [], { stdio })
  expect(await Promise.all([reading.ended, aborted.ended, missing.ended])).toMatchObject([
    { exitCode: 7 },
    { signal: 'SIGTERM', startError: null },
    { startError: { code: 'ENOENT' } },
  ])
})

it('a program that ignores SIGTERM is killed after the grace period', async () => {
  const cancel = new AbortController()
  const script = 'trap "" TERM; echo ready; exec sleep 600'
  const { output, ended } = streamProgram('sh', ['-c', script], { signal: cancel.signal, graceMs: 50 })
  await once(output, 'data')
  cancel.abort()
  expect(await ended).toMatchObject({ ok: false, why: expect.stringContaining('forcefully terminated') })
})

it('runProgramSync ends a hung program after its timeout', () => {
  expect(runProgramSync('sleep', ['600'], { timeoutMs: 50 })).toMatchObject({ ok: false, isTimedOut: true })
})

it('startProgram reports the exit code, not a write error, if the program exits without reading its input', async () => {
  const program = startProgram('sh', ['-c', 'exit 3'], { stdio: ['pipe', 'ignore', 'ignore'] })
  const writeError = await new Promise((resolve) => program.input?.write(Buffer.alloc(4 * 2 ** 20), resolve))
  expect(writeError).toBeInstanceOf(Error)
  expect(await program.ended).toMatchObject({ exitCode: 3, startError: null })
})
