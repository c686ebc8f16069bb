/** Identifies the caller of a k3s server, by client certificate or password. */
import type { IncomingMessage } from 'node:http'
import { type Caller, certified } from '../kubernetes/access.ts'

export interface K3sPasswords {
  /** The password of the user `server`, which may fetch the CAs and join as a server. */
  readonly server: string
  /** The password of the user `node`, which may join as an agent. */
  readonly node: string
}

export const SERVER = 'k3s:server'
export const AGENT = 'k3s:agent'

/**
 * Returns `wrong` for an invalid password or certificate, and null if there is neither. The password is checked
 * first.
 */
export function callerOf(request: IncomingMessage, passwords: K3sPasswords): Caller | 'wrong' | null {
  const { authorization } = request.headers
  if (authorization === undefined) return certified(request)
  const [, encoded] = /^Basic (\S+)$/.exec(authorization) ?? []
  const [, user, password] =
    /^([^:]*):([\s\S]*)$/.exec(Buffer.from(encoded ?? '', 'base64').toString('utf8')) ?? []
  if (user === 'server' && password === passwords.server) return { user, groups: [SERVER] }
  if (user === 'node' && password === passwords.node) return { user, groups: [AGENT] }
  return 'wrong'
}
