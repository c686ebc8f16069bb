import { describe, expect, it } from 'vitest'
import { type HostProblem, withSeverity } from '../../../src/core/base/problem.ts'
import {
  buildClusterEvents,
  type ClusterEvent,
  clusterEventSchema,
  type DeliveredEvents,
  deliveredEventsSchema,
  equivalentEventIds,
  MAINTENANCE_EVENT_DELAY_MS,
  PROBLEM_EVENT_DELAY_MS,
  QUORUM_EVENT_DELAY_MS,
  UNREACHABLE_EVENT_DELAY_MS,
} from '../../../src/core/status/cluster-events.ts'
import { fillingDiskProblems } from '../../../src/core/status/filling-disks.ts'
import { withKnownCauses } from '../../../src/core/status/known-causes.ts'
import type {
  HistoryEntry,
  StatusDocument,
  StatusProblem,
  StatusRollout,
} from '../../../src/core/status/status.ts'
import { historyOfThree, node, readyStatus } from '../../host/api/fixtures.ts'

const START = Date.UTC(2026, 0, 2, 12)
const since = (ms: number): string => new Date(ms).toISOString()

/** Derives the events of one machine, whose status the test changes. */
class Watcher {
  status: StatusDocument = readyStatus()
  history: HistoryEntry[] = historyOfThree()
  delivered: DeliveredEvents | null = null
  mistaken: readonly string[] = []
  now = START

  poll(afterMs = 0): ClusterEvent[] {
    this.now += afterMs
    const {
      told,
      events,
      falseAlertIds: mistaken,
    } = buildClusterEvents(this.delivered, this.status, this.history, this.now)
    // Round-trip the state as if it were stored on disk.
    this.delivered = deliveredEventsSchema.parse(JSON.parse(JSON.stringify(told)))
    this.mistaken = mistaken
    return events.map((alert) => clusterEventSchema.parse(alert))
  }

  events(afterMs = 0): string[] {
    return this.poll(afterMs).map(({ event }) => event)
  }

  change(changes: Partial<StatusDocument>): void {
    this.status = { ...this.status, ...changes }
  }

  enter(cause: string, text: string): void {
    const index = (this.history.at(-1)?.index ?? 0) + 1
    const { term } = this.status.cluster
    this.history.push({ index, term, at: since(this.now), cause, node: 'x', text, by: null })
  }
}

const problem = (changes: Partial<StatusProblem>): StatusProblem => ({
  code: 'leader.none',
  severity: 'error',
  since: since(START),
  message: 'no leader: 2 of 3 servers are needed, but rack-2, rack-3 are unreachable',
  hint: 'power on the unreachable servers',
  ...changes,
})
const rollout = (changes: Partial<StatusRollout>): StatusRollout => ({
  kind: 'os',
  number: 3,
  state: 'running',
  reason: null,
  target: '2.0',
  isBack: false,
  nodes: [],
  ...changes,
})

const unreachable = problem({
  code: 'node.silent.rack-2',
  severity: 'warning',
  message: 'rack-2 is unreachable',
})

function watching(): Watcher {
  const watcher = new Watcher()
  watcher.poll()
  return watcher
}

