/** Fixed failure scenarios. The simulator's oracles check them in the same way as random seeds. */
import { describe, expect, test } from 'vitest'
import { type FinalWorld, runSchedule } from '../../sim/engine/run-schedule.ts'
import { machines, type Scenario, scheduleOf } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import type { Machine } from '../../sim/machine/machine.ts'
import { statusOf } from '../../src/core/status/report.ts'
import {
  crash,
  expectReady,
  genesisOf,
  initialiserOf,
  planOf,
  problemsOf,
  type ScenarioResult,
  simulate,
  stageOf,
} from './run-scenario.ts'

describe('a simulated bootstrap', () => {
  test('creates one genesis and one datastore if all machines boot at once', async () => {
    for (const seed of [1, 2, 3]) {
      const run = await simulate({
        seed,
        expect: 5,
        machines: machines(5),
        network: { delaysMs: [1, 20, 200] },
      })
      expectReady(run)
      expect(new Set(run.machines.map(genesisOf)).size).toBe(1)
      expect(run.count('datastores made')).toBe(1)
    }
  })

  test('never starts with too few machines, and the status shows how many are missing', async () => {
    const run = await simulate({ expect: 5, machines: machines(3), endAt: 3_600_000 })
    expect(run.machines.map(genesisOf)).toEqual([null, null, null])
    for (const machine of run.machines) {
      expect(statusOf(machine.state ?? unreachable(), machine.clock()).waitingFor.join()).toContain('3 of 5')
    }
  })

  test.each([
    ['just before saving its state', 'before-write'],
    ['while saving its state', 'in-write'],
    ['just after saving its state', 'after-write'],
    ['partway through handling an event', 'between-effects'],
  ] as const)('forms exactly one cluster even if a machine crashes %s', async (_, point) => {
    for (let skip = 0; skip < 4; skip++) {
      for (let machine = 0; machine < 4; machine++) {
        const run = await simulate({
          seed: 77,
          expect: 4,
          machines: machines(4),
          distribution: 'none',
          faults: [{ at: 50, machine, kind: 'crash', point, skip, power: false, offMs: 20_000 }],
          calmAt: 30_000,
        })
        expectReady(run)
        expect(new Set(run.machines.map(genesisOf)).size).toBe(1)
      }
    }
  })

  test('forms two clusters if each side of a network partition has enough machines, and a later machine joins neither cluster', async () => {
    const partition: Fault = { at: 0, machine: 0, kind: 'cut', with: [1], oneWay: false, ms: 60_000 }
    const scenario: Scenario = {
      expect: 2,
      machines: [{ startAt: 0 }, { startAt: 0 }, { startAt: 0 }, { startAt: 0 }, { startAt: 70_000 }],
      faults: [partition],
      calmAt: 60_000,
      endAt: 200_000,
    }
    let ending: FinalWorld | null = null
    const { violation, exemption } = await runSchedule(scheduleOf(scenario), null, (end) => {
      ending = end
    })
    expect(violation).toBeNull()
    // Rule 1 (a single genesis) does not apply, because two more machines than expected take part in bootstrap.
    expect(exemption).toContain('more machines promised')
    if (ending === null) throw new Error('it did not end')
    const all: readonly Machine[] = (ending as FinalWorld).machines
    const [a, b, c, d, newcomer] = all
    if (!a || !b || !c || !d || !newcomer) throw new Error('machines are missing')
    expect(genesisOf(a)).toBe(genesisOf(b))
    expect(genesisOf(c)).toBe(genesisOf(d))
    expect(genesisOf(a)).not.toBe(genesisOf(c))
    expect(genesisOf(newcomer)).toBeNull()
    for (const machine of all) expect(problemsOf(machine)).toContain('genesis.conflict')
    const servers = [a, b, c, d].filter((machine) => planOf(machine).voters.includes(machine.keys.id))
    expect(servers).toHaveLength(2)
    for (const machine of servers) {
      expect(machine.datastore.serves(planOf(machine).datastore.clusterId)).toBe(true)
    }
  })

  test('is not blocked by an attacker who has the network token and advertises a nonexistent cluster', async () => {
    const byzantine = {
      everyMs: 2_000,
      startAt: 0,
      bootstraps: false,
      replays: false,
      floods: false,
      advertises: true,
    }
    const run = await simulate({
      expect: 3,
      machines: [{ startAt: 5_000 }, { startAt: 5_000 }, { startAt: 5_000 }, { startAt: 90_000 }],
      byzantine,
      calmAt: 91_000,
    })
    expectReady(run)
    expect(run.count('clusters invented')).toBeGreaterThan(0)
    expect(planOf(run.machine(3)).members.length).toBeGreaterThanOrEqual(4)
    for (const machine of run.machines) expect(problemsOf(machine)).not.toContain('genesis.conflict')
  })

  test('completes even if an attacker who has the network token keeps campaigning and rejects all other candidates', async () => {
    const byzantine = {
      everyMs: 2_000,
      startAt: 0,
      bootstraps: false,
      replays: false,
      floods: false,
      stalls: true,
    }
    for (const seed of [1, 2, 3]) {
      const network = { delaysMs: [100] }
      const scenario = { seed, expect: 3, machines: machines(3), byzantine, network, calmAt: 1_000 }
      const run = await simulate(scenario)
      expectReady(run)
      expect(run.count('bootstraps stalled')).toBeGreaterThan(0)
      expect(run.readyAt).toBeLessThan(60_000)
    }
  })

  test('happens only once: two machines that start later join the existing cluster', async () => {
    const run = await simulate({
      expect: 4,
      machines: [{}, {}, {}, { startAt: 90_000 }, { startAt: 90_000 }],
      calmAt: 91_000,
    })
    expectReady(run)
    expect(new Set(run.machines.map(genesisOf)).size).toBe(1)
    expect(run.count('bootstraps')).toBe(1)
    expect(planOf(run.machine(3)).members).toHaveLength(5)
  })
})

