/**
 * Runs real programs, so that tests can compare their output with that of the fakes. Environment variables give the
 * programs' paths (see test/README.md). If the variables are unset, only the fakes run.
 */
import { spawnSync } from 'node:child_process'
import { fileIn } from '../../../../lab/machines/real-program.ts'
import type { ToolFake } from './fake.ts'

/** Returns the program at the path in the environment variable, or null if the variable is not set. */
export function realProgram(variable: string): ToolFake | null {
  const path = fileIn(process.env, variable)
  return path === null ? null : programAt(path)
}

/** Returns null if the program is not installed. */
export const installedProgram = (name: string): ToolFake | null =>
  spawnSync('sh', ['-c', `command -v ${name}`]).status === 0 ? programAt(name) : null

export const programAt =
  (path: string): ToolFake =>
  (args) => {
    const { status, stdout, stderr, error } = spawnSync(path, args, { encoding: 'utf8' })
    if (error !== undefined) throw error
    return { exitCode: status ?? -1, stdout, stderr }
  }
