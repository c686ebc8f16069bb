/** In these tests, the shutdown has a timeout of 100 s, and the machine under test has the ID `m`. */
import { describe, expect, test } from 'vitest'
import type { ShutdownStage } from '../../../src/core/shutdown/request.ts'
import {
  advanceShutdown,
  isShutdownWorker,
  mayStopApps,
  type ShutdownPeer,
  type ShutdownView,
  stateOfPeer,
} from '../../../src/features/shutdown/core/stages.ts'
import { SHUTTING_DOWN } from '../../core/shutdown/fixtures.ts'

const reported = (stage: ShutdownStage | null, more = {}) => ({
  reported: { stage, isServing: true, stays: null, ...more },
})
const server = (changes: Partial<ShutdownPeer> = {}): ShutdownPeer => ({
  ...{ id: 'a', name: 'a', role: 'server', alive: true, answer: 'given' },
  ...reported('announce'),
  ...changes,
})
const agent = (changes: Partial<ShutdownPeer> = {}) => server({ role: 'agent', ...changes })
const NOT_ACKNOWLEDGED = { answer: 'awaited', reported: null } as const
const GONE = { answer: 'none', alive: false } as const
const STAYS = reported(null, { stays: 'Access denied' })

const viewOf = (peers: ShutdownPeer[], changes: Partial<ShutdownView> = {}): ShutdownView => ({
  self: { id: 'm', role: 'server', isServing: true },
  peers,
  hasApps: true,
  hasDatastore: true,
  ...changes,
})
const from = (stage: ShutdownStage, seconds: number, ...view: Parameters<typeof viewOf>) =>
  advanceShutdown({ ...SHUTTING_DOWN, stage }, viewOf(...view), 1_000 * seconds)

test.each<[string, string, Partial<ShutdownPeer>]>([
  ['has not yet acknowledged the shutdown request', 'on', NOT_ACKNOWLEDGED],
  ['has stopped replying but still sends heartbeats', 'going', { answer: 'none' }],
  ['still replies to requests but sends no heartbeats', 'going', { alive: false }],
  ['has stopped both its replies and its heartbeats', 'off', GONE],
  ['never replied and sends no heartbeats', 'silent', { ...GONE, reported: null }],
  ['reports that it cannot power off', 'stays', STAYS],
])('if a machine %s, its state in the cluster shutdown report is "%s"', (_, state, changes) => {
  expect(stateOfPeer(server(changes))).toBe(state)
})

describe('during a cluster shutdown, a server', () => {
  test.each<[string, ShutdownStage, number, ShutdownPeer]>([
    ['an agent to acknowledge the shutdown', 'announce', 10, agent(NOT_ACKNOWLEDGED)],
    ['the apps to stop', 'apps', 40, server()],
    ['the agents to power off', 'agents', 55, agent()],
    ['the datastore backup', 'backup', 70, server()],
    ['a slower server to become ready to power off', 'servers', 75, server()],
    ['another server to acknowledge the shutdown', 'servers', 75, server(NOT_ACKNOWLEDGED)],
  ])('stops waiting for %s once $2 s of a 100 s shutdown timeout have passed', (_, stage, seconds, peer) => {
    expect(from(stage, seconds - 0.01, [peer]).stage).toBe(stage)
    expect(from(stage, seconds + 0.01, [peer]).stage).not.toBe(stage)
  })

  test.each<[ShutdownStage, ShutdownStage, ShutdownPeer]>([
    ['announce', 'apps', server()],
    ['agents', 'backup', server()],
    ['servers', 'off', server(reported('servers'))],
  ])(
    'moves from the "%s" phase to the "%s" phase without waiting for agents that are unreachable or cannot power off',
    (stage, next, peer) => {
      expect(from(stage, 0, [peer, agent(GONE), agent(STAYS)]).stage).toBe(next)
    },
  )

  test('neither stops the apps nor backs up the datastore if the cluster has no quorum', () => {
    expect(from('apps', 0, [server(GONE), server()]).stage).toBe('apps')
    expect(from('apps', 0, [server(GONE), agent(STAYS)])).toMatchObject({
      stage: 'off',
      remarks: { apps: expect.stringContaining('too few'), backup: expect.stringContaining('too few') },
    })
  })

  test('starts no datastore backup if less than five seconds remain for the backup phase', () => {
    expect(from('agents', 66, []).remarks.backup).toBe('no backup: there was no time')
  })

  test.each([0, 90])(
    'skips straight to powering off, %i s into the shutdown, if there are no apps to stop and no datastore to back up',
    (seconds) => {
      expect(from('announce', seconds, [], { hasApps: false, hasDatastore: false })).toEqual({
        ...SHUTTING_DOWN,
        stage: 'off',
      })
    },
  )
})

test('in a cluster shutdown, an agent powers off once the phase that stops the apps has finished or timed out', () => {
  const self = { id: 'm', role: 'agent', isServing: false } as const
  const records = [
    from('apps', 39, [], { self }),
    from('apps', 40, [], { self }),
    from('agents', 0, [], { self }),
  ]
  expect(records.map(({ stage }) => stage)).toEqual(['apps', 'off', 'off'])
})

describe('in a cluster shutdown,', () => {
  test('the task of stopping the apps goes to the participating server with the lowest ID whose Kubernetes API is up', () => {
    const unfit = [{ id: 'z' }, { answer: 'none' } as const, STAYS, reported('apps', { isServing: false })]
    expect(isShutdownWorker(viewOf(unfit.map(server)))).toBe(true)
    expect(isShutdownWorker(viewOf([server()]))).toBe(false)
    expect(isShutdownWorker(viewOf([], { self: { id: 'm', role: 'server', isServing: false } }))).toBe(false)
  })

  test('the apps keep running until all machines have acknowledged the shutdown request or a tenth of the shutdown timeout has passed', () => {
    const may = (peer: ShutdownPeer, now: number): boolean => mayStopApps(SHUTTING_DOWN, viewOf([peer]), now)
    expect([may(agent(), 0), may(agent(NOT_ACKNOWLEDGED), 10_000)]).toEqual([true, true])
    expect([may(server(), 0), may(agent(NOT_ACKNOWLEDGED), 9_999)]).toEqual([false, false])
  })
})
