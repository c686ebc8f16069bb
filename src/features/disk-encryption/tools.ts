/** Runs cryptsetup, clevis, jose and tang. Secrets go by standard input or by files in memory, never by arguments. */
import { mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { type RunProgramOptions, runProgram } from '../../host/base/run-program.ts'
import { EncryptionError } from '../../host/os/encrypted-layout/errors.ts'

const TOOL_MS = 120_000

/** Without this process's proxy, which the boot does not have either. @returns its output */
export async function runTool(
  program: string,
  args: readonly string[],
  options: RunProgramOptions = {},
): Promise<string> {
  const env = { PATH: '/usr/sbin:/usr/bin:/sbin:/bin:/usr/libexec', ...options.env }
  const { ok, stdout, why, errno } = await runProgram(program, args, {
    timeoutMs: TOOL_MS,
    ...options,
    env,
    isEnvWhole: true,
  })
  if (ok) return stdout
  if (errno === 'ENOENT') throw new EncryptionError(`there is no ${program}`, 'install it')
  throw new EncryptionError(
    `${program}: ${why.replace(`${program}: `, '').replaceAll('\n', ' ').slice(0, 200)}`,
  )
}

export async function inFolder<T>(parent: string, use: (folder: string) => Promise<T>): Promise<T> {
  const folder = await mkdtemp(join(parent, 'work-'))
  return await use(folder).finally(() => rm(folder, { recursive: true }))
}