const unreachable = (): never => {
  throw new Error('it is off')
}

describe.each(['etcd', 'k3s'] as const)('a simulated %s datastore', (distribution) => {
  const three: Scenario = { expect: 3, machines: machines(3), distribution }

  test.each([0, 500, 1_000, 1_500, 2_000, 3_000, 9_000, 16_000])(
    'eventually runs on all servers even if the server that initialises it crashes %i ms after bootstrap',
    async (afterMs) => {
      const machine = await initialiserOf(three)
      const run = await simulate({
        ...three,
        faults: [crash(900 + afterMs, machine, 300_000)],
        calmAt: 400_000,
      })
      expectReady(run)
      const { clusterId } = planOf(run.machine(machine)).datastore
      for (const each of run.machines) expect(each.datastore.serves(clusterId)).toBe(true)
    },
  )

  test('is not initialised a second time if its first server is wiped and rejoins as an agent', async () => {
    const machine = await initialiserOf(three)
    const run = await simulate({
      ...three,
      faults: [{ at: 60_000, machine, kind: 'wipe', offMs: 5_000 }],
      calmAt: 66_000,
    })
    expect(run.count('datastores made')).toBe(1)
    const wiped = run.machine(machine)
    expect(planOf(wiped).members.find(({ id }) => id === wiped.keys.id)?.role).toBe('agent')
    expect(stageOf(wiped)).toBe('ready')
  })

  test('keeps its data, and each machine reports datastore.orphan, if muster’s own state is deleted on all machines', async () => {
    const run = await simulate({
      ...three,
      faults: [0, 1, 2].map((machine) => ({ at: 60_000, machine, kind: 'forget', offMs: 5_000 }) as const),
      calmAt: 66_000,
      endAt: 600_000,
    })
    expect(run.count('bootstraps')).toBe(1)
    expect(run.count('datastores made')).toBe(1)
    expect(run.machines.map(genesisOf)).toEqual([null, null, null])
    for (const machine of run.machines) {
      expect(problemsOf(machine)).toContain('datastore.orphan')
      expect(machine.datastore.data).not.toBeNull()
    }
  })
})

