/**
 * Extracts a container archive into an OCI layout for bootc and rpm-ostree. Their library, ostree-ext, reads as the
 * user `nobody` and confuses images with the same name, so each image gets its own directory.
 */

import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../shell.ts'
import type { StageTarget } from '../slot-engine.ts'

const CACHE_DIRECTORY = '/var/cache/muster'
/**
 * A shell script that extracts a container archive into a mode 700 directory, as its layers contain /etc/shadow. It
 * first deletes all earlier layouts.
 *
 * `$0` is the archive, `$1` is the layout's directory, and `${1%/*}` is the parent of that directory.
 */
const UNPACK_SCRIPT = `
set -e
mkdir -p "\${1%/*}"
rm -rf "\${1%/*}"/os-*
mkdir -m 700 "$1"
tar -C "$1" --no-same-owner -xf "$0"
chmod 700 "$1"
chown -R nobody "$1"
`

export const ociLayoutPath = ({ digest }: StageTarget, parentDirectory = CACHE_DIRECTORY): string =>
  `${parentDirectory}/os-${digest.slice(0, 16)}`

export async function withOciLayout<T>(
  shell: Shell,
  target: StageTarget,
  action: (layout: string) => Promise<T>,
  parentDirectory = CACHE_DIRECTORY,
): Promise<T> {
  const layout = ociLayoutPath(target, parentDirectory)
  try {
    await runOrThrow(shell, 'sh', ['-c', UNPACK_SCRIPT, target.path ?? '', layout], {
      timeoutMs: STAGE_TIMEOUT_MS,
    })
    return await action(layout)
  } finally {
    await runOrThrow(shell, 'rm', ['-rf', layout])
  }
}
