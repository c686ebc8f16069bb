import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders, type Server } from 'node:http'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { EventFormat } from '../../../src/config/local/events.ts'
import { nodeId } from '../../../src/core/base/ids.ts'
import { Secret } from '../../../src/core/base/secret.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import { type EventDelivery, startEventDelivery } from '../../../src/features/alerts/delivery.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { historyOfThree, readyStatus } from '../../host/api/fixtures.ts'

const KEY = 'a key of sixteen characters or more'

interface Received {
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

let directory: string
let receiver: Server
/** The receiver's next HTTP status codes. After these, it returns 200. */
const answers: number[] = []
let isFull = false
const received: Received[] = []
const running: EventDelivery[] = []

beforeEach(async () => {
  directory = testDirectory()
  receiver = createServer(async (request, response) => {
    let body = ''
    for await (const piece of request) body += String(piece)
    const status = answers.shift() ?? (isFull ? 507 : 200)
    if (status < 300) received.push({ headers: request.headers, body })
    response.writeHead(status, { location: '/elsewhere' }).end('x'.repeat(100_000))
  }).listen(0, '127.0.0.1')
  await once(receiver, 'listening')
})
afterEach(async () => {
  for (const delivery of running.splice(0)) await delivery.stop()
  receiver?.closeAllConnections()
  receiver?.close()
  answers.length = 0
  isFull = false
  received.length = 0
})

const url = (): string => {
  const address = receiver.address()
  return `http://127.0.0.1:${typeof address === 'object' ? address?.port : 0}/hook?of=shop`
}

/** A fake cluster with a growing history, in which every rollout halt is an event. */
class Cluster {
  readonly history = historyOfThree()
  polls = 0
  hasWebhook = true
  readonly bugs: string[] = []
  /** The number of queries to other members. */
  peerQueries = 0
  status: StatusDocument = {
    ...readyStatus(),
    cluster: { ...readyStatus().cluster, leader: readyStatus().self.id },
  }

