/** Tests requests to the fixed local ports of k3s and its etcd, which are redirected to servers of the test. */

import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { sign } from '../../../../lab/kubernetes/pki.ts'
import { freePort, listenOnLoopback } from '../../../../lab/machines/free-port.ts'
import { type EtcdClient, EtcdError } from '../../../../src/host/distribution/etcd/client.ts'
import { createAuthorities } from '../../../../src/host/distribution/k3s/authorities.ts'
import { K3sClients } from '../../../../src/host/distribution/k3s/clients.ts'
import { reissueServingCertificate } from '../../../../src/host/distribution/k3s/future-certificates.ts'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import { observeServer } from '../../../../src/host/distribution/k3s/observe.ts'
import { agentPassword, serverPassword } from '../../../../src/host/distribution/k3s/tokens.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { answering, apiServer, CREDENTIALS, problem, type Routes } from '../faults.ts'
import { directoriesIn, k3sOrder, MACHINE, pathsIn } from './fixtures.ts'

const ports = vi.hoisted(() => ({ health: 0, apiServer: 0 }))
vi.mock('node:http', async (original) => {
  const http = await original<typeof import('node:http')>()
  const get = (url: string, ...rest: [object]) => http.get(url.replace(':2381', `:${ports.health}`), ...rest)
  return { ...http, get }
})
vi.mock('node:https', async (original) => {
  const https = await original<typeof import('node:https')>()
  const request = (url: string, ...rest: [object]) =>
    https.request(url.replace(/:644[34]/, `:${ports.apiServer}`), ...rest)
  return { ...https, request }
})
vi.mock('../../../../src/host/distribution/kubernetes/paths.ts', async (original) => {
  const { freePort } = await import('../../../../lab/machines/free-port.ts')
  return { ...(await original<object>()), ETCD_CLIENT_PORT: await freePort() }
})

const root = useEmptyDirectory()
const paths = pathsIn(root)

describe('a starting etcd that serves no clients yet', () => {
  const unreachable = (): Promise<never> => Promise.reject(new EtcdError('MUSTER_E_ETCD_UNREACHABLE', 'down'))
  const etcd = { status: unreachable } as Partial<EtcdClient> as EtcdClient

  async function observe() {
    const { api, requests } = await apiServer(answering({}))
    const { memberState } = await observeServer(k3sOrder(), { anonymous: api, api, etcd }, null, true)
    return { memberState, isApiAsked: requests.includes('GET /readyz') }
  }

  it.each([
    ['voter', 200, 200],
    ['learner', 503, 200],
    ['unknown', 200, 503],
    ['unknown', 404, 404],
  ])('counts as %s if its checks of votes and reads return %i and %i', async (memberState, votes, reads) => {
    const server = createServer(
      answering({ 'GET /readyz/non_learner': votes, 'GET /readyz/linearizable_read': reads }),
    )
    onTestFinished(() => server.close().closeAllConnections())
    ports.health = await listenOnLoopback(server)
    expect(await observe()).toEqual({ memberState, isApiAsked: memberState === 'unknown' })
  })

  it('counts as unknown if its checks hang', async () => {
    const server = createServer(() => undefined)
    onTestFinished(() => server.close().closeAllConnections())
    ports.health = await listenOnLoopback(server)
    expect((await observe()).memberState).toBe('unknown')
  })

  it('counts as unknown if the port of its checks is closed', async () => {
    ports.health = await freePort()
    expect((await observe()).memberState).toBe('unknown')
  })
})

it('a serving certificate that is not valid yet is reissued through the API server’s own port, and a refusal is retried', async () => {
  await createAuthorities(paths)
  const read = (name: string): string => readFileSync(join(paths.server, 'tls', name), 'utf8')
  const tomorrow = vi.spyOn(Date, 'now').mockReturnValue(Date.now() + 24 * 3_600_000)
  const { crt } = await sign(
    { crt: read('server-ca.crt'), key: read('server-ca.key') },
    { commonName: 'k3s', uses: ['server'] },
  )
  tomorrow.mockRestore()
  putFile(join(paths.server, 'tls/dynamic-cert.json'), JSON.stringify({ data: { 'tls.crt': btoa(crt) } }))

  const route = 'PATCH /api/v1/namespaces/kube-system/secrets/k3s-serving'
  const routes: Routes = { [route]: 503 }
  const { url, requests } = await apiServer(answering(routes))
  ports.apiServer = Number(new URL(url).port)
  await reissueServingCertificate(paths)
  await reissueServingCertificate(paths)
  expect(requests).toEqual([route, route])
})

it('a k3s backup fails with an explanation while etcd is down', async () => {
  const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
  await distro.writeFiles(k3sOrder(), { machine: MACHINE, target: null, version: null })
  putFile(join(paths.server, 'tls/etcd/server-ca.crt'), CREDENTIALS.ca)
  putFile(join(paths.server, 'tls/etcd/client.crt'), CREDENTIALS.cert)
  putFile(join(paths.server, 'tls/etcd/client.key'), CREDENTIALS.key)
  const saved = distro.save(
    k3sOrder(),
    { path: 'k3s', version: 'v1.35.1+k3s1', fileIdentity: null },
    root,
    '',
  )
  await expect(saved).rejects.toMatchObject(problem('datastore.not-saved', 'ECONNREFUSED'))
})

describe('the readiness check of k3s’ supervisor', () => {
  const secret = new Uint8Array(32).fill(1)
  const agentSecret = new Uint8Array(32).fill(2)

  it.each([
    ['the password in the token file', 'K10ab::node:stored\n', { secret, agentSecret }, ['stored']],
    [
      'the plan’s agent secret if the token file is missing',
      null,
      { secret, agentSecret },
      [agentPassword(agentSecret, 1)],
    ],
    [
      'the plan’s server secret if there is no agent secret',
      '',
      { secret, agentSecret: null },
      [serverPassword(secret, 1)],
    ],
    ['no request if the plan has no secret', null, { secret: null, agentSecret: null }, []],
  ])('uses %s', async (_, tokenFile, secrets, passwords) => {
    putFile(join(paths.server, 'tls/server-ca.crt'), CREDENTIALS.ca)
    putFile(join(paths.server, 'tls/client-admin.crt'), CREDENTIALS.cert)
    putFile(join(paths.server, 'tls/client-admin.key'), CREDENTIALS.key)
    if (tokenFile !== null) putFile(join(paths.server, 'agent-token'), tokenFile)
    const logins: unknown[] = []
    const { url } = await apiServer((request, response) => {
      if (request.url === '/v1-k3s/readyz') logins.push(request.headers.authorization)
      response.end('ok')
    })
    ports.apiServer = Number(new URL(url).port)
    const clients = new K3sClients(paths)
    onTestFinished(() => clients.close())

    const settings = { ...k3sOrder().settings, external: true }
    const { apiReady } = await clients.observe(k3sOrder({ ...secrets, settings, epoch: 2, made: 1 }))

    expect(logins).toEqual(passwords.map((password) => `Basic ${btoa(`node:${password}`)}`))
    expect(apiReady).toBe(true)
  })
})
