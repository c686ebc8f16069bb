/** Tests which API server k3s' and k0s' clients use. Free ports replace the fixed ones, which may be in use here. */
import { readFileSync, rmSync } from 'node:fs'
import type { RequestListener } from 'node:http'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../../src/core/plan/specs.ts'
import { k0sDistro } from '../../../src/host/distribution/k0s/k0s.ts'
import { k0sPaths } from '../../../src/host/distribution/k0s/paths.ts'
import { k3sDistro } from '../../../src/host/distribution/k3s/k3s.ts'
import { localDrainer } from '../../../src/host/distribution/kubernetes/nodes/drain.ts'
import { API_PORT } from '../../../src/host/distribution/kubernetes/paths.ts'
import { ServerToJoin } from '../../../src/host/distribution/kubernetes/start/server-to-join.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'
import { ADDRESSES, answering, apiServer, CREDENTIALS, problem, type Routes } from './faults.ts'
import { directoriesIn, k3sOrder, MACHINE, member, pathsIn } from './k3s/fixtures.ts'

vi.mock('../../../src/host/distribution/kubernetes/paths.ts', async (original) => {
  const { freePort } = await import('../../../lab/machines/free-port.ts')
  const port = await freePort()
  const serverUrl = (address: string): string => `https://${address}:${port}`
  return { ...(await original<object>()), API_PORT: port, serverUrl }
})

const root = useEmptyDirectory()
const members = ADDRESSES.map((address, index) => member(`server-${index + 1}`, address))
const NODE = '/api/v1/nodes/ada'
const refuses: RequestListener = (_, response) => response.writeHead(503).end()
const hangs: RequestListener = () => undefined

describe('a k0s agent', () => {
  const order: KubernetesSpec = { ...k3sOrder({ role: 'agent', members }), kind: 'k0s' }
  const cordoned = { metadata: { name: 'ada', annotations: { 'muster.dev/cordoned': 'for a reboot' } } }

  function agent() {
    const paths = k0sPaths(directoriesIn(root))
    putFile(paths.authority, CREDENTIALS.ca)
    putFile(join(paths.kubeletPki, 'kubelet-client-current.pem'), CREDENTIALS.cert + CREDENTIALS.key)
    const distro = k0sDistro({ ...directoriesIn(root), content: null })
    onTestFinished(distro.close)
    const machine = { order: () => order, isAlone: () => false }
    return { distro, drainer: localDrainer(distro, machine, { drainTimeoutMs: 0, log: () => undefined }) }
  }

  it.each([
    ['refuses', refuses],
    ['hangs', hangs],
  ])(
    'finds and uncordons its Node through the third server if the first %s and the second is down',
    async (_, first) => {
      await apiServer(first, API_PORT, ADDRESSES[0])
      const routes = { [`GET ${NODE}`]: cordoned, [`PATCH ${NODE}`]: 200 }
      const { requests } = await apiServer(answering(routes), API_PORT, ADDRESSES[2])
      const { distro, drainer } = agent()
      const [observed] = await Promise.all([distro.observe(order), drainer.uncordon()])
      expect(observed).toMatchObject({ apiReady: true, self: { name: 'ada' } })
      expect(requests).toContain(`PATCH ${NODE}`)
    },
  )

  it('does not report its Node as uncordoned or ready while all servers are down', async () => {
    const { distro, drainer } = agent()
    await expect(drainer.uncordon()).rejects.toMatchObject({ code: 'MUSTER_E_KUBERNETES_UNREACHABLE' })
    expect(await distro.observe(order)).toMatchObject({ apiReady: false, self: null })
  })

  it('waits with its drain while all servers are down, and cordons its Node once a server is back', async () => {
    const waiting = Promise.withResolvers<string>()
    const drained = agent().drainer.drain(new AbortController().signal, waiting.resolve)
    expect(await Promise.race([waiting.promise, drained])).toMatch(/^waits for the Kubernetes API/)

    const routes = { [`GET ${NODE}`]: { metadata: { name: 'ada' } }, [`PATCH ${NODE}`]: 200 }
    const { requests } = await apiServer(answering(routes), API_PORT, ADDRESSES[1])
    expect([await drained, requests.at(-1)]).toEqual([true, `PATCH ${NODE}`])
  })

  it('skips its drain if a server confirms that it has no Node', async () => {
    await apiServer(answering({}), API_PORT, ADDRESSES[1])
    expect(await agent().drainer.drain(new AbortController().signal)).toBe(false)
  })
})

