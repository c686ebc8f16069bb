import { open } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { runOrThrow, systemShell } from '../../../src/host/os/shell.ts'
import { testDirectory } from '../../directories.ts'

it('muster kills an OS update tool and its child processes as soon as the tool’s timeout expires', async () => {
  const directory = testDirectory()
  const shell = systemShell({ env: process.env, markerDirectory: directory })
  const fifo = join(directory, 'fifo')
  await runOrThrow(shell, 'mkfifo', [fifo])

  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'], fakeNodeBuiltins: true })
  onTestFinished(() => void vi.useRealTimers())
  const running = shell.run('sh', ['-c', 'sleep 600 >"$0" & wait', fifo], { timeoutMs: 100 })
  // The FIFO opens when the child has started, and reaches its end when the child has exited.
  await using childOutput = await open(fifo)
  // The clock stops at the timeout, so a kill that is scheduled any later never happens.
  vi.advanceTimersByTime(100)
  await expect(running).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_ADAPTER' })
  expect(await childOutput.readFile('utf8')).toBe('')
})

it('muster captures the final error message of an OS update tool even after 5 MB of other output on stderr', async () => {
  const shell = systemShell({ env: process.env, markerDirectory: tmpdir() })
  const script = 'head -c 5000000 /dev/zero | tr "\\0" . >&2; echo the disk is full >&2; echo {}; exit 1'
  const { exitCode, stdout, stderr } = await shell.run('sh', ['-c', script])
  expect([exitCode, stdout]).toEqual([1, '{}\n'])
  expect(stderr).toMatch(/\.the disk is full\n$/)
})

it('an OS update script that muster runs can open /dev/stdin, /dev/stdout and /dev/stderr', async () => {
  const shell = systemShell({ env: process.env, markerDirectory: tmpdir() })
  const script =
    'set -e; cat /dev/stdin >/dev/stdout; echo before >&2; echo sorry >/dev/stderr; echo after >&2; exit 4'
  expect(await shell.run('sh', ['-c', script], { input: 'asked' })).toEqual({
    exitCode: 4,
    stdout: 'asked',
    stderr: 'sorry\nafter\n',
  })
})

it.each([
  'initializing source docker://os:v2: reading manifest v2: toomanyrequests: You have reached your pull rate limit.',
  'error: Fetching manifest: received unexpected HTTP status: 429 Too Many Requests',
])(
  'muster suggests registry credentials or a mirror if an OS update tool fails with the rate-limit error "%s"',
  async (output) => {
    const shell = systemShell({ env: process.env, markerDirectory: tmpdir() })
    const result = runOrThrow(shell, 'sh', ['-c', `echo '${output}' >&2; exit 1`])
    await expect(result).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_SOURCE',
      hint: expect.stringMatching(/registry credentials .* mirror/),
    })
  },
)
