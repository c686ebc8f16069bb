/** Finds the files of an installed muster package. */

import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** Glob patterns for the files that a muster package installs, relative to its prefix (see scripts/build.ts). */
export const INSTALLED_FILE_PATTERNS = [
  'bin/{muster,agent-provider-muster}',
  'lib/muster/**',
  'lib/systemd/system/muster{,-rendezvous,-user-data}.service',
  'lib/systemd/system/cloud-init.target.d/muster.conf',
  'lib/systemd/system-preset/00-muster.preset',
  'share/{muster,doc/muster}/**',
  'share/man/man1/muster{,-*}.1.gz',
  'share/bash-completion/completions/muster',
  'share/zsh/*/_muster',
  'share/fish/vendor_completions.d/muster.fish',
]

/** Returns the prefix, such as /usr, of an installed package. Returns null for a checkout or the npm package. */
export function installationPrefix(entryScript: string): string | null {
  const prefix = dirname(dirname(dirname(entryScript)))
  const isPackaged =
    entryScript === join(prefix, 'lib/muster/muster.mjs') && existsSync(join(prefix, 'bin/muster'))
  return isPackaged ? prefix : null
}
