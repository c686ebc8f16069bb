/**
 * Real programs, to compare their answers with the fakes'. Environment variables give their paths
 * (test/README.md); without them only the fakes run.
 */
import { spawnSync } from 'node:child_process'
import { fileIn } from '../../../../lab/machines/real-program.ts'
import type { ToolFake } from './fake.ts'

/** Null if the variable is not set. */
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
