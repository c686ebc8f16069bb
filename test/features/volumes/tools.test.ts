/** Checks which failures of a program count as a failure of the job. */
import { expect, it } from 'vitest'
import { runTool, streamTool } from '../../../src/features/volumes/tools.ts'

const JOB = { signal: new AbortController().signal, isUrgent: true }
const outcomeOf = (running: Promise<unknown>) =>
  running.then(
    () => 'succeeds',
    () => 'fails',
  )

/** If the script fails, xargs exits with 123, which is its code for a partial result. */
it.for([
  ['a file vanishes while the app runs', true, 'echo vanished >&2; exit 1', 'succeeds'],
  ['a file vanishes although the app is stopped', false, 'echo vanished >&2; exit 1', 'fails'],
  ['the result is partial although the app is stopped', false, 'exit 1', 'fails'],
  ['another file is unreadable', true, 'echo vanished >&2; echo I/O error >&2; exit 1', 'fails'],
  ['it only warns about skipped data', true, 'echo skipped >&2', 'fails'],
  ['it warns about something else', true, 'echo slow >&2', 'succeeds'],
] as const)('whether a tool fails if %s', async ([, isLive, script, outcome]) => {
  const options = { ...JOB, isLive, failsOn: /skipped/, input: 'file' }
  expect(await outcomeOf(runTool('xargs', ['sh', '-c', script], options))).toBe(outcome)
})

it('a tool that dies silently fails, even while the app runs', async () => {
  expect(await outcomeOf(runTool('sh', ['-c', 'exit 2'], { ...JOB, isLive: true }))).toBe('fails')
})

it.for([
  ['echo data', 'succeeds'],
  ['echo data; exit 1', 'fails'],
  ['echo data; echo skipped >&2', 'fails'],
] as const)('the stream of `%s` %s', async ([script, outcome]) => {
  const chunks = streamTool('sh', ['-c', script], { ...JOB, failsOn: /skipped/ })
  expect(await outcomeOf(Array.fromAsync(chunks))).toBe(outcome)
})