describe('cluster events', () => {
  it('are never emitted for changes that happened before the daemon began to watch the cluster', () => {
    const watcher = new Watcher()
    watcher.enter('os-halt', 'rack-2 failed in its turn')
    watcher.change({ rollout: rollout({ state: 'done' }) })
    expect(watcher.events()).toEqual([])
    watcher.enter('lead', 'rack-1 leads')
    expect(watcher.events()).toEqual([])
  })

  it('report each halt of a rollout with its reason, and the rollout’s completion', () => {
    const watcher = watching()
    watcher.enter('os-halt', 'rack-2 failed in its turn: the rollout is halted')
    watcher.change({ rollout: rollout({ state: 'halted', reason: 'its health check failed' }) })
    const [first, ...others] = watcher.poll()
    expect(others).toEqual([])
    expect(first).toMatchObject({ event: 'rollout.halted', severity: 'error', isShared: true })
    expect(first?.message).toMatch(/rack-2 .*halted.*health check failed/)
    expect(first?.hint).toContain('muster rollout')
    expect(watcher.events()).toEqual([])
    watcher.enter('os-halt', 'rack-3 failed in its turn: the rollout is halted')
    const [second] = watcher.poll()
    expect(second?.id).not.toBe(first?.id)
    watcher.change({ rollout: rollout({ state: 'done' }) })
    expect(watcher.poll().map(({ event, message }) => [event, message])).toEqual([
      ['rollout.done', 'the rollout of the operating system is complete: 2.0'],
    ])
    expect(watcher.events()).toEqual([])
  })

  it('include quorum.lost if the cluster has no leader for longer than an election takes, and quorum.regained once a leader is elected', () => {
    const watcher = watching()
    const lost = { ...watcher.status.cluster, leader: null }
    watcher.change({ problems: [problem({})], cluster: lost })
    expect(watcher.events(QUORUM_EVENT_DELAY_MS - 1)).toEqual([])
    const [alert] = watcher.poll(1)
    expect(alert).toMatchObject({ event: 'quorum.lost', severity: 'error' })
    expect(alert?.message).toContain('rack-2, rack-3 are unreachable')
    // After a daemon restart, the status has no problems and no leader yet.
    watcher.change({ problems: [] })
    expect(watcher.events(1_000)).toEqual([])
    watcher.change({ cluster: { ...lost, leader: 'x', term: 3 } })
    // The leader's plan has not arrived yet.
    expect(watcher.events(1_000)).toEqual([])
    watcher.enter('lead', 'x leads')
    expect(watcher.events(1_000)).toEqual(['quorum.regained'])
    expect(watcher.mistaken).toEqual([])
    expect(watcher.events(1_000)).toEqual([])
  })

  it('that report a quorum loss are marked as false alarms if only the reporting machine was cut off and the cluster kept working', () => {
    for (const term of [2, 3]) {
      const watcher = new Watcher()
      watcher.enter('lead', 'rack-2 leads')
      watcher.poll()
      const led = watcher.status.cluster
      const datastore = problem({ code: 'datastore-lost' })
      watcher.change({ problems: [problem({}), datastore], cluster: { ...led, leader: null } })
      const begun = watcher.poll(PROBLEM_EVENT_DELAY_MS)
      expect(begun.map(({ event }) => event)).toEqual(['quorum.lost', 'problem.appeared'])
      // The other servers elected a new leader immediately.
      const at = since(START + 4_000)
      if (term === 3)
        watcher.history.push({ index: 4, term, at, cause: 'lead', node: 'x', text: 'rack-3 leads', by: null })
      watcher.change({ problems: [], cluster: { ...led, term } })
      watcher.poll(1_000)
      expect(watcher.mistaken).toEqual(begun.map(({ id }) => id))
    }
  })

  it('have distinct IDs for two outages of the same server, or two quorum losses, in quick succession', () => {
    const watcher = new Watcher()
    watcher.enter('lead', 'rack-2 leads')
    watcher.poll()
    const { nodes, cluster } = watcher.status
    const ids: (string | undefined)[] = []
    for (let n = 0; n < 2; n++) {
      const begun = since(watcher.now)
      const unreachable = problem({ code: 'node.silent.rack-2', severity: 'warning', since: begun })
      watcher.change({ nodes: [node(0), node(1, { alive: false }), node(2)], problems: [unreachable] })
      ids.push(watcher.poll(UNREACHABLE_EVENT_DELAY_MS)[0]?.id)
      watcher.change({ nodes, problems: [] })
      watcher.poll()
      watcher.change({
        cluster: { ...cluster, leader: null },
        problems: [problem({ since: since(watcher.now) })],
      })
      ids.push(watcher.poll(QUORUM_EVENT_DELAY_MS)[0]?.id)
      watcher.change({ cluster, problems: [] })
      watcher.poll()
    }
    expect(new Set(ids).size).toBe(4)
    expect(ids).not.toContain(undefined)
    const [first = '', , second] = ids
    expect(equivalentEventIds(first)).not.toContain(second)
  })

  it('include server.lost once a server has been unreachable for a minute, and server.back once the server is ready again', () => {
    const watcher = watching()
    const nodes = [node(0), node(1, { alive: false }), node(2)]
    watcher.change({ nodes, problems: [unreachable] })
    expect(watcher.events(UNREACHABLE_EVENT_DELAY_MS - 1)).toEqual([])
    expect(watcher.poll(1)).toMatchObject([{ event: 'server.lost', message: 'rack-2 is unreachable' }])
    // The problem disappears when the quorum returns, but the server is still lost.
    watcher.change({ problems: [] })
    expect(watcher.events(1_000)).toEqual([])
    // The server is not back while its k3s cannot start.
    watcher.change({ nodes: [node(0), node(1, { stage: 'distributing' }), node(2)] })
    expect(watcher.events(1_000)).toEqual([])
    watcher.change({ nodes: [node(0), node(1), node(2)] })
    expect(watcher.poll(1_000)).toMatchObject([{ event: 'server.back', message: 'rack-2 is back' }])
  })

  it('include a warning when an agent stays unreachable, and a second event when the agent is reachable again', () => {
    const watcher = watching()
    const agent = { role: 'agent', alive: false } as const
    watcher.change({ nodes: [node(0), node(1, agent), node(2)], problems: [unreachable] })
    const [alert, ...others] = watcher.poll(UNREACHABLE_EVENT_DELAY_MS)
    expect(others).toEqual([])
    expect(alert).toMatchObject({ event: 'problem.appeared', severity: 'warning', isShared: true })
    expect(alert?.message).toMatch(/^rack-2 is unreachable/)
    watcher.change({ nodes: [node(0), node(1, { ...agent, alive: true }), node(2)], problems: [] })
    expect(watcher.poll()).toMatchObject([{ event: 'problem.gone', message: 'rack-2 is back' }])
  })

  it.each([
    'backup.too-old',
    'backup.not-copied.s3://shop',
    ...['not-copied', 'not-off-site', 'damaged', 'shrunk'].map((kind) => `volume.${kind}.shop/till`),
  ])('include problem.appeared if the status keeps showing a backup warning with the code %j', (code) => {
    const watcher = watching()
    watcher.change({ problems: [problem({ code, severity: 'warning' })] })
    expect(watcher.poll(PROBLEM_EVENT_DELAY_MS)).toMatchObject([{ event: 'problem.appeared' }])
  })

  it('include a single combined event, not one per agent, if 200 agents become unreachable together', () => {
    const watcher = watching()
    const agents = Array.from({ length: 200 }, (_, n) => node(n + 3, { role: 'agent', alive: false }))
    const problems = agents.map(({ name }) => problem({ code: `node.silent.${name}`, severity: 'warning' }))
    watcher.change({ nodes: [node(0), node(1), node(2), ...agents], problems })
    const [alert, ...others] = watcher.poll(UNREACHABLE_EVENT_DELAY_MS)
    expect(others).toEqual([])
    expect(alert?.message).toMatch(/^rack-4, rack-5, rack-6, rack-7 and \d+ other agents are unreachable/)
    watcher.change({ problems: [...problems, problem({ since: since(START) })] })
    expect(watcher.events()).toContain('quorum.lost')
    watcher.change({
      nodes: [node(0), node(1), node(2), ...agents.map((agent) => ({ ...agent, alive: true }))],
      problems: [],
    })
    expect(watcher.poll().filter(({ message }) => message.endsWith('are back'))).toHaveLength(1)
  })

  it('include server.lost for a server in a planned reboot only if the server stays unreachable beyond the time allowed for maintenance', () => {
    const watcher = watching()
    const act = { kind: 'reboot', node: 'rack-2', attempt: 4, ageMs: 0, by: null }
    for (const maintenance of [{ act }, { act: null, turns: [act] }]) {
      watcher.change({ nodes: [node(0), node(1, { alive: false })], problems: [unreachable], ...maintenance })
      expect(watcher.events()).toEqual([])
    }
    expect(watcher.events(MAINTENANCE_EVENT_DELAY_MS - 1)).toEqual([])
    expect(watcher.events(1)).toEqual(['server.lost'])
  })

  it('say that an unreachable server "has left the cluster", rather than "is back", after another machine replaces that server', () => {
    const watcher = watching()
    watcher.change({ nodes: [node(0), node(1, { alive: false })], problems: [unreachable] })
    expect(watcher.events(UNREACHABLE_EVENT_DELAY_MS)).toEqual(['server.lost'])
    watcher.enter('replace-dead', 'rack-2 is dead: another node takes its place')
    expect(watcher.events()).toEqual(['server.replaced'])
    watcher.change({ nodes: [node(0), node(2)], problems: [] })
    watcher.enter('promote', 'rack-4 is a server now')
    expect(watcher.poll()).toMatchObject([{ event: 'problem.gone', message: 'rack-2 has left the cluster' }])
  })

  it('include problem.gone when an operator removes an unreachable server, and then server.replaced when an agent is promoted to server', () => {
    const watcher = watching()
    watcher.enter('promote', 'rack-3 is a server now')
    expect(watcher.events()).toEqual([])
    watcher.change({ nodes: [node(0), node(1, { alive: false })], problems: [unreachable] })
    const [lost] = watcher.poll(UNREACHABLE_EVENT_DELAY_MS)
    watcher.enter('remove', 'rack-2 is leaving the cluster')
    watcher.change({ nodes: [node(0), node(2)], problems: [] })
    expect(watcher.poll()).toMatchObject([{ event: 'problem.gone', id: `${lost?.id}:over` }])
    watcher.enter('promote', 'rack-4 is a server now')
    expect(watcher.poll()).toMatchObject([{ event: 'server.replaced', message: 'rack-4 is a server now' }])
  })

  it('include one power cut event if all servers boot at the same time, and none if the servers reboot one after another', () => {
    const watcher = new Watcher()
    const elect = (): void => {
      const { cluster } = watcher.status
      watcher.change({ cluster: { ...cluster, term: cluster.term + 1 } })
      watcher.enter('lead', 'leads')
    }
    watcher.poll()
    elect()
    for (let booted = 0; booted < 3; booted++) {
      watcher.enter('unguarded', 'has booted')
      expect(watcher.events(2 * QUORUM_EVENT_DELAY_MS)).toEqual([])
    }
    elect()
    for (let booted = 0; booted < 3; booted++) watcher.enter('unguarded', 'has booted')
    expect(watcher.poll()).toMatchObject([
      { event: 'quorum.regained', message: expect.stringContaining('power cut') },
    ])
  })

  it('do not include problem.gone if a problem disappears from the status only because a status check has crashed', () => {
    const watcher = watching()
    watcher.change({ problems: [problem({ code: 'datastore.no-space' })] })
    expect(watcher.events(PROBLEM_EVENT_DELAY_MS)).toEqual(['problem.appeared'])
    watcher.change({ problems: [problem({ code: 'bug.status.problems.host', severity: 'warning' })] })
    expect(watcher.events()).toEqual([])
    watcher.change({ problems: [] })
    expect(watcher.events()).toEqual(['problem.gone'])
  })

  it('include a problem.appeared event that is marked as local, not cluster-wide, if this machine has the problem node.cloned', () => {
    const watcher = watching()
    const cloned = problem({
      code: 'node.cloned',
      message: 'this disk is a copy',
      hint: 'run `muster reset`',
    })
    watcher.change({ problems: [cloned, problem({ code: 'disk.small', severity: 'warning' })] })
    expect(watcher.events(PROBLEM_EVENT_DELAY_MS - 1)).toEqual([])
    expect(watcher.poll(1)).toMatchObject([
      { event: 'problem.appeared', message: 'rack-1: this disk is a copy', isShared: false },
    ])
    watcher.change({ problems: [] })
    expect(watcher.poll(1)).toMatchObject([{ event: 'problem.gone', severity: 'info' }])
  })
})

