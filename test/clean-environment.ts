/**
 * Global setup of the quick suite. It hides the user's variables and home directory from the tests, so that a
 * proxy, a locale or a configuration file cannot change their results.
 */
import { accessSync, constants, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, isAbsolute, join } from 'node:path'

/** The variables of npm, Vitest and .ci/run, and those that select test cases or real programs. */
const KEPT =
  /^(PATH|CI|NODE_(ENV|COMPILE_CACHE)|MUSTER_(SUITE|TEST_REPORT|LAB_PROGRAM)|SNAPD_ROOT|\w+_BIN|(npm_|TEST|VITEST)\w*)$/

export function setup(): () => void {
  for (const name of Object.keys(process.env)) if (!KEPT.test(name)) delete process.env[name]
  const directories = process.env.PATH?.split(delimiter) ?? []
  process.env.PATH = directories.filter(isSearchable).join(delimiter)
  const home = mkdtempSync(join(tmpdir(), 'muster-home-'))
  process.env.HOME = home
  return () => rmSync(home, { recursive: true, force: true })
}

/** If the PATH has a directory that is not searchable, a missing program fails with EACCES instead of ENOENT. */
function isSearchable(directory: string): boolean {
  try {
    accessSync(directory, constants.X_OK)
    return isAbsolute(directory)
  } catch {
    return false
  }
}