describe('a simulated datastore', () => {
  const three: Scenario = { expect: 3, machines: machines(3) }

  test('eventually runs on its first server even if that server crashes during initialisation and restarts in a temporary network partition', async () => {
    const machine = await initialiserOf(three)
    const run = await simulate({
      ...three,
      faults: [
        crash(1_100, machine, 20_000),
        { at: 1_200, machine, kind: 'cut', with: [], oneWay: false, ms: 300_000 },
      ],
      calmAt: 301_300,
    })
    expectReady(run)
    const done = planOf(run.machine(machine)).datastore.clusterId
    expect(run.machine(machine).datastore.serves(done)).toBe(true)
  })

  test('keeps running on the other servers if one server loses its data', async () => {
    const run = await simulate({
      ...three,
      faults: [{ at: 60_000, machine: 1, kind: 'datastore-loss', offMs: 2_000 }],
      calmAt: 63_000,
    })
    expect(run.count('datastores made')).toBe(1)
    expect(problemsOf(run.machine(1))).toContain('datastore.no-data')
    const { clusterId } = planOf(run.machine(0)).datastore
    expect([0, 1, 2].map((index) => run.machine(index).datastore.serves(clusterId))).toEqual([
      true,
      false,
      true,
    ])
  })

  test('adds its five servers one at a time', async () => {
    const run = await simulate({ expect: 6, machines: machines(6), servers: 5 })
    expectReady(run)
    expect(run.count('datastore joins')).toBe(4)
    expect(run.count('too many learners')).toBe(0)
  })

  test.each([0, 300, 800, 1_500, 5_000, 6_500])(
    'admits all servers even if they crash and restart %i ms after they start to join',
    async (afterMs) => {
      const [first] = [await initialiserOf(three)]
      const faults = [0, 1, 2].filter((i) => i !== first).map((i) => crash(2_500 + afterMs, i, 3_000))
      const run = await simulate({ ...three, faults, calmAt: 20_000 })
      expectReady(run)
      expect(run.count('datastores made')).toBe(1)
    },
  )

  test('admits the remaining servers even if the server that initialised it crashes while they join', async () => {
    const scenario: Scenario = { expect: 5, machines: machines(5), servers: 5 }
    const machine = await initialiserOf(scenario)
    const run = await simulate({ ...scenario, faults: [crash(12_000, machine, 60_000)], calmAt: 75_000 })
    expectReady(run)
    for (const each of run.machines) {
      expect(each.datastore.serves(planOf(each).datastore.clusterId)).toBe(true)
    }
  })

  test('keeps its data if two of three servers are lost, and the surviving server reports leader.none', async () => {
    const run = await simulate({
      ...three,
      faults: [crash(60_000, 1, 900_000), crash(60_000, 2, 900_000)],
      calmAt: 961_000,
      endAt: 400_000,
    })
    const last = run.machine(0)
    expect(planOf(last).act).toBeNull()
    expect(problemsOf(last)).toContain('leader.none')
    expect(last.datastore.data).not.toBeNull()
  })
})

