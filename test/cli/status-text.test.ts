import { describe, expect, it } from 'vitest'
import { statusText } from '../../src/cli/status/status-text.ts'
import { detectTerminal } from '../../src/cli/terminal/terminal.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { formingStatus, node, readyStatus } from '../host/api/fixtures.ts'
import { healthOf, STOCK, TILL_DOWN } from '../host/observe/health/fixtures.ts'
import { NOW, Screen } from './run.ts'

const shown = (status: StatusDocument, screen = new Screen(), env: Record<string, string> = {}): string =>
  `\n${statusText(status, NOW, detectTerminal(screen, env))}\n`

const ago = (seconds: number): string => new Date(NOW.getTime() - seconds * 1_000).toISOString()

const degradedStatus = (): StatusDocument => {
  const ready = readyStatus()
  return {
    ...ready,
    cluster: { ...ready.cluster, state: 'degraded', leader: null },
    nodes: [
      node(0),
      node(1, { alive: false, lastSeenMs: 200_000, path: 'direct' }),
      node(2, { alive: false, lastSeenMs: null, stage: null, path: 'none' }),
      node(3, { role: 'agent', path: 'relayed', lastSeenMs: 1_900 }),
      node(4, { role: 'pending', address: null, stage: null, path: 'none' }),
    ],
    distribution: {
      ...ready.distribution,
      healthy: false,
      members: [
        { name: 'rack-1', voter: true, healthy: true },
        { name: 'rack-2', voter: true, healthy: false },
        { name: 'rack-3', voter: false, healthy: false },
      ],
    },
    act: { kind: 'join', node: 'rack-3', attempt: 2, ageMs: 185_000, by: null },
    waitingFor: [`rack-3 to join the datastore (since ${ago(185)})`, 'something without a date'],
    problems: [
      {
        code: 'state.no-fingerprint',
        severity: 'info',
        since: ago(3 * 86_400),
        message: 'this machine has no ID of its own: a copied disk cannot be told from the original',
        hint: 'give it a DMI product UUID or /etc/machine-id',
      },
      {
        code: 'config.differs',
        severity: 'warning',
        since: ago(7_500),
        message: 'the configuration differs from the plan: servers is 1 here, 3 in the plan',
        hint: 'the plan wins; make the file agree with it',
      },
      {
        code: 'leader.none',
        severity: 'error',
        since: ago(195),
        message: 'no leader: 2 of 3 servers are needed, rack-2, rack-3 are silent',
        hint: 'everything that runs keeps running; power on or reconnect the silent servers',
      },
    ],
  }
}

