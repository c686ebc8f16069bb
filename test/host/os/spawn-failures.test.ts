import childProcess, { type ChildProcess, type SpawnOptions } from 'node:child_process'
import { existsSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { processIdentity } from '../../../src/host/base/processes.ts'
import { startGatedProcess } from '../../../src/host/os/guarded-commands/gated-process.ts'
import { startHealthChecks } from '../../../src/host/os/rollout-step/health-checks.ts'
import { defined } from '../../defined.ts'
import { useEmptyDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'

const root = useEmptyDirectory()
const missing = join(root, 'missing')
const STREAMS = ['ignore', 'ignore', 'ignore'] as const
const { spawn } = childProcess

function replaceNextSpawn(
  replacement: (program: string, args: readonly string[], options: SpawnOptions) => ChildProcess,
): void {
  const spy = vi.spyOn(childProcess, 'spawn').mockImplementationOnce(replacement)
  syncBuiltinESMExports()
  onTestFinished(() => {
    spy.mockRestore()
    syncBuiltinESMExports()
  })
}

it('a guarded command whose shell cannot start fails with the reason', async () => {
  await expect(startGatedProcess(['true'], STREAMS, { cwd: missing })).rejects.toMatchObject({
    code: 'ENOENT',
  })
})

it('a guarded command does not run if its shell is killed right after its start', async () => {
  replaceNextSpawn((program, args, options) => {
    const child = spawn(program, args, options)
    child.kill('SIGKILL')
    while (processIdentity(defined(child.pid)) !== null) child.kill('SIGKILL')
    return child
  })

  expect(await startGatedProcess(['touch', missing], STREAMS)).toBeNull()
  expect(existsSync(missing)).toBe(false)
})

it('a health check whose shell cannot start counts as failed, and passes at the next attempt', async () => {
  replaceNextSpawn((_, args, options) => spawn(missing, args, options))
  const health = startHealthChecks({ commands: ['true'], timeoutMs: 120_000, env: {}, pauseMs: 0 })
  onTestFinished(() => health.stop())

  await eventually(() => expect(health.failure()).toBe(`true does not run: spawn ${missing} ENOENT`))
  await eventually(() => expect(health.failure()).toBeNull())
})
