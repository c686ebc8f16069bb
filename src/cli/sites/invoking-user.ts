/** Identifies the invoking user, even under sudo, so that the files which the CLI creates are not owned by root. */
import { existsSync, lchownSync, mkdirSync, realpathSync } from 'node:fs'
import { dirname } from 'node:path'
import { runProgram } from '../../host/base/run-program.ts'
import type { Io } from '../terminal/io.ts'
import { type ClusterContexts, type ContextsChange, changeContexts } from './contexts-file.ts'
import { contextsPath } from './contexts-path.ts'

export interface InvokingUser {
  /** The account that invoked sudo, doas or pkexec, or null if none of them was used. */
  readonly sudoAccount: Account | null
  /** The path of the user's contexts.yaml. Generated keys are stored in the same directory. */
  readonly contextsPath: string
}

interface Account {
  readonly name: string
  readonly uid: number
  readonly gid: number
  readonly home: string
}

export async function findInvokingUser({ env }: Pick<Io, 'env'>): Promise<InvokingUser> {
  const invokingUser = process.getuid?.() === 0 ? env.SUDO_USER || env.DOAS_USER || env.PKEXEC_UID : undefined
  const sudoAccount = invokingUser ? await lookUpAccount(invokingUser) : null
  const userEnv = sudoAccount === null ? env : { ...env, HOME: sudoAccount.home }
  return { sudoAccount, contextsPath: contextsPath({ env: userEnv }) }
}

/** Looks up an account with getent, which also covers directory services such as LDAP. */
async function lookUpAccount(nameOrUid: string): Promise<Account | null> {
  const { ok, stdout } = await runProgram('getent', ['passwd', '--', nameOrUid])
  const [name = '', , uid, gid, , home = ''] = stdout.split(':')
  return ok && uid !== '0' ? { name, uid: Number(uid), gid: Number(gid), home } : null
}

/** Transfers ownership of a file to the user who invoked sudo. */
export function chownToUser({ sudoAccount }: InvokingUser, path: string): void {
  if (sudoAccount !== null) lchownSync(path, sudoAccount.uid, sudoAccount.gid)
}

/**
 * Creates a directory and its missing parents, owned by the user who ran sudo. A root-owned ~/.config would break that
 * user's other programs.
 */
export function makeUserDirectory(user: InvokingUser, path: string): void {
  if (existsSync(path)) return
  makeUserDirectory(user, dirname(path))
  mkdirSync(path, { mode: 0o700 })
  chownToUser(user, path)
}

export async function changeUserContexts(
  user: InvokingUser,
  change: (sites: ClusterContexts) => ContextsChange,
): Promise<void> {
  makeUserDirectory(user, dirname(user.contextsPath))
  await changeContexts(user.contextsPath, change)
  chownToUser(user, realpathSync(user.contextsPath))
}
