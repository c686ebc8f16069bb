/**
 * The command line that starts this program again. `process.execPath` may name only the loader of the
 * tarball's own C library.
 */
import { readFileSync } from 'node:fs'

export function ownCommandLine(): string[] {
  const [node = process.execPath, ...words] = readFileSync('/proc/self/cmdline', 'utf8')
    .split('\0')
    .slice(0, -1)
  const own = words.slice(0, words.length - (process.argv.length - 2))
  // Found through our PATH, which the new process may lack.
  return [node.includes('/') ? node : process.execPath, ...own]
}