it('a newly admitted machine emits no events for what happened before it joined', () => {
  const watcher = new Watcher()
  const { cluster } = watcher.status
  const { history } = watcher
  watcher.change({ cluster: { ...cluster, era: null } })
  watcher.history = []
  watcher.poll()
  watcher.history = history
  watcher.enter('os-halt', 'rack-2 failed in its turn')
  watcher.change({ cluster, rollout: rollout({ state: 'done' }) })
  expect(watcher.events()).toEqual([])
  watcher.enter('os-halt', 'rack-3 failed in its turn')
  expect(watcher.events()).toEqual(['rollout.halted'])
})

it('a status problem still produces a cluster event if its message and hint are each 5,000 characters long', () => {
  const watcher = watching()
  watcher.change({ problems: [problem({ message: 'x'.repeat(5_000), hint: 'y'.repeat(5_000) })] })
  expect(watcher.events(QUORUM_EVENT_DELAY_MS)).toEqual(['quorum.lost'])
})

it('a new entry in the cluster history still produces an event after a recovery from quorum loss has truncated the history', () => {
  const watcher = new Watcher()
  for (let n = 0; n < 5; n++) watcher.enter('lead', 'rack-1 leads')
  watcher.poll()
  watcher.history.splice(4)
  watcher.enter('recovered', 'the cluster began a new era')
  watcher.enter('halt', 'rack-2 failed with the new settings')
  watcher.change({ cluster: { ...watcher.status.cluster, era: 'next' } })
  expect(watcher.events()).toEqual(['rollout.halted'])
  expect(watcher.events()).toEqual([])
})

