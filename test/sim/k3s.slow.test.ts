/**
 * Tests the cases in which k3s differs from plain etcd. The oracles also check that muster never takes two servers down
 * at once, updates servers before agents, takes a snapshot first, and skips no minor version.
 */
import { describe, expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { statusOf } from '../../src/core/status/report.ts'
import type { StatusRollout } from '../../src/core/status/status.ts'
import {
  crash,
  expectReady,
  initialiserOf,
  planOf,
  problemsOf,
  type ScenarioResult,
  simulate,
  stageOf,
} from './run-scenario.ts'

const three: Scenario = { expect: 3, machines: machines(3), distribution: 'k3s' }
const five: Scenario = { ...three, expect: 5, machines: machines(5), k3s: { version: 'v1.30.0+k3s1' } }
const CRASHES = { ...defaultKubernetesSettings().server, args: ['crash'] }

const configure = (at: number, k3s: Extract<Fault, { kind: 'configure' }>['k3s'], more = {}): Fault => ({
  kind: 'configure',
  at,
  machine: 0,
  k3s,
  acceptDowntime: false,
  ...more,
})
const upgrade = configure(90_000, { version: 'v1.31.2+k3s1' })

const rolloutIn = ({ machines: all }: ScenarioResult): StatusRollout => {
  const machine = all.find(({ state }) => state !== null)
  if (machine?.state == null) throw new Error('all machines are off')
  const { rollout } = statusOf(machine.state, machine.clock())
  if (rollout === null) throw new Error('no rollout')
  return rollout
}
const versions = ({ machines: all }: ScenarioResult): string[] =>
  all.map(({ datastore }) => datastore.k3s.version)
const serving = (run: ScenarioResult): boolean[] => {
  const { clusterId, members } = planOf(run.machine(0)).datastore
  return run.machines
    .filter(({ keys }) => members.includes(keys.id))
    .map(({ datastore }) => datastore.serves(clusterId))
}

describe('a simulated k3s cluster', () => {
  test('of five machines forms with three servers, two agents and one datastore', async () => {
    const run = await simulate(five)
    expectReady(run)
    expect(run.count('datastores made')).toBe(1)
    expect(serving(run)).toEqual([true, true, true])
    expect(run.machines.map(stageOf)).toEqual(Array.from({ length: 5 }, () => 'ready'))
    expect(run.count('k3s agents ready')).toBe(2)
  })

  test('joins five servers one at a time, and its agents become ready', async () => {
    const run = await simulate({ ...three, expect: 7, machines: machines(7), servers: 5 })
    expectReady(run)
    expect(run.count('datastore joins')).toBe(4)
    expect(run.count('too many learners')).toBe(0)
    expect(run.count('k3s agents ready')).toBeGreaterThanOrEqual(2)
  })

  test.each([0, 1_000, 4_000, 9_000, 14_000])(
    'gets three working servers even if the joining servers crash %i ms after the datastore is initialised',
    async (afterMs) => {
      const first = await initialiserOf(three)
      const faults = [0, 1, 2].filter((i) => i !== first).map((i) => crash(9_000 + afterMs, i, 3_000))
      const run = await simulate({ ...three, faults, calmAt: 40_000 })
      expectReady(run)
      expect(run.count('datastores made')).toBe(1)
      expect(serving(run)).toEqual([true, true, true])
    },
  )

  test('keeps its other four machines ready if the server that initialised the datastore crashes', async () => {
    const scenario: Scenario = { ...five, servers: 3 }
    const machine = await initialiserOf(scenario)
    const run = await simulate({
      ...scenario,
      faults: [crash(60_000, machine, 120_000)],
      calmAt: 62_000,
      endAt: 100_000,
    })
    const alive = run.machines.filter(({ index }) => index !== machine)
    expect(alive.map(({ datastore }) => datastore.isReady())).toEqual([true, true, true, true])
  })

  test('reports datastore-lost on every remaining machine if two of three servers are lost', async () => {
    const baseline = await simulate(five)
    const servers = planOf(baseline.machine(0)).datastore.members
    const gone = baseline.machines
      .filter(({ keys }) => servers.slice(0, 2).includes(keys.id))
      .map(({ index }) => index)
    const run = await simulate({
      ...five,
      faults: gone.map((machine) => crash(90_000, machine, 900_000)),
      calmAt: 991_000,
      endAt: 300_000,
    })
    const survivors = run.machines.filter(({ state }) => state !== null)
    expect(survivors).toHaveLength(3)
    for (const machine of survivors) {
      expect(planOf(machine).act).toBeNull()
      expect(problemsOf(machine)).toContain('datastore-lost')
    }
  })
})

test('a revoked k3s server is removed from the plan and the datastore, and its Node is deleted', async () => {
  const baseline = await simulate(five)
  const { voters } = planOf(baseline.machine(0))
  const [issuer, target] = baseline.machines.flatMap(({ keys, index }) =>
    voters.includes(keys.id) ? [index] : [],
  )
  if (issuer === undefined || target === undefined) throw new Error('no servers')
  const about = { at: 90_000, machine: issuer, other: target, as: 'agent', authorized: true } as const
  const run = await simulate({
    ...five,
    faults: [{ ...about, kind: 'command', verb: 'revoke' }],
    calmAt: 91_000,
  })
  expectReady(run)
  const revoked = run.machine(target)
  expect(problemsOf(revoked)).toContain('node.revoked')
  expect(planOf(run.machine(issuer)).departed).toMatchObject([{ id: revoked.keys.id, why: 'revoked' }])
  expect(run.count('datastore members removed')).toBe(1)
  expect(run.count('k3s nodes deleted')).toBe(1)
})

describe('a simulated k3s rollout', () => {
  test('takes a snapshot, upgrades the servers one at a time, and then the agents', async () => {
    const run = await simulate({ ...five, faults: [upgrade], calmAt: 91_000 })
    expectReady(run)
    expect(rolloutIn(run)).toMatchObject({ number: 1, state: 'done', target: 'v1.31.2+k3s1' })
    expect(new Set(versions(run))).toEqual(new Set(['v1.31.2+k3s1']))
    expect(run.count('k3s snapshots')).toBe(1)
    expect(run.count('k3s restarts')).toBe(5)
    expect(planOf(run.machine(0)).history.map(({ cause }) => cause)).toEqual(
      expect.arrayContaining(['configured', 'upgrade', 'upgraded', 'turn', 'turned', 'rolled']),
    )
  })

  test.each([1_000, 4_000, 8_000, 14_000, 20_000])(
    'completes if the leader crashes %i ms after the rollout starts',
    async (afterMs) => {
      const targeted: Fault = {
        kind: 'targeted',
        at: 90_000 + afterMs,
        machine: 0,
        ms: 4_000,
        everyMs: 1_900,
        how: 'crash',
        offMs: 6_000,
        perMille: 1_000,
      }
      const run = await simulate({ ...five, faults: [upgrade, targeted], calmAt: 120_000 })
      expectReady(run)
      expect(run.count('leaders targeted')).toBeGreaterThan(0)
      expect(rolloutIn(run).state).toBe('done')
      expect(new Set(versions(run))).toEqual(new Set(['v1.31.2+k3s1']))
    },
  )

  test('halts and names the first changed server, without restarting any other, if the new settings crash k3s', async () => {
    const run = await simulate({
      ...five,
      faults: [configure(90_000, { server: CRASHES })],
      calmAt: 91_000,
      endAt: 600_000,
    })
    const rollout = rolloutIn(run)
    expect(rollout.state).toBe('halted')
    const failed = rollout.nodes.filter(({ state }) => state === 'changing').map(({ name }) => name)
    expect(failed).toHaveLength(1)
    expect(rollout.reason).toContain(failed[0])
    expect(serving(run).filter((serves) => serves)).toHaveLength(2)
    expect(run.count('k3s restarts')).toBe(1)
    for (const machine of run.machines) expect(problemsOf(machine)).toContain('rollout.halted')
  })

  test('with corrected settings repairs the server that the previous rollout made crash', async () => {
    const fixed = configure(300_000, { server: { ...defaultKubernetesSettings().server, args: ['--fine'] } })
    const run = await simulate({
      ...five,
      faults: [configure(90_000, { server: CRASHES }), fixed],
      calmAt: 301_000,
    })
    expectReady(run)
    expect(rolloutIn(run)).toMatchObject({ number: 2, state: 'done' })
    expect(serving(run)).toEqual([true, true, true])
  })

  test('updates all servers and then halts at the first agent if the new settings crash k3s on agents', async () => {
    const run = await simulate({
      ...five,
      faults: [configure(90_000, { agent: CRASHES })],
      calmAt: 91_000,
      endAt: 600_000,
    })
    const { state, nodes } = rolloutIn(run)
    expect(state).toBe('halted')
    expect(nodes.filter(({ role }) => role === 'server').map((node) => node.state)).toEqual([
      'done',
      'done',
      'done',
    ])
    expect(nodes.filter((node) => node.state === 'waiting')).toHaveLength(1)
  })

  test('restarts no machine if the binary has the wrong checksum', async () => {
    const artefacts = [{ arch: 'amd64' as const, url: null, sha256: '9'.repeat(64) }]
    const run = await simulate({
      ...five,
      faults: [configure(90_000, { version: 'v1.31.2+k3s1', artefacts })],
      calmAt: 91_000,
      endAt: 400_000,
    })
    expect(rolloutIn(run)).toMatchObject({ state: 'halted', reason: expect.stringContaining('checksum') })
    expect(run.count('k3s restarts')).toBe(0)
    expect(planOf(run.machine(0)).act).toBeNull()
  })

  test('restarts no machine while a server is down', async () => {
    const baseline = await simulate(five)
    const downServer = baseline.machines.findIndex(
      ({ keys }) => keys.id === planOf(baseline.machine(0)).datastore.members[1],
    )
    const run = await simulate({
      ...five,
      faults: [crash(80_000, downServer, 300_000), upgrade],
      calmAt: 385_000,
      endAt: 300_000,
    })
    expect(run.count('k3s restarts')).toBe(0)
    expect(rolloutIn(run).state).toBe('running')
  })

  test.each([
    ['a version that skips a minor release', 'v1.32.0+k3s2'],
    ['a downgrade to an older minor release', 'v1.29.9+k3s1'],
  ])('refuses %s', async (_what, version) => {
    const run = await simulate({ ...five, faults: [configure(90_000, { version })], calmAt: 91_000 })
    expectReady(run)
    expect(planOf(run.machine(0)).rollout).toBeNull()
    expect(run.count('commands refused')).toBe(1)
  })

  test('starts on a single-server cluster only if the operator accepts downtime', async () => {
    const scenario: Scenario = { ...three, expect: 1, machines: machines(1) }
    const refused = await simulate({
      ...scenario,
      faults: [configure(60_000, { registry: true })],
      calmAt: 61_000,
    })
    expect(planOf(refused.machine(0)).rollout).toBeNull()
    const accepted = configure(60_000, { registry: true }, { acceptDowntime: true })
    const run = await simulate({ ...scenario, faults: [accepted], calmAt: 61_000 })
    expectReady(run)
    expect(rolloutIn(run).state).toBe('done')
    expect(run.count('k3s restarts')).toBe(1)
  })

  test('also upgrades a node that joins mid-rollout', async () => {
    const late = [...machines(5), { startAt: 95_000 }]
    const run = await simulate({ ...five, machines: late, faults: [upgrade], calmAt: 96_000 })
    expectReady(run)
    expect(rolloutIn(run).nodes).toHaveLength(6)
    expect(new Set(versions(run))).toEqual(new Set(['v1.31.2+k3s1']))
  })

  test('can be paused and resumed', async () => {
    const steer = (at: number, to: 'pause' | 'resume'): Fault => ({ kind: 'steer', at, machine: 0, to })
    const faults = [upgrade, steer(91_000, 'pause'), steer(300_000, 'resume')]
    const paused = await simulate({ ...five, faults, calmAt: 301_000, endAt: 290_000 })
    expect(rolloutIn(paused).state).toBe('paused')
    expect(paused.count('k3s restarts')).toBeLessThan(2)
    const run = await simulate({ ...five, faults, calmAt: 301_000 })
    expectReady(run)
    expect(rolloutIn(run).state).toBe('done')
  })
})
