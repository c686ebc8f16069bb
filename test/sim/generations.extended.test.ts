import { describe, expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import type { Machine } from '../../sim/machine/machine.ts'
import { crash, expectReady, planOf, problemsOf, simulate, stageOf } from './run-scenario.ts'

const dies = (at: number, machine: number): Fault => ({ at, machine, kind: 'dies' })
const recover = (at: number, machine: number, signed = false): Fault => ({
  at,
  machine,
  kind: 'recover',
  signed,
})
const cut = (at: number, machine: number, others: readonly number[], ms: number): Fault => ({
  at,
  machine,
  kind: 'cut',
  with: others,
  oneWay: false,
  ms,
})

const three: Scenario = { expect: 3, machines: machines(3), membership: { replaceAfterMs: 0 } }
const signed: Scenario = { ...three, operator: true }

const generationOf = (machine: Machine): string => planOf(machine).era
const generationsOf = ({ disk }: Machine): number => disk.durable?.eras.length ?? 0

describe('after the permanent loss of two of three servers', () => {
  const lost = [dies(60_000, 0), dies(60_000, 1)]

  test('`muster recover` makes the surviving server ready again as the only voter and datastore member', async () => {
    const run = await simulate({ ...three, faults: [...lost, recover(70_000, 2)], calmAt: 71_000 })
    expectReady(run)
    const survivor = run.machine(2)
    expect(generationsOf(survivor)).toBe(1)
    expect(planOf(survivor).voters).toEqual([survivor.keys.id])
    expect(planOf(survivor).departed.map(({ why }) => why)).toEqual(['dead', 'dead'])
    expect(planOf(survivor).datastore).toMatchObject({
      members: [survivor.keys.id],
      epoch: 2,
      made: 1,
      remains: null,
    })
    expect(run.count('datastores reset')).toBe(1)
    expect(run.count('datastores made')).toBe(2)
    expect(stageOf(survivor)).toBe('ready')
  })

  test('the cluster does not recover without an operator', async () => {
    const run = await simulate({ ...three, faults: lost, calmAt: 61_000, endAt: 200_000 })
    expect(generationsOf(run.machine(2))).toBe(0)
    expect(problemsOf(run.machine(2))).toContain('leader.none')
    expect(problemsOf(run.machine(2))).toContain('datastore-lost')
  })

  test('the agent stays a member, and a new machine can join, if an operator runs `muster recover` with an operator key', async () => {
    const scenario: Scenario = {
      ...signed,
      expect: 4,
      machines: [...machines(4), { startAt: 90_000 }],
      servers: 3,
    }
    const formed = await simulate({ ...scenario, machines: machines(4), calmAt: 60_000 })
    const servers = [0, 1, 2, 3].filter((i) =>
      planOf(formed.machine(0)).voters.includes(formed.machine(i).keys.id),
    )
    const [one, two, third] = servers
    if (one === undefined || two === undefined || third === undefined) throw new Error('no three servers')
    const faults = [dies(60_000, one), dies(60_000, two), recover(70_000, third, true)]
    const run = await simulate({ ...scenario, faults, calmAt: 91_000 })
    expectReady(run)
    const plan = planOf(run.machine(third))
    expect(plan.members).toHaveLength(3)
    expect(
      new Set([0, 1, 2, 3, 4].filter((i) => i !== one && i !== two).map((i) => generationOf(run.machine(i))))
        .size,
    ).toBe(1)
    const newcomer = plan.members.find(({ id }) => id === run.machine(4).keys.id)
    expect(newcomer?.address).toBe('10.86.0.69')
  })

  test('the two servers report node.removed if they unexpectedly return after `muster recover`', async () => {
    const off = [crash(60_000, 0, 60_000), crash(60_000, 1, 60_000)]
    const run = await simulate({ ...signed, faults: [...off, recover(70_000, 2, true)], calmAt: 125_000 })
    expectReady(run)
    for (const i of [0, 1]) {
      expect(generationOf(run.machine(i))).toBe(generationOf(run.machine(2)))
      expect(problemsOf(run.machine(i))).toContain('node.removed')
    }
  })
})

describe('after a quorum loss that two servers survive,', () => {
  const five: Scenario = { expect: 5, machines: machines(5), servers: 5, membership: { replaceAfterMs: 0 } }
  const lost = [dies(80_000, 0), dies(80_000, 1), dies(80_000, 2)]

  test('running `muster recover` on each survivor makes both of them servers of the same cluster', async () => {
    const run = await simulate({ ...five, faults: [...lost, recover(90_000, 3)], calmAt: 110_000 })
    expectReady(run)
    const [a, b] = [run.machine(3), run.machine(4)]
    expect(generationOf(a)).toBe(generationOf(b))
    expect(planOf(a).voters).toHaveLength(2)
    expect(planOf(a).datastore.members).toHaveLength(2)
    expect(run.count('datastore data moved aside')).toBe(1)
    expect(run.count('recoveries: confirm')).toBe(1)
  })
})

describe('a simulated `muster recover`', () => {
  test('is refused while the cluster has a quorum', async () => {
    const run = await simulate({
      ...three,
      faults: [dies(60_000, 0), recover(70_000, 2)],
      calmAt: 71_000,
      endAt: 100_000,
    })
    expect(run.count('recoveries refused')).toBe(1)
    expect(generationsOf(run.machine(2))).toBe(0)
  })

  test('causes every running machine to report era.conflict if the command is run on both sides of a network partition', async () => {
    const fiveServers: Scenario = {
      ...three,
      expect: 5,
      machines: machines(5),
      servers: 5,
      membership: { replaceAfterMs: 0 },
    }
    const faults = [dies(80_000, 0), cut(80_000, 1, [2], 120_000), recover(100_000, 1), recover(100_000, 3)]
    const run = await simulate({ ...fiveServers, faults, calmAt: 205_000, endAt: 300_000 })
    const generations = new Set([1, 2, 3, 4].map((i) => generationOf(run.machine(i))))
    expect(generations.size).toBe(2)
    expect(generationOf(run.machine(1))).toBe(generationOf(run.machine(2)))
    expect(generationOf(run.machine(3))).toBe(generationOf(run.machine(4)))
    for (const i of [1, 2, 3, 4]) {
      expect(problemsOf(run.machine(i))).toContain('era.conflict')
      expect(planOf(run.machine(i)).datastore.clusterId).not.toBeNull()
      expect(run.machine(i).datastore.serves(planOf(run.machine(i)).datastore.clusterId)).toBe(true)
    }
    expect(run.count('datastores reset')).toBe(2)
  })

  test('moves only the isolated server to a new cluster generation if it is run there while the other two servers still have a quorum', async () => {
    const faults = [cut(60_000, 0, [], 60_000), recover(90_000, 0, true)]
    const run = await simulate({ ...signed, faults, calmAt: 125_000, endAt: 200_000 })
    expect(generationsOf(run.machine(0))).toBe(1)
    for (const i of [1, 2]) {
      expect(generationsOf(run.machine(i))).toBe(0)
      expect(stageOf(run.machine(i))).toBe('ready')
      expect(problemsOf(run.machine(i))).toContain('era.conflict')
    }
    expect(problemsOf(run.machine(0))).toContain('era.conflict')
  })
})
