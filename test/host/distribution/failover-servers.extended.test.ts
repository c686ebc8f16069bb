/** Runs the failover against HTTPS servers on loopback that work, refuse, hang or are down. */
import { once } from 'node:events'
import type { RequestListener } from 'node:http'
import { createServer } from 'node:https'
import { expect, it, onTestFinished } from 'vitest'
import { createAuthority, sign } from '../../../lab/kubernetes/pki.ts'
import { freePort } from '../../../lab/machines/free-port.ts'
import { millis } from '../../../src/core/base/ids.ts'
import { startFailover } from '../../../src/host/distribution/failover/failover.ts'
import { readyStatus } from '../api/fixtures.ts'

const ADDRESSES = ['127.0.0.1', '127.0.0.2', '127.0.0.3']
const WEBHOOK = 'failed calling webhook "policy.example.com"'

/** Answers as a cluster that has no objects, so that a failover succeeds. */
const works: RequestListener = (request, response) => {
  const isList = /\/(nodes|pods)(\?|$)/.test(request.url ?? '')
  response.writeHead(isList ? 200 : 404).end(JSON.stringify({ items: [], metadata: {} }))
}
const refuses: RequestListener = (_, response) =>
  response.writeHead(500).end(JSON.stringify({ message: WEBHOOK }))
const hangs: RequestListener = () => undefined
const isDown = null

/** Starts a failover on the first of these servers. */
async function failOver(...servers: (RequestListener | null)[]) {
  const port = await freePort()
  const authority = await createAuthority('cluster')
  const { crt, key } = await sign(authority, { commonName: 'server', hosts: ADDRESSES, uses: ['server'] })
  const requests: string[] = []
  for (const [index, listener] of servers.entries()) {
    if (listener === null) continue
    const server = createServer({ cert: crt, key }, listener)
    server.on('request', ({ url }) => requests.push(`${ADDRESSES[index]} ${url}`))
    await once(server.listen(port, ADDRESSES[index]), 'listening')
    onTestFinished(() => server.close().closeAllConnections())
  }

  const base64 = (text: string) => Buffer.from(text).toString('base64')
  const cluster = { server: `https://127.0.0.1:${port}`, 'certificate-authority-data': base64(authority.crt) }
  const user = { 'client-certificate-data': base64(crt), 'client-key-data': base64(key) }
  const status = readyStatus()
  const events: string[] = []
  const failover = startFailover({
    distribution: () => ({ kind: 'k3s', index: 1 }),
    status: () => ({ ...status, self: { ...status.self, role: 'server', address: '127.0.0.1' } }),
    kubeconfig: async () => JSON.stringify({ clusters: [{ cluster }], users: [{ user }] }),
    replicatedVolumes: async () => [],
    log: (_level, event) => void events.push(event),
  })
  onTestFinished(failover.stop)
  failover.apply({
    lost: [{ name: 'rack-4', address: '10.86.0.4', hostName: null }],
    stalled: [],
    servers: ADDRESSES.slice(0, servers.length),
    until: millis(performance.now() + 600_000),
  })
  return { failover, events, requests }
}

it.each([
  ['hangs', hangs],
  ['is down', isDown],
  ['refuses', refuses],
])(
  'a failover and its cleanup go through the third server if the leader’s API %s and the second is down',
  async (_, local) => {
    const { events, requests } = await failOver(local, isDown, works)
    await expect.poll(() => events).toContain('failover.told')
    expect(requests).toContain('127.0.0.3 /api/v1/nodes/rack-4')
    await expect.poll(() => requests.join('\n')).toMatch(/^127\.0\.0\.3 \/api\/v1\/pods\?.*released/m)
  },
)

it.each([
  ['first', [refuses, isDown, isDown]],
  ['last', [isDown, isDown, refuses]],
])(
  'a failed failover quotes the refusal of the %s server instead of the others’ connection errors',
  async (_, servers) => {
    const { failover } = await failOver(...servers)
    await expect
      .poll(failover.problems)
      .toMatchObject([{ code: 'failover.not-told', message: expect.stringContaining(WEBHOOK) }])
  },
)
