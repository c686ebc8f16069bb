/** Apart from contexts-file.ts: every verb needs the path, few the YAML parser. */
import { homedir } from 'node:os'
import { join } from 'node:path'
import type { Io } from '../terminal/io.ts'

export const contextsPath = ({ env }: Pick<Io, 'env'>): string =>
  env.MUSTER_CONTEXTS ||
  join(env.XDG_CONFIG_HOME || join(env.HOME || '/', '.config'), 'muster', 'contexts.yaml')

/** For files and `--key=~/…`, where shells do not. */
export const expandHome = (path: string, home = homedir()): string => path.replace(/^~(?=\/)/, home)
