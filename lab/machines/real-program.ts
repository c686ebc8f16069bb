/** Reads the environment variables, such as K3S_BIN, that select real programs instead of fakes. */
import { accessSync, constants } from 'node:fs'
import { resolve } from 'node:path'

/** Returns the absolute path in the variable, or null if it is unset. Throws if the file is not accessible. */
export function fileIn(env: NodeJS.ProcessEnv, variable: string, mode = constants.X_OK): string | null {
  const value = env[variable] ?? ''
  if (value === '') return null
  accessSync(value, mode)
  // The path must be absolute, because commands on lab machines run in a different working directory.
  return resolve(value)
}