it('two members that observe the same cluster-wide event compute the same event ID', () => {
  const [one, two] = [new Watcher(), new Watcher()]
  two.change({ self: { ...two.status.self, id: 'other', name: 'rack-2' } })
  for (const watcher of [one, two]) {
    watcher.poll()
    watcher.enter('halt', 'rack-2 failed with the new settings')
    watcher.change({ problems: [problem({})], rollout: rollout({ kind: 'distribution', state: 'done' }) })
  }
  const ids = (watcher: Watcher): string[] => watcher.poll(QUORUM_EVENT_DELAY_MS).map(({ id }) => id)
  const all = ids(one)
  expect(all).toHaveLength(3)
  expect(ids(two)).toEqual(all)
  expect(new Set(all).size).toBe(3)
})

it('two members’ events for the same cluster-wide problem are recognised as duplicates even if they are a few seconds apart', () => {
  const codes = ['datastore-lost', 'genesis.conflict', 'era.conflict', 'node.cloned.rack-3']
  const [one, two] = [new Watcher(), new Watcher()]
  two.change({ self: { ...two.status.self, id: 'other', name: 'rack-2' } })
  const [first = [], second = []] = [one, two].map((watcher, n) => {
    watcher.poll()
    // The second machine notices the problems just after the minute changes.
    const begun = since(START + 58_000 + n * 4_000)
    watcher.change({ problems: codes.map((code) => problem({ code, since: begun, message: code })) })
    return watcher.poll(PROBLEM_EVENT_DELAY_MS + 62_000)
  })
  expect(first.map(({ message }) => message)).toEqual(codes)
  expect(first.every(({ isShared }) => isShared)).toBe(true)
  for (const [n, { id }] of second.entries()) expect(equivalentEventIds(id)).toContain(first[n]?.id)
  one.change({ problems: [] })
  const over = one.poll()
  expect(over.map(({ event, isShared }) => [event, isShared])).toEqual(
    codes.map(() => ['problem.gone', true]),
  )
  expect(equivalentEventIds(over[0]?.id ?? '')).toContain(`${second[0]?.id}:over`)
})

