/** Writes secrets to stdout or stderr. The shell creates a redirected file with its umask, which is usually 022. */
import { fchmodSync, fstatSync } from 'node:fs'
import { CliError } from '../framework/errors.ts'
import type { Output } from './io.ts'

const OWNER_BITS = 0o700
const GROUP_AND_OTHER_BITS = 0o077

/** Writes text that contains a secret. If the output is a file, other users lose their access to the file first. */
export function writeSecret(output: Output, text: string): void {
  restrictToOwner(output)
  output.write(text)
}

/**
 * Makes the file behind an output accessible only to its owner. Terminals and pipes stay as they are.
 * @throws CliError if the file's permissions cannot be restricted
 */
export function restrictToOwner({ fd }: Output): void {
  if (fd === undefined || !isSharedFile(fd)) return

  try {
    fchmodSync(fd, fstatSync(fd).mode & OWNER_BITS)
  } catch {
    // The check below covers this failure, and also file systems that silently ignore the change.
  }
  if (!isSharedFile(fd)) return

  throw new CliError(
    'MUSTER_E_FILE',
    'the secret was not printed: the output goes to a file that other users can read, and its permissions cannot be changed',
    'redirect the output to a file that you own, on a file system with Unix permissions',
  )
}

function isSharedFile(fd: number): boolean {
  const stats = fstatSync(fd)
  return stats.isFile() && (stats.mode & GROUP_AND_OTHER_BITS) !== 0
}
