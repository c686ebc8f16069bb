/** Runs in a network namespace of its own. For each scenario that it receives, it runs a server's serving checks. */
import { once } from 'node:events'
import { mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { getEachMessage, sendMessage } from 'execa'
import { createAuthority, sign } from '../../../lab/kubernetes/pki.ts'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { baselineSchema } from '../../../src/core/serving/verdict.ts'
import type { SharedHandler } from '../../../src/host/net/rpc/call.ts'
import { startServing } from '../../../src/host/serving/serving.ts'
import { node, readyStatus } from '../api/fixtures.ts'
import { pod, service } from '../observe/health/kubernetes.ts'

export interface Scenario {
  /** What the other servers report when they are asked to probe this machine. */
  readonly servers: readonly ('is down' | 'connects' | 'cannot connect')[]
  readonly hasBalancer: boolean
  readonly isPodReachable: boolean
}

/** The Kubernetes API also stands for the Ingress controller and its load balancer. */
const PORT = 443
const authority = await createAuthority('k3s')
const { crt: cert, key } = await sign(authority, {
  commonName: 'k3s',
  hosts: ['127.0.0.1'],
  uses: ['server'],
})
const cluster = { server: `https://127.0.0.1:${PORT}`, 'certificate-authority-data': btoa(authority.crt) }
const user = { 'client-certificate-data': btoa(cert), 'client-key-data': btoa(key) }

function runningPod(podIP: string, labels = {}): object {
  const containerStatuses = [{ containerID: 'containerd://invisible', state: { running: {} } }]
  const status = {
    phase: 'Running',
    podIP,
    conditions: [{ type: 'Ready', status: 'True' }],
    containerStatuses,
  }
  return pod('check', 'rack-1', { namespace: 'kube-system', metadata: { labels }, status })
}

async function startApi({ hasBalancer, isPodReachable }: Scenario) {
  let testPods: object[] = []
  const podIp = isPodReachable ? '127.0.0.2' : '192.0.2.1'
  const server = createServer({ cert, key }, async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'https://api')
    const selector = searchParams.get('labelSelector') ?? ''
    const list = (items: object[]): unknown => response.end(JSON.stringify({ items }))

    if (request.method === 'POST' && pathname.endsWith('/pods')) {
      const body = Buffer.concat(await request.toArray()).toString()
      testPods = [runningPod(podIp, JSON.parse(body).metadata.labels)]
    }
    if (pathname.includes('/nodes/')) {
      const status = { addresses: [{ type: 'InternalIP', address: '127.0.0.1' }] }
      return response.end(JSON.stringify({ metadata: { name: 'rack-1' }, status }))
    }
    if (pathname.includes('/services/')) return response.writeHead(404).end()
    if (pathname.endsWith('/services'))
      return list([service('traefik', { ports: [{ port: PORT, nodePort: PORT }] })])
    if (selector.startsWith('svccontroller')) return list(hasBalancer ? [runningPod('127.0.0.3')] : [])
    if (selector !== '') return list([runningPod(podIp)])
    return list(searchParams.get('fieldSelector') === 'spec.nodeName=rack-1' ? testPods : [])
  })
  await once(server.listen(PORT), 'listening')
  return {
    hasTestPod: () => testPods.length > 0,
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  }
}

async function run(scenario: Scenario): Promise<object> {
  using api = await startApi(scenario)
  using directory = mkdtempDisposableSync(join(tmpdir(), 'muster-serving-'))
  const containerd = join(directory.path, 'agent/etc/containerd')
  mkdirSync(containerd, { recursive: true })
  writeFileSync(join(containerd, 'config.toml'), 'sandbox_image = "pause"')

  const nodes = [node(0), ...scenario.servers.map((_, at) => node(at + 1))]
  const serving = startServing({
    stateDirectory: directory.path,
    dataDirectory: directory.path,
    settings: () => ({
      ...CLUSTER,
      distribution: 'k3s',
      k3s: defaultKubernetesSettings(),
      address: '192.168.50.10',
    }),
    status: () => ({ ...readyStatus(), nodes }),
    distribution: () => null,
    // The comment makes the client open new connections to this scenario's server.
    kubeconfig: async () =>
      `# ${directory.path}\n${JSON.stringify({ clusters: [{ cluster }], users: [{ user }] })}`,
    async ask(id) {
      const server = scenario.servers[nodes.findIndex((each) => each.id === id) - 1]
      if (server === 'is down') throw new Error('it does not answer')
      return (async function* () {
        yield server === 'connects'
      })()
    },
    uncordon: async () => undefined,
    withoutSecrets: (text) => text,
    report: () => undefined,
    log: () => undefined,
  })

  const { signal } = new AbortController()
  const handlerOf = (about: string) =>
    serving.peerCalls.find((each) => 'about' in each && each.about === about) as SharedHandler
  const answerToPeer = await handlerOf('serving-inbound').run({} as never, signal, node(0).id as NodeId)

  // The first round creates the test pod, and the second is the last.
  const order = { change: 'a', phase: 'before' as const, isTrial: true, revision: 0, deadlineMs: 0 }
  serving.apply({
    ...order,
    get baselineTimeoutMs() {
      return api.hasTestPod() ? 0 : Number.POSITIVE_INFINITY
    },
  })
  await serving.waitForBaseline(signal)
  serving.stop()

  const saved = readFileSync(join(directory.path, 'serving-baseline.json'), 'utf8')
  const { outcomes } = baselineSchema.parse(JSON.parse(saved))
  return { lan: outcomes.lan?.state, inbound: outcomes.inbound?.state, answerToPeer }
}

for await (const message of getEachMessage()) await sendMessage(await run(JSON.parse(String(message))))