describe('a simulated machine', () => {
  const meshFault = (
    kind: 'mesh-hangs' | 'mesh-fails' | 'mesh-mute',
    machine: number,
    ms: number,
  ): Fault => ({
    at: 0,
    machine,
    kind,
    ms,
  })

  test.each([
    ['setup hangs', 'mesh-hangs'],
    ['setup fails', 'mesh-fails'],
    ['carries no traffic', 'mesh-mute'],
  ] as const)(
    'stays an unready member while its mesh %s, and becomes ready once the mesh works',
    async (_, kind) => {
      const scenario: Scenario = { expect: 3, machines: machines(3), faults: [meshFault(kind, 1, 90_000)] }
      const meanwhile = await simulate({ ...scenario, calmAt: 90_000, endAt: 80_000 })
      const late = meanwhile.machine(1)
      expect(planOf(late).members).toHaveLength(3)
      expect(stageOf(late)).toBe('meshing')
      expect(late.datastore.data).toBeNull()
      expect(problemsOf(late).includes('mesh.failed')).toBe(kind === 'mesh-fails')
      const run = await simulate({ ...scenario, calmAt: 90_000 })
      expectReady(run)
      expect(run.count('datastores made')).toBe(1)
    },
  )

  test('keeps its existing mesh peers while mesh reconfiguration hangs, and adds a new member as a peer afterwards', async () => {
    const faults = [{ ...meshFault('mesh-hangs', 1, 60_000), at: 40_000 }]
    const scenario: Scenario = {
      expect: 3,
      machines: [...machines(3), { startAt: 50_000 }],
      faults,
      calmAt: 100_000,
    }
    const meanwhile = await simulate({ ...scenario, endAt: 90_000 })
    const knows = (of: ScenarioResult, other: number): boolean => of.machine(1).mesh.knows(other) !== 0
    expect([knows(meanwhile, 0), knows(meanwhile, 3)]).toEqual([true, false])
    expect(stageOf(meanwhile.machine(1))).toBe('ready')
    const run = await simulate(scenario)
    expectReady(run)
    expect(knows(run, 3)).toBe(true)
  })

  test.each(['etcd', 'k3s'] as const)(
    'leaves the initialisation of the datastore to another server if %s keeps failing locally, and joins the datastore later',
    async (distribution) => {
      const scenario: Scenario = { expect: 3, machines: machines(3), distribution }
      const machine = await initialiserOf(scenario)
      const faults: Fault[] = [{ at: 0, machine, kind: 'datastore-fails', ms: 300_000 }]
      const meanwhile = await simulate({ ...scenario, faults, calmAt: 300_000, endAt: 290_000 })
      expect(problemsOf(meanwhile.machine(machine))).toContain('datastore.keeps-failing')
      expect(
        meanwhile.machine(machine).datastore.serves(planOf(meanwhile.machine(machine)).datastore.clusterId),
      ).toBe(false)
      const run = await simulate({ ...scenario, faults, calmAt: 300_000 })
      expectReady(run)
      expect(run.count('datastores made')).toBe(1)
      expect(planOf(run.machine(0)).datastore.initialiser).not.toBe(run.machine(machine).keys.id)
    },
  )

  test('does not block other servers from joining etcd while its own attempts to join keep failing', async () => {
    const scenario: Scenario = { expect: 5, machines: machines(5), servers: 5 }
    const machine = ((await initialiserOf(scenario)) + 1) % 5
    const faults: Fault[] = [{ at: 0, machine, kind: 'datastore-fails', ms: 1_500_000 }]
    const meanwhile = await simulate({ ...scenario, faults, calmAt: 1_500_000, endAt: 1_490_000 })
    expect(planOf(meanwhile.machine(machine)).datastore.members).toHaveLength(4)
    const run = await simulate({ ...scenario, faults, calmAt: 1_500_000 })
    expectReady(run)
    expect(planOf(run.machine(machine)).datastore.members).toHaveLength(5)
  })
})

