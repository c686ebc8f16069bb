/** Probes pods on loopback, as muster does while the kubelet is down. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, createServer as createTcpServer } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { freePort } from '../../../lab/machines/free-port.ts'
import { SubstituteProbes } from '../../../src/host/distribution/failover/substitute-probes.ts'

/** Starts an app that answers on /healthy with `app.status`, and never on /hangs. */
async function startApp() {
  const app = { status: 200, port: 0 }
  const server = createServer(({ url }, response) => {
    if (url !== '/hangs') response.writeHead(url === '/healthy' ? app.status : 404).end()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  app.port = (server.address() as AddressInfo).port
  return app
}

/** Returns a function that probes the pod once at a given second, and returns the pod's readiness afterwards. */
function podWith(container: object, { spec = {}, status = {} }: { spec?: object; status?: object } = {}) {
  const pod = {
    metadata: { name: 'web', namespace: 'default', uid: 'u' },
    spec: { containers: [container], ...spec },
    status: { podIP: '127.0.0.1', conditions: [{ type: 'Ready', status: 'True' }], ...status },
  }
  const api = {
    async request(method: string, _path: string, body?: object | null) {
      if (method === 'PATCH') Object.assign(pod.status, (body as typeof pod).status)
      return JSON.stringify({ items: [pod] })
    },
  }
  const now = vi.spyOn(performance, 'now')
  onTestFinished(() => now.mockRestore())

  const probes = new SubstituteProbes('a')
  return async (second = 0): Promise<boolean> => {
    now.mockReturnValue(second * 1_000)
    await probes.run(api)
    return pod.status.conditions[0]?.status === 'True'
  }
}

it('a pod leaves its Services once its readiness probe has failed for as long as the kubelet allows, and returns when it passes', async () => {
  const app = await startApp()
  const isReadyAt = podWith({
    ports: [{ name: 'web', containerPort: app.port }],
    readinessProbe: { httpGet: { port: 'web', path: 'healthy' }, periodSeconds: 5, failureThreshold: 3 },
  })
  expect(await isReadyAt(0)).toBe(true)

  app.status = 503
  expect([await isReadyAt(5), await isReadyAt(10), await isReadyAt(15)]).toEqual([true, true, false])
  app.status = 200
  expect(await isReadyAt(20)).toBe(true)
})

it('a probe fails if the pod refuses the connection, or does not answer in time', async () => {
  const { port } = await startApp()
  const isReady = (probe: object) => podWith({ readinessProbe: { failureThreshold: 1, ...probe } })()
  expect(await isReady({ tcpSocket: { port } })).toBe(true)
  expect(await isReady({ tcpSocket: { port: await freePort() } })).toBe(false)
  expect(await isReady({ httpGet: { port, path: '/hangs' } })).toBe(false)
  expect(await isReady({ exec: { command: ['false'] } })).toBe(true)
})

it('a pod stays ready if its probe allows more time than muster waits', async () => {
  const { port } = await startApp()
  const timeout = AbortSignal.timeout.bind(AbortSignal)
  const shortened = vi.spyOn(AbortSignal, 'timeout').mockImplementation((ms) => timeout(ms / 100))
  onTestFinished(() => shortened.mockRestore())

  const readinessProbe = { httpGet: { port, path: '/hangs' }, timeoutSeconds: 30, failureThreshold: 1 }
  expect(await podWith({ readinessProbe })()).toBe(true)
})

it.each<[string, string, (request: string) => string]>([
  ['ends its lines without a carriage return', '/', () => 'HTTP/1.1 200 OK\nContent-Length: 0\n\n'],
  ['has a space in its path', '/is ready', () => 'HTTP/1.1 200 OK\r\n\r\n'],
  [
    'admits only the kubelet’s probes',
    '/',
    (request) => `HTTP/1.1 ${/^user-agent: kube-probe\//im.test(request) ? 200 : 403} X\r\n\r\n`,
  ],
])('a pod that passes the kubelet’s probe stays ready if it %s', async (_, path, respond) => {
  const server = createTcpServer((socket) => {
    socket.on('error', () => undefined).once('data', (request) => socket.end(respond(String(request))))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())

  const { port } = server.address() as AddressInfo
  expect(await podWith({ readinessProbe: { httpGet: { port, path }, failureThreshold: 1 } })()).toBe(true)
})

it('a pod whose container has exited leaves its Services at once, unless its runtime hides the containers', async () => {
  const status = { containerStatuses: [{ containerID: `containerd://${'e'.repeat(64)}` }] }
  expect(await podWith({}, { status })()).toBe(false)
  expect(await podWith({}, { status, spec: { runtimeClassName: 'gvisor' } })()).toBe(true)
})

it('a pod that the kubelet or a failover has marked as not ready stays so', async () => {
  expect(await podWith({}, { status: { conditions: [{ type: 'Ready', status: 'False' }] } })()).toBe(false)
})