it('each volume.set-aside problem (an outdated copy of a volume was kept) produces exactly one problem.appeared event', () => {
  const watcher = watching()
  watcher.change({
    problems: ['1', '2'].map((time) => problem({ code: `volume.set-aside.${time}`, severity: 'info' })),
  })
  expect(watcher.events(PROBLEM_EVENT_DELAY_MS)).toEqual(['problem.appeared', 'problem.appeared'])
  expect(watcher.events(PROBLEM_EVENT_DELAY_MS)).toEqual([])
})

describe('a filling disk', () => {
  /** Returns the events at each of these percentages. At `restart`, the daemon forgets its last measurement. */
  function eventsAt(kind: 'k3s' | 'k0s', steps: readonly (number | 'restart')[]): string[] {
    const watcher = new Watcher()
    let found: HostProblem[] = []
    return steps.flatMap((step) => {
      found = step === 'restart' ? [] : fillingDiskProblems([{ path: '/', used: step / 100 }], kind, found)
      if (step === 'restart') return []
      watcher.change({
        problems: found.map((each) => ({ ...withSeverity(each), since: since(watcher.now) })),
      })
      return watcher.events(10_000).map((event) => `${step} ${event}`)
    })
  }

  it('raises one alert for each episode, however often the usage crosses a limit', () => {
    expect(eventsAt('k3s', [84, 86, 84, 89, 90, 89, 91, 100, 86, 84, 86, 84, 92])).toEqual([
      '90 problem.appeared',
      '84 problem.gone',
      '92 problem.appeared',
    ])
  })

  it('keeps its alert open when the daemon restarts between the two limits', () => {
    expect(eventsAt('k3s', [91, 88, 'restart', 88, 92])).toEqual(['91 problem.appeared'])
  })

  it('raises the alert earlier with k0s, which evicts pods at 85 %', () => {
    expect(eventsAt('k0s', [79, 80])).toEqual(['80 problem.appeared'])
  })
})

it.each(['server', 'agent'])(
  'the alert about an unreachable %s on which only muster is stopped does not blame the power',
  (role) => {
    const watcher = new Watcher()
    const lost = watcher.status.nodes.findLast((each) => each.role === role)
    const stopped = { message: 'muster is stopped', hint: 'start muster' }
    const found = withKnownCauses([
      {
        code: `node.silent.${lost?.name}`,
        severity: 'warning',
        message: 'unreachable',
        hint: 'check the power',
      },
      { code: `node.no-daemon.${lost?.name}`, severity: 'warning', ...stopped },
    ])
    expect(JSON.stringify(found)).not.toContain('power')
    watcher.change({
      nodes: watcher.status.nodes.map((each) => ({ ...each, alive: each !== lost })),
      problems: found.map((each) => problem(withSeverity(each))),
    })
    expect(watcher.poll(UNREACHABLE_EVENT_DELAY_MS)).toMatchObject([stopped])
  },
)
