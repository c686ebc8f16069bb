/** Locates contexts.yaml. This is separate from contexts-file.ts, so that most commands do not load the YAML parser. */
import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { UsageError } from '../framework/errors.ts'
import type { Io } from '../terminal/io.ts'

export const contextsPath = ({ env }: Pick<Io, 'env'>): string =>
  env.MUSTER_CONTEXTS ||
  join(env.XDG_CONFIG_HOME || join(env.HOME || '/', '.config'), 'muster', 'contexts.yaml')

/** Returns the path for a command that reads the file. A mistyped variable must not look like an empty list. */
export function existingContextsPath({ env }: Pick<Io, 'env'>): string {
  if (!env.MUSTER_CONTEXTS || existsSync(env.MUSTER_CONTEXTS)) return contextsPath({ env })
  throw new UsageError(
    `MUSTER_CONTEXTS names ${env.MUSTER_CONTEXTS}, which does not exist`,
    'correct the variable, or create the file with `muster context add`',
  )
}

/** Expands a leading `~`, which the shell does not do inside files or in `--key=~/…`. */
export const expandHome = (path: string, home = homedir()): string => path.replace(/^~(?=\/)/, home)
