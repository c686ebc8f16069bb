/**
 * Builds the command line that re-executes muster. `process.execPath` is not enough: in the tarball it may be the
 * dynamic loader of the bundled C library.
 */
import { readFileSync } from 'node:fs'

export function ownCommandLine(): string[] {
  const [node = process.execPath, ...words] = readFileSync('/proc/self/cmdline', 'utf8')
    .split('\0')
    .slice(0, -1)
  const own = words.slice(0, words.length - (process.argv.length - 2))
  // A bare program name was resolved through our PATH, which the new process may not have.
  return [node.includes('/') ? node : process.execPath, ...own]
}
