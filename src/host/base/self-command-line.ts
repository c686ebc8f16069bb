/**
 * Builds the command line that re-executes muster. `process.execPath` is not enough: in the release tarball, that path
 * may be the dynamic loader of the bundled C library.
 */
import { readFileSync } from 'node:fs'

export function selfCommandLine(): string[] {
  const [node = process.execPath, ...args] = readFileSync('/proc/self/cmdline', 'utf8')
    .split('\0')
    .slice(0, -1)
  // Drop muster's own arguments, which are those of `process.argv` after the executable and the script.
  const argsBeforeCommand = args.slice(0, args.length - (process.argv.length - 2))

  // Replace a bare program name with an absolute path, because the new process may have a different PATH.
  return [node.includes('/') ? node : process.execPath, ...argsBeforeCommand]
}
