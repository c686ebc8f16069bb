import { once } from 'node:events'
import { createServer, request } from 'node:http'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { freePort, listenOnLoopback } from '../../../lab/machines/free-port.ts'
import { statusSchema } from '../../../src/core/status/status.ts'
import { startDashboardServer } from '../../../src/features/dashboard/server.ts'
import { eventually } from '../../eventually.ts'
import { FakeDaemon } from '../../host/api/fixtures.ts'

const closing: (() => Promise<void>)[] = []
afterEach(async () => {
  for (const close of closing.splice(0)) await close()
})

function open(port: number, listen: readonly string[] = [], view = new FakeDaemon()) {
  const page = startDashboardServer({ view, port, listen, log: () => undefined })
  closing.push(page.close)
  return page
}

const get = (address: string, port: number, path = '/metrics', init = {}) =>
  fetch(`http://${address}:${port}${path}`, init)
/** Returns the HTTP status, or null if nothing listens. */
const statusAt = (address: string, port: number) =>
  get(address, port).then(
    (answer) => answer.status,
    () => null,
  )
const opened = (address: string, port: number) =>
  eventually(async () => expect(await statusAt(address, port)).toBe(200))
const closed = (address: string, port: number) =>
  eventually(async () => expect(await statusAt(address, port)).toBeNull())

describe('the unauthenticated dashboard that the daemon serves', () => {
  it('listens on the machine’s mesh address, and moves to the new address if the mesh address changes', async () => {
    const port = await freePort()
    const page = open(port)
    await closed('127.0.0.1', port)
    page.setMeshAddress('127.0.0.1')
    await opened('127.0.0.1', port)
    page.setMeshAddress('127.0.0.2')
    await opened('127.0.0.2', port)
    await closed('127.0.0.1', port)
    page.setMeshAddress(null)
    await closed('127.0.0.2', port)
  })

  it('listens on the configured addresses in addition to the machine’s mesh address', async () => {
    const port = await freePort()
    open(port, ['127.0.0.3']).setMeshAddress('127.0.0.1')
    await opened('127.0.0.3', port)
    await opened('127.0.0.1', port)
  })

  it('shows no command, output, reason or unknown field, and describes each problem by its code', async () => {
    const [port, view] = [await freePort(), new FakeDaemon()]
    const text = 'after the command, a health check fails: enrol hunter2'
    const more = { addedLater: text }
    const by = { who: 'ada', where: 'rack-1', why: text, ...more }
    const lock = { kind: 'run', node: 'rack-1', attempt: 1, ageMs: 1, by, ...more }
    const nodes = [{ name: 'rack-1', role: 'server', state: 'failed', detail: text, ...more }] as const
    const rollout = { kind: 'os', number: 9, state: 'halted', reason: text, isBack: false, nodes } as const
    const codes = ['os.unhealthy', 'k3s.keeps-failing', 'volume.failed.shop/till.v2', 'added.later']
    const serving = { waiting: text, failed: text, skipped: text }
    view.current = {
      ...view.current,
      ...more,
      nodes: view.current.nodes.map((node) => ({ ...node, serving, ...more })),
      act: lock,
      turns: [lock],
      rollout: { ...rollout, command: text, target: text },
      beside: { ...rollout, target: '2.0', ...more },
      waitingFor: [text],
      problems: codes.map((code) => ({
        code,
        severity: 'error',
        since: '',
        message: text,
        hint: text,
        ...more,
      })),
    }
    view.history = () => [{ index: 1, term: 1, at: null, cause: 'run', node: null, text, by, ...more }]
    const app = { kind: 'Deployment', namespace: 'hunter2', name: 'hunter2', ready: 0, wanted: 1 } as const
    view.healthNow = { ...view.healthNow, apps: [{ ...app, why: text }] }
    open(port, ['127.0.0.1'], view)
    await opened('127.0.0.1', port)
    for (const path of ['/', '/v1/status', '/v1/history'])
      expect(await (await get('127.0.0.1', port, path)).text()).not.toContain('hunter2')
    const { problems } = statusSchema.parse(await (await get('127.0.0.1', port, '/v1/status')).json())
    expect(problems.map(({ message }) => message)).toEqual([
      'A check in `muster.os.health` fails.',
      expect.stringContaining('keeps exiting'),
      'The last attempt to back up the volume shop/till.v2 failed.',
      'Something needs attention.',
    ])
  })

  it('serves the status and history, but returns HTTP 404 for the token, kubeconfig and command endpoints', async () => {
    const port = await freePort()
    open(port, ['127.0.0.1'])
    await opened('127.0.0.1', port)
    for (const path of ['/v1/status', '/v1/history']) {
      expect((await get('127.0.0.1', port, path)).status).toBe(200)
    }
    for (const path of ['/v1/traffic', '/v1/token', '/v1/kubeconfig', '/v1/settings']) {
      expect((await get('127.0.0.1', port, path)).status).toBe(404)
    }
    const reset = await get('127.0.0.1', port, '/v1/commands/reset', { method: 'POST', body: '{}' })
    expect(reset.status).toBe(404)
  })

  it('returns HTTP 421 if the Host header is a DNS name instead of an IP address, to prevent DNS rebinding', async () => {
    const port = await freePort()
    open(port, ['127.0.0.1'])
    await opened('127.0.0.1', port)
    const sent = request({
      host: '127.0.0.1',
      port,
      path: '/v1/status',
      headers: { host: 'shop.example' },
    }).end()
    const [answer] = await once(sent, 'response')
    answer.resume()
    expect(answer.statusCode).toBe(421)
  })

  it('reports a warning while another program uses the dashboard’s port, and starts listening once the port is free', async () => {
    const other = createServer()
    const port = await listenOnLoopback(other)
    const page = open(port, ['127.0.0.1'])
    await eventually(() => expect(page.problems()).toMatchObject([{ code: 'page.address' }]))
    expect(page.problems()[0]?.message).toMatch(/the port is already in use/)
    other.close()
    await opened('127.0.0.1', port)
    expect(page.problems()).toEqual([])
  })

  it('rate-limits each client address separately', async () => {
    const port = await freePort()
    open(port, ['0.0.0.0'])
    await opened('127.0.0.1', port)
    // The clock stands still, so the rate limit does not refill however long the requests take.
    const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    onTestFinished(() => clock.mockRestore())
    const statuses = await Promise.all(Array.from({ length: 100 }, () => statusAt('127.0.0.1', port)))
    expect(statuses.filter((status) => status === 429).length).toBeGreaterThanOrEqual(70)
    const asked = request({ host: '127.0.0.1', port, path: '/metrics', localAddress: '127.0.0.9' }).end()
    const [answer] = await once(asked, 'response')
    answer.resume()
    expect(answer.statusCode).toBe(200)
  })
})