describe('simulated attackers that have the network token', () => {
  const attackers = Array.from({ length: 8 }, (_, i) => ({ startAt: 20_000 + i, memoryMiB: 1_048_576 }))
  const scenario: Scenario = {
    expect: 1,
    machines: [{}, ...attackers.map((machine) => ({ ...machine, preference: 'prefer' as const }))],
    servers: 5,
    membership: { promote: 'founders', maxNodes: 6 },
    calmAt: 60_000,
  }

  test('can join a single-server cluster only as agents, and only until the cluster reaches its maximum size', async () => {
    const run = await simulate({ ...scenario, endAt: 400_000 })
    const plan = planOf(run.machine(0))
    expect(plan.voters).toEqual([run.machine(0).keys.id])
    expect(plan.members).toHaveLength(6)
    expect(plan.members.filter(({ role }) => role === 'server')).toHaveLength(1)
    expect(plan.secrets.map(({ node }) => node)).toEqual(plan.voters)
    expect(run.count('bootstraps')).toBe(1)
    expect(stageOf(run.machine(0))).toBe('ready')
  })

  test('cannot displace the only server by forging, replaying or flooding messages', async () => {
    const byzantine = { everyMs: 20, startAt: 0, bootstraps: false, replays: true, floods: true }
    const run = await simulate({ ...scenario, byzantine, endAt: 400_000 })
    expect(planOf(run.machine(0)).voters).toEqual([run.machine(0).keys.id])
    expect(run.count('forged messages')).toBeGreaterThan(1_000)
    expect(stageOf(run.machine(0))).toBe('ready')
  })
})

describe('a simulated cluster', () => {
  test('converges despite lost, duplicated and reordered messages', async () => {
    const run = await simulate({
      expect: 5,
      machines: machines(6),
      network: { ordered: false, lossPerMille: 200, duplicatePerMille: 200, delaysMs: [1, 50, 400] },
    })
    expectReady(run)
    for (const word of ['lost', 'duplicated', 'reordered']) expect(run.count(word)).toBeGreaterThan(0)
  })

  test.each([
    ['if they arrive at a steady rate', false],
    ['even if the attacker floods the network', true],
  ])('rejects an attacker’s forged and replayed messages %s', async (_, floods) => {
    const run = await simulate({
      expect: 3,
      machines: machines(4),
      byzantine: { everyMs: 20, startAt: 0, bootstraps: false, replays: true, floods },
      calmAt: 60_000,
    })
    expectReady(run)
    expect(run.count('forged messages')).toBeGreaterThan(1_000)
    expect(run.count('replays')).toBeGreaterThan(500)
    expect(run.count('refusals')).toBeGreaterThan(100)
  })

  test('is unaffected by clocks that differ by an hour and jump by a day', async () => {
    const jump = (at: number, machine: number, byMs: number): Fault => ({
      at,
      machine,
      kind: 'clock-jump',
      byMs,
    })
    const scenario: Scenario = {
      expect: 3,
      machines: [{ wallOffsetMs: 3_600_000 }, { wallOffsetMs: -3_600_000 }, { driftPpm: 500 }],
      calmAt: 40_000,
    }
    const withoutJumps = await simulate({ ...scenario, faults: [crash(20_000, 1, 1_000)] })
    const withJumps = await simulate({
      ...scenario,
      faults: [jump(100, 0, 86_400_000), jump(10_000, 1, -86_400_000), crash(20_000, 1, 1_000)],
    })
    expectReady(withoutJumps)
    expectReady(withJumps)
    expect(withJumps.readyAt).toBe(withoutJumps.readyAt)
  })

  test('converges after a one-way partition of any server, including the leader', async () => {
    for (const machine of [0, 1, 2]) {
      const run = await simulate({
        expect: 3,
        machines: machines(3),
        faults: [{ at: 40_000, machine, kind: 'cut', with: [], oneWay: true, ms: 60_000 }],
        calmAt: 100_001,
      })
      expectReady(run)
    }
  })

  test('loses no committed entry when successive leaders crash', async () => {
    for (const seed of [1, 2, 3, 4]) {
      const run = await simulate({
        seed,
        expect: 5,
        machines: [...machines(5), { startAt: 20_000 }, { startAt: 30_000 }],
        servers: 5,
        faults: [
          {
            at: 5_000,
            machine: 0,
            kind: 'targeted',
            ms: 60_000,
            everyMs: 1_500,
            how: 'crash',
            offMs: 4_500,
            perMille: 500,
          },
        ],
        calmAt: 66_000,
      })
      expectReady(run)
      expect(run.count('leaders')).toBeGreaterThan(1)
    }
  })
})
