import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { type Cluster, createCluster, startAll, untilReady, untilSeen } from './cluster.ts'

const PORT = 8_080
/** A webhook receiver outside the cluster, which writes one event per line. */
const RECEIVER = `
const { appendFileSync } = require('node:fs')
require('node:http').createServer(async (request, response) => {
  let body = ''
  for await (const piece of request) body += piece
  appendFileSync('/run/lab/disk/told', body + '\\n')
  response.end()
}).listen(${PORT})`

let cluster: Cluster
let hosts: readonly LabHost[]

beforeAll(async () => {
  cluster = await createCluster({
    name: 'events',
    hosts: 5,
    expect: 4,
    distribution: 'etcd',
    more: { events: { webhook: `http://10.77.0.5:${PORT}/`, key_file: 'webhook-key' } },
  })
  cluster.lab.share('webhook-key', 'a key of sixteen characters or more')
  hosts = cluster.lab.hosts.slice(0, 4)
  cluster.host(5).spawn([process.execPath, '-e', RECEIVER])
  await startAll(hosts)
  await untilReady(hosts)
})
afterAll(() => cluster?.lab.destroy())

interface WebhookEvent {
  readonly at: string
  readonly severity: string
  readonly id: string
  readonly event: string
  readonly message: string
}

function receivedEvents(): WebhookEvent[] {
  try {
    const text = readFileSync(join(cluster.host(5).access.stateDirectory, '../told'), 'utf8')
    return text
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as WebhookEvent)
  } catch {
    return []
  }
}

const IN_TIME_MS = 120_000

it('the alert webhook receives two alerts within two minutes after a server and an agent go down, and two more after both machines return', async () => {
  const view = await untilReady(hosts)
  const off = ['server', 'agent'].map((role) => {
    const host = hosts.find(({ index }) => view.get(index)?.self.role === role)
    if (host === undefined) throw new Error(`there is no ${role}`)
    return host
  })
  const at = Date.now()
  for (const host of off) await host.stop()
  const lost = await untilSeen(hosts, 'alerts for both machines', () =>
    receivedEvents().length < 2 ? null : receivedEvents(),
  )
  expect(lost.map(({ event, severity }) => `${event} ${severity}`).sort()).toEqual([
    'problem.appeared warning',
    'server.lost error',
  ])
  expect(Date.now() - at).toBeLessThan(IN_TIME_MS)
  for (const host of off) await host.startDaemon()
  await untilSeen(hosts, 'alerts that both are back', () => (receivedEvents().length < 4 ? null : true))
  expect(
    receivedEvents()
      .slice(2)
      .map(({ event }) => event)
      .sort(),
  ).toEqual(['problem.gone', 'server.back'])
})

it('the alert webhook receives quorum.lost when a network partition separates all servers, and quorum.regained when the partition heals', async () => {
  const [one, two, three, four] = [cluster.host(1), cluster.host(2), cluster.host(3), cluster.host(4)]
  const before = receivedEvents().length
  await cluster.lab.cut([one, cluster.host(5)], [two], [three], [four])
  const lost = await untilSeen([one], 'an alert for the lost quorum', () => receivedEvents()[before])
  expect(lost).toMatchObject({ event: 'quorum.lost', message: expect.stringContaining('no leader') })
  await cluster.lab.heal()
  await untilSeen(hosts, 'an alert for the regained quorum', () =>
    receivedEvents().find(({ event }) => event === 'quorum.regained'),
  )
  // An event is sent again if its delivery is not acknowledged in time.
  const events = new Set(
    receivedEvents()
      .slice(before)
      .map(({ event }) => event),
  )
  expect([...events]).toEqual(['quorum.lost', 'quorum.regained'])
  const { stdout } = await two.muster(['events', '--all'])
  expect(stdout).toMatch(/error: no leader[\s\S]*info: the cluster has a leader again/)
})
