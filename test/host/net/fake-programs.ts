/** Replaces programs with shell scripts for the duration of a test. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { onTestFinished, vi } from 'vitest'
import { putFile, testDirectory } from '../../directories.ts'

/**
 * Sets the PATH to a directory that contains only these scripts, so that no real program can change this computer.
 * Returns a function that lists the calls so far. A script can keep its state in files named `$0.*`.
 */
export function fakePrograms(scripts: Readonly<Record<string, string>>): () => string[] {
  const directory = testDirectory()
  const log = putFile(join(directory, 'calls'), '')
  for (const [name, script] of Object.entries(scripts)) {
    putFile(join(directory, name), `#!/bin/sh\necho "${name} $*" >>${log}\n${script}\n`, 0o755)
  }

  vi.stubEnv('PATH', directory)
  onTestFinished(() => void vi.unstubAllEnvs())
  return () => readFileSync(log, 'utf8').split('\n').filter(Boolean)
}
