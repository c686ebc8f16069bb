/** Locates contexts.yaml. This is separate from contexts-file.ts, so that most commands do not load the YAML parser. */
import { homedir } from 'node:os'
import { join } from 'node:path'
import type { Io } from '../terminal/io.ts'

export const contextsPath = ({ env }: Pick<Io, 'env'>): string =>
  env.MUSTER_CONTEXTS ||
  join(env.XDG_CONFIG_HOME || join(env.HOME || '/', '.config'), 'muster', 'contexts.yaml')

/** Expands a leading `~`, which the shell does not do inside files or in `--key=~/…`. */
export const expandHome = (path: string, home = homedir()): string => path.replace(/^~(?=\/)/, home)