  halt(name: string): void {
    const index = this.history.length
    const text = `${name} failed with the new settings`
    this.history.push({ index, term: 2, at: null, cause: 'halt', node: null, text, by: null })
  }
}

function start(
  cluster: Cluster,
  {
    to = url(),
    others = new Set<string>(),
    peer = null as EventDelivery | null,
    at = directory,
    beginMs = 0,
    leaderMs = 0,
    othersMs = 0,
    format = 'json' as EventFormat,
  } = {},
): EventDelivery {
  const webhook = {
    url: new Secret(to),
    key: { current: new Secret(KEY) },
    format,
    origin: { caFile: null, env: {} },
  }
  const delivery = startEventDelivery({
    clock: SYSTEM_CLOCK,
    directory: at,
    status: () => cluster.status,
    outages: () => [],
    history: () => {
      cluster.polls += 1
      return cluster.history
    },
    webhook: () => (cluster.hasWebhook ? webhook : null),
    deliveredByOthers: async (ids) => {
      cluster.peerQueries += 1
      return peer === null ? others : new Set(peer.delivered(ids))
    },
    log: () => undefined,
    onBug: (part) => cluster.bugs.push(part),
    timings: {
      startDelayMs: beginMs,
      pollMs: 5,
      leaderWaitMs: leaderMs,
      leaderlessWaitMs: othersMs,
      retryMinMs: 1,
      retryMaxMs: 5,
    },
  })
  running.push(delivery)
  return delivery
}
const messages = (): string[] => received.map(({ body }) => JSON.parse(body).message)
/** Adds rollout halts until one becomes an event. The first poll only sets the baseline, and creates no events. */
const untilFirstEvent = (delivery: EventDelivery, cluster: Cluster, name: string): Promise<void> =>
  eventually(() => {
    if (delivery.recent().length === 0) cluster.halt(name)
    expect(delivery.recent().length).toBeGreaterThan(0)
  })

describe('the alert webhook', () => {
  it('gets the events of a new machine without the delay that follows a restart', async () => {
    const cluster = new Cluster()
    await untilFirstEvent(start(cluster, { beginMs: 60 * 60_000 }), cluster, 'rack-1')
    await eventually(() => expect(messages()[0]).toContain('rack-1 failed with the new settings'))
  })

  it.each([
    'backup.too-old',
    'backup.not-copied.s3://shop',
    ...['not-copied', 'not-off-site', 'damaged'].map((kind) => `volume.${kind}.shop/till`),
  ])('gets an alert for the backup warning %s, and another when it is resolved', async (code) => {
    const cluster = new Cluster()
    await untilFirstEvent(start(cluster), cluster, 'rack-1')
    const { status } = cluster
    const since = new Date(Date.now() - 3_600_000).toISOString()
    const last = () => JSON.parse(received.at(-1)?.body ?? '{}')
    cluster.status = { ...status, problems: [{ code, severity: 'warning', since, message: code, hint: '' }] }
    await eventually(() =>
      expect(last()).toMatchObject({ event: 'problem.appeared', message: expect.stringContaining(code) }),
    )
    cluster.status = status
    await eventually(() => expect(last()).toMatchObject({ event: 'problem.gone' }))
  })

  it('gets the problems that were open before it was set or replaced, but no past event, and nothing again after a restart', async () => {
    const cluster = Object.assign(new Cluster(), { hasWebhook: false })
    const since = new Date(Date.now() - 3_600_000).toISOString()
    const first = start(cluster)
    await untilFirstEvent(first, cluster, 'rack-1')
    const problem = {
      code: 'backup.too-old',
      severity: 'warning',
      since,
      message: 'overdue',
      hint: '',
    } as const
    cluster.status = { ...cluster.status, problems: [problem] }
    await eventually(() => expect(first.recent().at(-1)?.message).toBe('overdue'))
    const ids = first.recent().map(({ id }) => id)
    const stopAfterDelivery = async (delivery: EventDelivery, expected: string[]): Promise<void> => {
      await eventually(() => expect([messages(), delivery.delivered(ids).length]).toEqual([expected, 1]))
      await delivery.stop()
    }
    cluster.hasWebhook = true
    await stopAfterDelivery(first, ['overdue'])
    const to = `${url()}-new`
    await stopAfterDelivery(start(cluster, { to, others: new Set(ids) }), ['overdue', 'overdue'])
    cluster.halt('rack-2')
    await stopAfterDelivery(start(cluster, { to }), [
      'overdue',
      'overdue',
      'rack-2 failed with the new settings',
    ])
  })

  it('learns of an agent that is still unreachable, although its alert was merged with that of agents that are back', async () => {
    const cluster = Object.assign(new Cluster(), { hasWebhook: false })
    const delivery = start(cluster)
    await untilFirstEvent(delivery, cluster, 'rack-1')
    const { status } = cluster
    const since = new Date(Date.now() - 3_600_000).toISOString()
    const tills = ['till-1', 'till-2', 'till-3', 'till-4', 'till-5']
    const switchOff = (names: readonly string[]): void => {
      const agent = { ...(status.nodes[0] ?? expect.fail()), role: 'agent', path: 'direct' } as const
      const agents = tills.map((name) => ({ ...agent, id: nodeId(name), name, alive: !names.includes(name) }))
      const problem = { severity: 'warning', since, hint: '' } as const
      const problems = names.map((name) => ({ ...problem, code: `node.silent.${name}`, message: name }))
      cluster.status = { ...status, nodes: [...status.nodes, ...agents], problems }
    }
    switchOff(tills)
    await eventually(() => expect(delivery.recent().at(-1)?.message).toContain('other agents'))
    switchOff(['till-5'])
    await eventually(() => expect(delivery.recent().at(-1)?.message).toBe('till-4 is back'))
    cluster.hasWebhook = true
    await eventually(() => expect(messages()).toEqual([expect.stringMatching(/^till-5: /)]))
  })

  it('still receives later events after muster hit an exception while it created one event', async () => {
    const cluster = new Cluster()
    const { status } = cluster
    cluster.status = { ...status, nodes: null as never }
    const delivery = start(cluster)
    await eventually(() => expect(cluster.bugs).toContain('events.making'))
    cluster.status = status
    await untilFirstEvent(delivery, cluster, 'rack-1')
    await eventually(() => expect(messages()).toContain('rack-1 failed with the new settings'))
  })

  it('receives a generic text in place of an event’s message after rejecting that message three times with HTTP 400', async () => {
    const cluster = new Cluster()
    const delivery = start(cluster)
    await untilFirstEvent(delivery, cluster, 'rack-1')
    await eventually(() => expect(received).toHaveLength(delivery.recent().length))
    answers.push(400, 400, 400)
    cluster.halt('rack-2')
    cluster.halt('rack-3')
    await eventually(() => expect(messages().at(-1)).toBe('rack-3 failed with the new settings'))
    expect(messages().at(-2)).toMatch(/receiver refused/)
  })

  it('receives every event in order and with an HMAC signature, even if the first deliveries get HTTP errors', async () => {
    const cluster = new Cluster()
    answers.push(500, 503, 302)
    const delivery = start(cluster)
    await untilFirstEvent(delivery, cluster, 'rack-1')
    cluster.halt('rack-2')
    cluster.halt('rack-3')
    await eventually(() => expect(messages().at(-1)).toBe('rack-3 failed with the new settings'))
    expect(messages()).toEqual(delivery.recent().map(({ message }) => message))
    const [{ headers, body } = { headers: {}, body: '' }] = received
    const [, seconds = '', digest] =
      /^t=(\d+),v1=([0-9a-f]{64})$/.exec(String(headers['muster-signature'])) ?? []
    expect(digest).toBe(createHmac('sha256', KEY).update(`${seconds}.${body}`).digest('hex'))
    expect(Math.abs(Date.now() / 1_000 - Number(seconds))).toBeLessThan(300)
    expect(JSON.parse(body)).toMatchObject({
      apiVersion: 'muster/v1',
      event: 'rollout.halted',
      severity: 'error',
      id: decodeURI(String(headers['muster-event-id'])),
      cluster: { network: 'shop-12' },
      machine: { name: 'rack-1' },
      lost: 0,
    })
  })

  it('receives undelivered events after a daemon restart, without duplicates', async () => {
    const cluster = new Cluster()
    isFull = true
    const first = start(cluster)
    await untilFirstEvent(first, cluster, 'rack-1')
    await first.stop()
    running.pop()
    const [undelivered] = first.recent()
    isFull = false
    cluster.halt('rack-2')
    const second = start(cluster)
    await eventually(() => expect(messages()).toContain('rack-2 failed with the new settings'))
    expect(messages()[0]).toBe(undelivered?.message)
    // An event is sent again if the daemon never read the answer.
    const ids = second.recent().map(({ id }) => id)
    await eventually(() => expect(second.delivered(ids)).toEqual(ids))
    await second.stop()
    running.pop()
    const receivedBefore = received.length
    cluster.halt('rack-3')
    start(cluster)
    await eventually(() => expect(received).toHaveLength(receivedBefore + 1))
    expect(new Set(messages()).size).toBe(new Set(first.recent().map(({ message }) => message)).size + 2)
  })

  it('receives an event from a non-leader machine only if no other member has already delivered that event', async () => {
    const cluster = new Cluster()
    cluster.status = { ...cluster.status, cluster: { ...cluster.status.cluster, leader: 'another' } }
    const others = new Set<string>()
    const delivery = start(cluster, { others, leaderMs: 60 * 60_000 })
    await untilFirstEvent(delivery, cluster, 'rack-1')
    for (const { id } of delivery.recent()) others.add(id)
    await eventually(() => expect(delivery.delivered([...others])).toEqual([...others]))
    expect(received).toEqual([])
    // Without a leader, this machine delivers the event itself.
    cluster.halt('rack-2')
    cluster.status = { ...cluster.status, cluster: { ...cluster.status.cluster, leader: null } }
    await eventually(() => expect(messages()).toEqual(['rack-2 failed with the new settings']))
  })

  it('gets one alert for each failure of a Job, although a server notices the first failure an hour late', async () => {
    const fail = (cluster: Cluster, minutesAgo: number): void => {
      const since = new Date(Date.now() - minutesAgo * 60_000).toISOString()
      const code = 'app.job-failed.shop/import'
      const problem = { code, severity: 'warning', since, message: 'it has failed', hint: '' } as const
      cluster.status = { ...cluster.status, problems: [problem] }
    }
    const [early, late] = [new Cluster(), new Cluster()]
    const peer = start(early)
    fail(early, 70)
    await eventually(() => expect(peer.delivered(peer.recent().map(({ id }) => id))).toHaveLength(1))

    const delivery = start(late, { peer, at: testDirectory() })
    fail(late, 10)
    await eventually(() => expect(delivery.recent()).toHaveLength(1))
    late.status = { ...late.status, problems: [] }
    await eventually(() => expect(delivery.recent()).toHaveLength(2))
    const id = peer.recent()[0]?.id
    await eventually(() =>
      expect(received.map(({ body }) => JSON.parse(body).id)).toEqual([id, `${id}:over`]),
    )

    // The first server has missed the end of the first failure, which must not hide the second.
    fail(late, 5)
    await eventually(() => expect(messages().slice(2)).toEqual(['it has failed']))
  })

  it('gets no "quorum lost" alert from a machine that was merely cut off from a healthy cluster', async () => {
    const cluster = new Cluster()
    const { status } = cluster
    const led = { ...status.cluster, term: 1 }
    const since = new Date(Date.now() - 600_000).toISOString()
    const problem = { code: 'leader.none', severity: 'error', since, message: 'no leader', hint: '' } as const
    cluster.status = { ...status, cluster: { ...led, leader: null }, problems: [problem] }
    isFull = true
    const delivery = start(cluster)
    await eventually(() => expect(delivery.recent()).toMatchObject([{ event: 'quorum.lost' }]))
    cluster.status = { ...status, cluster: led }
    await eventually(() => expect(delivery.recent()).toEqual([]))
    isFull = false
    cluster.halt('rack-2')
    await eventually(() => expect(messages()).toEqual(['rack-2 failed with the new settings']))
  })

  it('receives neither quorum.lost nor quorum.regained if quorum returns before the first of the two alerts can be delivered', async () => {
    const cluster = new Cluster()
    const { status } = cluster
    const since = new Date(Date.now() - 600_000).toISOString()
    const problem = { code: 'leader.none', severity: 'error', since, message: 'no leader', hint: '' } as const
    const leaderless = { ...status, cluster: { ...status.cluster, leader: null }, problems: [problem] }
    cluster.status = leaderless
    isFull = true
    const delivery = start(cluster)
    await eventually(() => expect(delivery.recent()).toMatchObject([{ event: 'quorum.lost' }]))
    // A late election restores the quorum before the first alert is delivered.
    const index = cluster.history.length
    const { term } = status.cluster
    const at = new Date().toISOString()
    cluster.history.push({ index, term, at, cause: 'lead', node: null, text: 'rack-1 leads', by: null })
    cluster.status = status
    await eventually(() => expect(delivery.recent()).toHaveLength(2))
    isFull = false
    cluster.halt('rack-2')
    await eventually(() => expect(messages()).toEqual(['rack-2 failed with the new settings']))
  })

  it('is left to the leader at first, so a non-leader does not keep asking its peers whether an alert was delivered', async () => {
    const cluster = new Cluster()
    cluster.status = { ...cluster.status, cluster: { ...cluster.status.cluster, leader: 'another' } }
    const delivery = start(cluster, { leaderMs: 60 * 60_000, othersMs: 60 * 60_000 })
    await untilFirstEvent(delivery, cluster, 'rack-1')
    const { polls } = cluster
    await eventually(() => expect(cluster.polls).toBeGreaterThan(polls + 10))
    expect(cluster.peerQueries).toBeLessThan(2)
  })

  it('causes the problem events.untold if it refuses connections, and the message shows only its host and port', async () => {
    const cluster = new Cluster()
    const to = url()
    receiver.close()
    const delivery = start(cluster, { to })
    await untilFirstEvent(delivery, cluster, 'rack-1')
    await eventually(() => expect(delivery.problems()).toMatchObject([{ code: 'events.untold' }]))
    const [problem] = delivery.problems()
    expect(problem?.message).toMatch(/^cannot send events to 127\.0\.0\.1:\d+: connection refused$/)
    expect(problem?.hint).toContain('muster events webhook show')
  })
})
