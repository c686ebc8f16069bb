/** Whoever typed the command, also behind sudo: keys, contexts and images are theirs, and not root's. */
import { existsSync, lchownSync, mkdirSync, realpathSync } from 'node:fs'
import { dirname } from 'node:path'
import { runProgram } from '../../host/base/run-program.ts'
import type { Io } from '../terminal/io.ts'
import { type ClusterContexts, type ContextsChange, changeContexts } from './contexts-file.ts'
import { contextsPath } from './contexts-path.ts'

export interface Person {
  /** Null if the command runs as the person. */
  readonly behindSudo: Account | null
  /** Their contexts.yaml. Keys that muster makes for them lie beside it. */
  readonly contexts: string
}

interface Account {
  readonly name: string
  readonly uid: number
  readonly gid: number
  readonly home: string
}

export async function personOf({ env }: Pick<Io, 'env'>): Promise<Person> {
  const named = process.getuid?.() === 0 ? env.SUDO_USER || env.DOAS_USER || env.PKEXEC_UID : undefined
  const behindSudo = named ? await accountOf(named) : null
  const own = behindSudo === null ? env : { ...env, HOME: behindSudo.home }
  return { behindSudo, contexts: contextsPath({ env: own }) }
}

/** getent also knows the accounts of LDAP and its like. */
async function accountOf(named: string): Promise<Account | null> {
  const { ok, stdout } = await runProgram('getent', ['passwd', '--', named])
  const [name = '', , uid, gid, , home = ''] = stdout.split(':')
  return ok && uid !== '0' ? { name, uid: Number(uid), gid: Number(gid), home } : null
}

/** Makes a file that root has just written theirs. */
export function giveTo({ behindSudo }: Person, path: string): void {
  if (behindSudo !== null) lchownSync(path, behindSudo.uid, behindSudo.gid)
}

/** Also the folders above it that are missing: a ~/.config of root's would break their desktop. */
export function makeFolderFor(person: Person, path: string): void {
  if (existsSync(path)) return
  makeFolderFor(person, dirname(path))
  mkdirSync(path, { mode: 0o700 })
  giveTo(person, path)
}

export async function changeContextsOf(
  person: Person,
  change: (sites: ClusterContexts) => ContextsChange,
): Promise<void> {
  makeFolderFor(person, dirname(person.contexts))
  await changeContexts(person.contexts, change)
  giveTo(person, realpathSync(person.contexts))
}
