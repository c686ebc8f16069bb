/** The commit that is being built. A tree without its history, as in a container's build, has none. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { execaSync } from 'execa'

export interface Commit {
  /** Eight digits of the hash, and `.dirty` after them if files have changed since. */
  readonly name: string
  /** UTC, as 20261226093000. */
  readonly time: string
  /** The number of commits in the clone, up to this commit. */
  readonly count: number
}

export function commitOf(root: string): Commit | null {
  // git would otherwise answer for a repository that this tree was unpacked into.
  if (!existsSync(join(root, '.git'))) return null
  const git = (...args: string[]): string =>
    execaSync('git', args, { cwd: root, env: { TZ: 'UTC' }, reject: false }).stdout ?? ''
  const time = git('log', '-1', '--format=%cd', '--date=format-local:%Y%m%d%H%M%S')
  if (time === '') return null
  const name = execaSync('sh', [join(import.meta.dirname, 'commit-name'), root]).stdout
  return { name, time, count: Number(git('rev-list', '--count', 'HEAD')) }
}

/**
 * A later commit sorts higher. The time comes first, because a shallow clone cannot count. The count orders
 * commits that a rebase made within one second.
 */
export const debianVersion = (version: string, commit: Commit | null): string =>
  commit === null ? version : `${version}+${commit.time}.${commit.count}.g${commit.name}`