describe('the output of `muster status`', () => {
  it('lists the discovered machines, and says how many more are needed, if the cluster has not formed yet', () => {
    const status = {
      ...formingStatus(),
      waitingFor: [`1 more machine: 2 of 3 are here (since ${ago(40)})`],
    }
    expect(shown(status)).toBe(`
shop-12: forming, 2 of 3 machines discovered; this machine rack-1 is forming the cluster
There is no cluster yet: 2 of 3 machines were found.

node    stage     seen
rack-1  founding  alive  this machine
rack-2            alive

datastore    etcd, not formed yet
waiting for  1 more machine: 2 of 3 are here, for 40 s
`)
  })

  it('describes etcd as "not reachable from this machine yet" if the cluster has formed but the daemon lists no etcd members', () => {
    const status = readyStatus()
    const distribution = { ...status.distribution, healthy: false, members: [] }
    expect(shown({ ...status, distribution })).toContain(
      'datastore  etcd, not reachable from this machine yet\n',
    )
  })

  it('describes etcd as "not reachable from this machine yet" if the local machine is starting etcd and knows no other member’s state', () => {
    const status = readyStatus()
    const distribution = { ...status.distribution, healthy: false, members: [] }
    const nodes = status.nodes.map((node) => ({
      ...node,
      stage: node.path === 'self' ? ('distributing' as const) : null,
    }))
    expect(shown({ ...status, distribution, nodes })).toContain('etcd, not reachable from this machine yet\n')
  })

  it('shows the leader, members and datastore of a formed cluster', () => {
    expect(shown(readyStatus())).toBe(`
shop-12: formed, 4 of 4 machines, leader rack-2; this machine rack-1 (server, 10.86.0.1) is ready
The cluster works. There is no health report from rack-2, rack-3, rack-4 yet.

node    address    role    stage  seen   path
rack-1  10.86.0.1  server  ready  alive           this machine
rack-2  10.86.0.2  server  ready  alive  direct   leader
rack-3  10.86.0.3  server  ready  alive  direct
rack-4  10.86.0.4  agent   ready  alive  relayed

datastore  etcd 3.4.23, healthy: rack-1, rack-2, rack-3
plan       14 of term 2, cluster 4f1d9a0c4f1d
`)
  })

  it('shows unavailable apps with reasons, overloaded machines, and the age of the last backup', () => {
    const health = healthOf(TILL_DOWN, STOCK)
    const text = statusText(readyStatus(), NOW, detectTerminal(new Screen(), {}), { health, isRemote: false })
    expect(text).toContain(`
apps up      1 of 2
last backup  3 h ago
not up       shop/till, 0 of 1: cannot get its image
overloaded   rack-1: disk /var is 97 % full`)
  })

  it('shows single points of failure, unresponsive Ingresses, and volumes without backups', () => {
    const remarks = {
      unanswered: ['the Ingress shop/till'],
      risks: ['rack-2 alone runs shop/stock'],
      volumes: 2,
    }
    const health = {
      ...healthOf({ ...STOCK, isUnreachable: true, why: 'its Ingress does not answer' }),
      remarks,
    }
    const text = statusText(readyStatus(), NOW, detectTerminal(new Screen(), {}), { health, isRemote: false })
    expect(text).toContain(`
apps up            0 of 1
last backup        3 h ago
not in the backup  2 volumes
not up             shop/stock, 1 of 1: its Ingress does not answer
no answer          the Ingress shop/till
at risk            rack-2 alone runs shop/stock`)
  })

  it('shows app health as unknown if Kubernetes has not reported it', () => {
    const ready = readyStatus()
    const beside = { health: { ...healthOf(), apps: null }, isRemote: false }
    const textWith = (kind: string): string =>
      statusText(
        { ...ready, distribution: { ...ready.distribution, kind } },
        NOW,
        detectTerminal(new Screen(), {}),
        beside,
      )
    expect(textWith('k3s')).toMatch(/^apps up +unknown/m)
    expect(textWith('etcd')).not.toContain('apps up')
  })

  it('says "connected to NAME" instead of "this machine" if the status comes from a remote member', () => {
    const text = statusText(readyStatus(), NOW, detectTerminal(new Screen(), {}), {
      health: null,
      isRemote: true,
    })
    expect(text).toContain('; connected to rack-1 (server, 10.86.0.1), which is ready')
    expect(text).not.toContain('this machine')
  })

  it('names the unhealthy etcd member and says "works with 1 of 2" if one of two etcd members is unhealthy', () => {
    const { distribution, ...status } = readyStatus()
    const [first, second] = distribution.members
    if (first === undefined || second === undefined) throw new Error('it has members')
    const members = [first, { ...second, healthy: false }]
    expect(shown({ ...status, distribution: { ...distribution, members } })).toContain(
      'etcd 3.4.23, works with 1 of 2: rack-1, rack-2 (not healthy)',
    )
  })

  it('shows a rollout’s progress and halt reason, and omits a finished rollout', () => {
    const rollout = {
      kind: 'distribution',
      number: 2,
      state: 'halted',
      reason: 'rack-2 is not healthy',
      target: 'v1.33.10+k3s1',
      isBack: false,
      nodes: [
        { name: 'rack-1', role: 'server', state: 'done', detail: null },
        { name: 'rack-2', role: 'server', state: 'changing', detail: null },
        { name: 'rack-3', role: 'server', state: 'waiting', detail: null },
      ],
    } as const
    expect(shown({ ...readyStatus(), rollout })).toContain(
      'rollout    to v1.33.10+k3s1, halted (rack-2 is not healthy): 1 of 3 done\n',
    )
    const settings = { ...rollout, state: 'running', reason: null, target: null } as const
    expect(shown({ ...readyStatus(), rollout: settings })).toContain(
      'to new settings, running: 1 of 3 done\n',
    )
    expect(shown({ ...readyStatus(), rollout: { ...rollout, state: 'done' } })).not.toContain('rollout')
  })

  it('lists the unreachable machines of a degraded cluster, and sorts the cluster’s problems by severity', () => {
    expect(shown(degradedStatus())).toBe(`
shop-12: degraded, 2 of 4 machines, 1 more not admitted yet, no leader; this machine rack-1 (server, 10.86.0.1) is ready
rack-2, rack-3 do not answer.

node    address    role     stage        seen       path
rack-1  10.86.0.1  server   ready        alive               this machine
rack-2  10.86.0.2  server   unreachable  3 min ago
rack-3  10.86.0.3  server                not yet
rack-4  10.86.0.4  agent    ready        alive      relayed
rack-5             pending               alive

datastore    etcd 3.4.23, not healthy: rack-1, rack-2 (not healthy), rack-3 (learner, not healthy)
plan         14 of term 2, cluster 4f1d9a0c4f1d
under way    rack-3: join, for 3 min
waiting for  rack-3 to join the datastore, for 3 min
             something without a date

error: no leader: 2 of 3 servers are needed, rack-2, rack-3 are silent, for 3 min [leader.none]
  hint: everything that runs keeps running; power on or reconnect the silent servers
warning: the configuration differs from the plan: servers is 1 here, 3 in the plan, for 2 h 5 min [config.differs]
  hint: the plan wins; make the file agree with it
info: this machine has no ID of its own: a copied disk cannot be told from the original, for 3 days [state.no-fingerprint]
  hint: give it a DMI product UUID or /etc/machine-id
`)
  })

  it('shows the numbers of discovered and expected machines, even if more machines were discovered than expected', () => {
    const forming = formingStatus()
    const firstLine = (expectedMachines: number, state: 'discovering' | 'conflict'): string =>
      shown({ ...forming, cluster: { ...forming.cluster, expect: expectedMachines, state } }).split(';')[0] ??
      ''
    expect(firstLine(1, 'discovering')).toBe('\nshop-12: no cluster yet, 2 machines discovered, 1 expected')
    expect(firstLine(512, 'conflict')).toBe(
      '\nshop-12: in conflict with another cluster, 2 of 512 machines discovered',
    )
  })

  it('says "joining" and shows the plan as "none yet" while the local machine waits to be admitted to a cluster', () => {
    const forming = formingStatus()
    const status: StatusDocument = {
      ...forming,
      self: { ...forming.self, stage: 'joining' },
      cluster: { ...forming.cluster, id: '4f1d9a0c'.repeat(8), state: 'discovering' },
    }
    expect(shown(status)).toContain(
      '\nshop-12: joining, 2 of 3 machines discovered; this machine rack-1 is waiting to be admitted\n',
    )
    expect(shown(status)).toContain('\nplan         none yet, cluster 4f1d9a0c4f1d\n')
  })

  it('adds IDs to distinguish machines with the same name', () => {
    const nodes = formingStatus().nodes.map((item) => ({ ...item, name: 'rack' }))
    const status = { ...formingStatus(), nodes }
    expect(shown(status)).toContain(`
node  id         stage     seen
rack  …ooWAlpha  founding  alive  this machine
rack  …ooWBravo            alive
`)
  })

  it('shows the leader’s abbreviated node ID if the leader is not in the list of known machines', () => {
    const ready = readyStatus()
    const status = { ...ready, cluster: { ...ready.cluster, leader: '12D3KooWSomebodyElse' } }
    expect(shown(status)).toContain('leader …bodyElse;')
  })

  it.each([
    ['discovering', 'is looking for the others'],
    ['founding', 'is forming the cluster'],
    ['joining', 'is waiting to be admitted'],
    ['meshing', 'is building its mesh'],
    ['distributing', 'is bringing up etcd'],
    ['ready', 'is ready'],
    ['blocked', 'is blocked until an operator decides'],
    ['leaving', 'is leaving'],
  ] as const)('describes the lifecycle stage "%s" with the words "this machine … %s"', (stage, words) => {
    const ready = readyStatus()
    expect(shown({ ...ready, self: { ...ready.self, stage } }).split('\n')[1]).toMatch(
      new RegExp(`; this machine rack-1 \\(server, 10\\.86\\.0\\.1\\) ${words}$`),
    )
  })

  it('says that the API is slow, and not that the machine is starting, if it has been ready before', () => {
    const ready = readyStatus()
    const slow = { stage: 'distributing', unready: 'api' } as const
    const nodes = ready.nodes.map((node) => ({ ...node, ...slow }))
    const text = shown({ ...ready, self: { ...ready.self, ...slow }, nodes })
    expect(text).toMatch(/but\s+its\s+API\s+is\s+slow\s+or\s+does\s+not\s+answer/)
    expect(text).toContain('slow to answer')
    expect(text).not.toMatch(/starting|bringing up/)
  })

  it('is coloured only on a terminal, and only if colours are not disabled', () => {
    const plainText = shown(degradedStatus())
    const wide = new Screen(true, 500)
    expect(shown(degradedStatus(), new Screen(false), { FORCE_COLOR: '1' })).toBe(plainText)
    expect(shown(degradedStatus(), wide, { NO_COLOR: '1' })).toBe(plainText)
    expect(shown(degradedStatus(), wide, { TERM: 'dumb' })).toBe(plainText)
    const coloured = shown(degradedStatus(), wide)
    expect(coloured).toContain('\x1b[31mdegraded\x1b[39m')
    // biome-ignore lint/suspicious/noControlCharactersInRegex: ANSI colour codes contain them
    expect(coloured.replace(/\x1b\[\d+m/g, '')).toBe(plainText)
  })

  it('wraps sentences, but not tables, at the terminal width', () => {
    const text = shown(degradedStatus(), new Screen(true, 73), { NO_COLOR: '1' })
    expect(text.split('\n').every((line) => line.length <= 73)).toBe(true)
    expect(text).toContain(`
error: no leader: 2 of 3 servers are needed, rack-2, rack-3 are silent,
       for 3 min [leader.none]
`)
  })
})
