/** Locates the installed documentation files, so that hints can refer to them. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'

/** The documentation directory relative to this code: in a system package, in the npm package, and in a checkout. */
const MANUAL_DIRECTORIES = ['../../share/doc/muster', '..', '../..']

export function manualPath(name: string): string {
  const candidates = MANUAL_DIRECTORIES.map((directory) => join(import.meta.dirname, directory, name))
  return candidates.find((path) => existsSync(path)) ?? `${name} in muster’s manual`
}
