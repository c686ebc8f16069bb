/** Real programs instead of fakes, from environment variables. */
import { accessSync, constants } from 'node:fs'
import { resolve } from 'node:path'

/** Null if the variable is not set. @throws if the file is missing */
export function fileIn(env: NodeJS.ProcessEnv, variable: string, mode = constants.X_OK): string | null {
  const value = env[variable] ?? ''
  if (value === '') return null
  accessSync(value, mode)
  // Lab machines have other working directories.
  return resolve(value)
}
