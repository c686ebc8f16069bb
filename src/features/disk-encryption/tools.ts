/** Runs cryptsetup, Clevis, jose and Tang. Secrets are passed on stdin or in tmpfs files, never as arguments. */
import { mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { type RunProgramOptions, runProgram } from '../../host/base/run-program.ts'
import { EncryptionError } from '../../host/os/encrypted-layout/errors.ts'

const TOOL_TIMEOUT_MS = 120_000

/**
 * Runs a program and returns its stdout. The program does not inherit variables such as HTTP_PROXY, so that a test of
 * disk unlocking behaves like the real unlock at boot.
 */
export async function runTool(
  binary: string,
  args: readonly string[],
  options: RunProgramOptions = {},
): Promise<string> {
  const env = { PATH: '/usr/sbin:/usr/bin:/sbin:/bin:/usr/libexec', ...options.env }
  const {
    ok,
    stdout,
    why: reason,
    errno,
  } = await runProgram(binary, args, {
    timeoutMs: TOOL_TIMEOUT_MS,
    ...options,
    env,
    isEnvWhole: true,
  })

  if (ok) return stdout
  if (errno === 'ENOENT') throw new EncryptionError(`${binary} is not installed`, `install ${binary}`)
  throw new EncryptionError(
    `the program ${binary} failed: ${reason.replace(`${binary}: `, '').replaceAll('\n', ' ').slice(0, 200)}`,
  )
}

export async function withTempDirectory<T>(parent: string, use: (folder: string) => Promise<T>): Promise<T> {
  const folder = await mkdtemp(join(parent, 'work-'))
  return await use(folder).finally(() => rm(folder, { recursive: true }))
}
