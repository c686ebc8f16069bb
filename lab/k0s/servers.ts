/** Serves the Kubernetes API and the controller join API (cmd/api) on separate ports, with the same CA. */
import { readFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { certified } from '../kubernetes/access.ts'
import { buildInfo } from '../kubernetes/build-info.ts'
import { type ApiState, serveKubernetes } from '../kubernetes/kube-api.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import { NODES } from '../kubernetes/objects.ts'
import { sign } from '../kubernetes/pki.ts'
import { failed, type HttpAnswer, json, respond, text } from '../kubernetes/response.ts'
import type { K0sControllerState } from './cluster-state.ts'
import { readPair } from './pki.ts'
import { isValidJoinToken } from './tokens.ts'

/** The Kubernetes version that k0s reports. For example, k0s v1.36.1+k0s.0 reports v1.36.1+k0s. */
export const KUBERNETES = buildInfo.version.replace(/(\+k0s).*/, '$1')

type Handler = (request: IncomingMessage, path: string, body: string) => Promise<HttpAnswer>

export async function listen(state: K0sControllerState): Promise<void> {
  const { port, joinPort } = state.config
  await serve(state, 'server', port, (request, path, body) => kubernetes(state, request, path, body))
  await serve(state, 'k0s-api', joinPort, (request, path, body) => joining(state, request, path, body))
}

async function serve(state: K0sControllerState, name: string, port: number, handle: Handler): Promise<void> {
  const { crt, key } = readPair(join(state.vars.pki, name))
  const { crt: ca } = readPair(join(state.vars.pki, 'ca'))
  const options = { cert: crt, key, ca, requestCert: true, rejectUnauthorized: false }
  const server = createServer(options, (request, response) => {
    const chunks: Buffer[] = []
    request.on('data', (chunk: Buffer) => chunks.push(chunk))
    request.on('end', async () => {
      const path = new URL(request.url ?? '/', 'https://server').pathname
      await sleep(state.stages.injected.api.slowMs)
      const answer = await handle(request, path, Buffer.concat(chunks).toString('utf8')).catch(
        (error: unknown) => failed(500, 'InternalError', goErrorText(error)),
      )
      await respond(response, answer)
    })
  })
  await new Promise<void>((resolve, reject) => {
    server.once('error', (error) => reject(new Fatal(`listen tcp :${port}: bind: ${goErrorText(error)}`)))
    server.listen(port, name === 'server' ? state.config.bindAddress : '0.0.0.0', resolve)
  })
  log('info', `Listening on :${port}, start serving`)
}

const apiOf = (state: K0sControllerState): ApiState => ({
  stages: state.stages,
  etcd: state.etcd,
  objects: state.objects,
  port: state.config.port,
  version: KUBERNETES,
  isApiUp: state.isApiUp,
  // Deleting a Node does not remove its etcd member (see "Remove or replace a controller" in the k0s manual).
  deleteNode: (name) => state.objects.delete(NODES, '', name),
})

const bearer = ({ headers }: IncomingMessage): string =>
  /^Bearer (\S+)$/.exec(headers.authorization ?? '')?.[1] ?? ''

const Request = z.object({ node: z.string() })

async function kubernetes(
  state: K0sControllerState,
  request: IncomingMessage,
  path: string,
  body: string,
): Promise<HttpAnswer> {
  if (path !== BOOTSTRAP) return serveKubernetes(apiOf(state), certified(request), request, path, body)
  if (!state.isApiUp) return failed(503, 'ServiceUnavailable', 'apiserver not ready')
  if (!(await isValidJoinToken(state.objects, bearer(request), 'worker')))
    return failed(401, 'Unauthorized', 'Unauthorized')
  const { node } = Request.parse(JSON.parse(body))
  const pair = await sign(readPair(join(state.vars.pki, 'ca')), {
    commonName: `system:node:${node}`,
    organization: 'system:nodes',
    uses: ['client'],
  })
  return text(pair.crt + pair.key)
}

/** This route exists only in the fake. It submits, approves and signs a certificate request in one call. */
export const BOOTSTRAP = '/fake/bootstrap'

const Joiner = z.object({ node: z.string().min(1), peerAddress: z.url() })

async function joining(
  state: K0sControllerState,
  request: IncomingMessage,
  path: string,
  body: string,
): Promise<HttpAnswer> {
  if (path !== '/v1beta1/ca' && path !== '/v1beta1/etcd/members') return text('404 page not found\n', 404)
  if (!(await isValidJoinToken(state.objects, bearer(request), 'controller')))
    return json({ error: 'go away' }, 401)
  const { pki, etcdPki } = state.vars
  const base64 = (value: string): string => Buffer.from(value).toString('base64')
  if (path === '/v1beta1/ca') {
    const authority = readPair(join(pki, 'ca'))
    return json({ key: base64(authority.key), cert: base64(authority.crt), ...saOf(state) })
  }
  const { node, peerAddress } = Joiner.parse(JSON.parse(body))
  log('info', `etcd API, adding new learner member: ${peerAddress}`)
  await state.etcd.addLearner(peerAddress)
  const members = await state.etcd.members()
  const authority = readPair(join(etcdPki, 'ca'))
  return json({
    ca: { key: base64(authority.key), cert: base64(authority.crt) },
    initialCluster: members.map(
      ({ name, peerURLs: [url = ''] }) => `${url === peerAddress ? node : name}=${url}`,
    ),
  })
}

function saOf({ vars }: K0sControllerState): object {
  const read = (name: string): string => readFileSync(join(vars.pki, name)).toString('base64')
  return { saPub: read('sa.pub'), saKey: read('sa.key') }
}