describe.each([
  ['k3s', () => k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })],
  ['k0s', () => k0sDistro({ ...directoriesIn(root), content: null })],
] as const)('a joining %s server', (kind, distro) => {
  const order: KubernetesSpec = { ...k3sOrder({ action: 'join', members }), kind }
  const works = answering({ 'GET /ping': 200 })

  it('switches to another server if the one from its last start is down', async () => {
    await apiServer(works, API_PORT, ADDRESSES[2])
    const servers = new ServerToJoin(distro().isReachable)
    expect(await servers.choose(order, ADDRESSES[1], false, 0)).toBe(ADDRESSES[2])
    expect(servers.unreachableServers).toEqual(['server-1', 'server-2'])
  })

  it('does not start while all servers are down, and probes them again after five seconds', async () => {
    const servers = new ServerToJoin(distro().isReachable)
    const target = await servers.choose(order, null, false, 0)
    expect(() => servers.check(order, target, false)).toThrow('no server answers')

    await apiServer(works, API_PORT, ADDRESSES[1])
    expect(await servers.choose(order, null, false, 4_999)).toBe(target)
    expect(await servers.choose(order, null, false, 5_000)).toBe(ADDRESSES[1])
  })
})

describe('the poll of a k3s server', () => {
  // With an external datastore, the poll uses no other port than the API server's.
  const order = k3sOrder({ settings: { ...defaultKubernetesSettings(), external: true } })
  const paths = pathsIn(root)
  const node = {
    metadata: { name: 'ada', annotations: { 'k3s.io/node-args': '--node-external-ip' } },
    status: { conditions: [{ type: 'Ready', status: 'True' }] },
  }
  let routes: Routes

  async function server() {
    const { requests } = await apiServer(answering(routes), API_PORT)
    const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => 'postgres://db/k3s' })
    onTestFinished(distro.close)
    await distro.writeFiles(order, { machine: MACHINE, target: null, version: null })
    return { requests, distro }
  }

  beforeEach(() => {
    routes = { 'GET /readyz': 200, 'GET /v1-k3s/readyz': 200, 'GET /api/v1/nodes': { items: [node] } }
    putFile(join(paths.server, 'tls/server-ca.crt'), CREDENTIALS.ca)
    putFile(join(paths.server, 'tls/client-admin.crt'), CREDENTIALS.cert)
    putFile(join(paths.server, 'tls/client-admin.key'), CREDENTIALS.key)
  })

  it.each([
    ['finds the server ready if its supervisor has no readiness check, as in old releases', 404, true],
    ['finds the server not ready if its supervisor is not ready', 503, false],
  ])('%s', async (_, status, apiReady) => {
    routes['GET /v1-k3s/readyz'] = status
    const { distro } = await server()
    expect(await distro.observe(order)).toMatchObject({ apiReady, memberState: 'voter' })
  })

  it('succeeds although its corrections of the Node and of CoreDNS are refused, and repeats them', async () => {
    const corrections = [`PATCH ${NODE}/status`, `PATCH ${NODE}`, 'GET /api/v1/pods']
    for (const route of corrections) routes[route] = 500
    putFile(join(paths.agent, 'etc/resolv.conf'), 'nameserver 192.0.2.1\n')
    putFile(join(root, 'etc/resolv.conf'), 'nameserver 192.0.2.2\n')
    const { distro, requests } = await server()

    for (let polls = 0; polls < 2; polls++) {
      expect(await distro.observe(order)).toMatchObject({ apiReady: true, self: { ready: true } })
      expect(requests.splice(0).slice(-3)).toEqual(corrections)
    }
  })

  it('succeeds although the node password cannot be saved, and saves the password later', async () => {
    const { distro } = await server()
    putFile(paths.nodePassword, 'secret\n')
    putFile(`${paths.savedNodePassword}.new/in-the-way`, '')
    expect((await distro.observe(order)).apiReady).toBe(true)

    rmSync(`${paths.savedNodePassword}.new`, { recursive: true })
    await distro.observe(order)
    expect(readFileSync(paths.savedNodePassword, 'utf8')).toBe('secret\n')
  })

  it('is followed by no token rotation if the API server fails', async () => {
    routes['GET /v1-k3s/server-bootstrap'] = 500
    const { distro, requests } = await server()
    const renewed = distro.renewToken({ ...order, otherSecret: new Uint8Array(32) })
    await expect(renewed).rejects.toMatchObject(problem('k3s.token-not-rotated'))
    expect(requests).toEqual(['GET /v1-k3s/server-bootstrap'])
  })
})
