/**
 * The k3s supervisor API, which shares the API server's port. Requests need a password or a client certificate, except
 * for /ping, /cacerts and local requests for /db/info.
 */
import type { IncomingMessage } from 'node:http'
import * as z from 'zod'
import { errorText } from '../../src/core/base/error-text.ts'
import { releasesWithMissingFeature } from '../../src/core/kubernetes/releases.ts'
import { type Caller, isOneOf, NODE } from '../kubernetes/access.ts'
import { apiServers } from '../kubernetes/api-servers.ts'
import { buildInfo, isBefore } from '../kubernetes/build-info.ts'
import { NODES } from '../kubernetes/objects.ts'
import { sign } from '../kubernetes/pki.ts'
import { failed, type HttpAnswer, json, text } from '../kubernetes/response.ts'
import { AGENT, callerOf, SERVER } from './access.ts'
import { authorityOf, bootstrapKey } from './authorities.ts'
import { type K3sServerState, saveBootstrap } from './cluster-state.ts'
import { ensurePassword } from './node-password.ts'
import { writePasswd } from './passwd.ts'
import { saveSnapshot } from './snapshot.ts'

/** Handles a supervisor API request. Returns null for any other path. */
export async function supervise(
  state: K3sServerState,
  request: IncomingMessage,
  path: string,
  body: string,
): Promise<HttpAnswer | null> {
  const { authorities } = state
  if (path === '/ping') return text('pong')
  if (path === '/cacerts') return text(authorityOf(authorities, 'server-ca').crt)
  const needed = path === '/db/info' || path === '/db/snapshot' ? [SERVER] : SUPERVISED[path]
  // Old releases forward these paths to the API server, which does not know them.
  const isMissing =
    (path === '/v1-k3s/readyz' && isBefore(22)) ||
    (path === '/v1-k3s/token' && releasesWithMissingFeature('token-rotation', buildInfo.version) !== null)
  if (needed === undefined || isMissing) return null
  const isLocal = request.socket.remoteAddress?.endsWith('127.0.0.1') === true
  const caller = callerOf(request, state.passwords)
  if (!(path === '/db/info' && isLocal)) {
    if (caller === null || caller === 'wrong') return failed(401, 'Unauthorized', 'not authorized')
    if (!isOneOf(caller, needed)) return failed(403, 'Forbidden', 'forbidden')
  }
  switch (path) {
    case '/db/info':
      return databaseInfo(state)
    case '/db/snapshot':
      return json(await saveSnapshot(state, body))
    case '/v1-k3s/server-bootstrap':
      // Only servers with embedded etcd serve the CAs on this route.
      return state.member === null ? failed(400, 'BadRequest', 'etcd disabled') : json(authorities)
    case '/v1-k3s/readyz':
      return state.isApiUp ? text('ok') : failed(503, 'ServiceUnavailable', 'runtime core not ready')
    case '/v1-k3s/config':
      return json({ ...state.settings.critical, Version: buildInfo.version })
    case '/v1-k3s/apiservers':
      return json(await apiServers(state.etcd))
    case '/v1-k3s/token':
      return rotate(state, body)
    case '/v1-k3s/server-ca.crt':
      return text(authorityOf(authorities, 'server-ca').crt)
    case '/v1-k3s/client-ca.crt':
      return text(authorityOf(authorities, 'client-ca').crt)
    default:
      return caller === null || caller === 'wrong' ? null : nodeCertificate(state, request, caller)
  }
}

const AGENTS = [AGENT, NODE]
const SUPERVISED: Readonly<Record<string, readonly string[]>> = {
  '/v1-k3s/server-bootstrap': [SERVER],
  '/v1-k3s/token': [SERVER],
  '/v1-k3s/readyz': AGENTS,
  '/v1-k3s/config': [...AGENTS, SERVER],
  '/v1-k3s/apiservers': AGENTS,
  '/v1-k3s/server-ca.crt': AGENTS,
  '/v1-k3s/client-ca.crt': AGENTS,
  '/v1-k3s/client-kubelet.crt': AGENTS,
}

async function databaseInfo(state: K3sServerState): Promise<HttpAnswer> {
  if (state.member === null) return failed(404, 'NotFound', 'not found')
  try {
    return json({ members: await state.etcd.members() })
  } catch (error) {
    const message = errorText(error)
    return failed(500, 'InternalError', `failed to get etcd MemberList: ${message}`)
  }
}

const Rotation = z.object({ oldToken: z.string().optional(), newToken: z.string().min(1) })

async function rotate(state: K3sServerState, body: string): Promise<HttpAnswer> {
  const { newToken } = Rotation.parse(JSON.parse(body))
  const old = bootstrapKey(state.passwords.server)
  state.passwords = {
    server: newToken,
    node: state.passwords.node === state.passwords.server ? newToken : state.passwords.node,
  }
  writePasswd(state.settings.directory, state.passwords)
  await saveBootstrap(state)
  if (old !== bootstrapKey(newToken)) await state.etcd.delete(old)
  return text('')
}

/** Issues a certificate only if the request has the right node password. */
async function nodeCertificate(
  state: K3sServerState,
  request: IncomingMessage,
  caller: Caller,
): Promise<HttpAnswer> {
  const name = String(request.headers['k3s-node-name'] ?? '').toLowerCase()
  const password = String(request.headers['k3s-node-password'] ?? '')
  if (name === '') return failed(400, 'BadRequest', 'node name not set')
  if (password === '') return failed(400, 'BadRequest', 'node password not set')
  if (!state.isApiUp) return failed(503, 'ServiceUnavailable', 'runtime core not ready')
  if (caller.user.startsWith('system:node:')) {
    if (caller.user !== `system:node:${name}`)
      return failed(400, 'BadRequest', 'header node name does not match auth node name')
    const isThere = await state.objects.get(NODES, '', name).catch(() => null)
    if (isThere === null) return failed(401, 'Unauthorized', 'unable to verify node identity')
  }
  if (!(await ensurePassword(state.objects, name, password)))
    return failed(403, 'Forbidden', `unable to verify hash for node '${name}': hash does not match`)
  const pair = await sign(authorityOf(state.authorities, 'client-ca'), {
    commonName: `system:node:${name}`,
    organization: NODE,
    uses: ['client'],
  })
  return text(pair.crt + pair.key)
}
