/** Rule 14. Each scenario also passes its oracle, and those that find a planted bug are in the corpus. */
import { describe, expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { crash, play } from './run-scenario.ts'

const AT = 120_000

/** The first three are the servers. */
const scenario = (
  count: number,
  faults: Fault[],
  afterMs: number,
  waitMs: number | null = 6_000,
): Scenario => ({
  expect: count,
  machines: machines(count).map((_, index) => ({ preference: index < 3 ? 'prefer' : 'avoid' })),
  servers: 3,
  distribution: 'k3s',
  membership: waitMs === null ? {} : { failoverAfterMs: waitMs },
  network: { noticeMs: [15_000] },
  faults,
  calmAt: AT + 200_000,
  endAt: AT + afterMs,
})
const givenUp = async (told: Scenario): Promise<number> => (await play(told)).count('machines given up')
const cutOff = (machine: number, other: number): Fault => ({
  kind: 'sever',
  at: AT,
  machine,
  other,
  oneWay: false,
  ms: 60_000,
})

describe('Kubernetes is told', () => {
  test.each([0, 1, 2, 3])('within 9 s of a power cut of machine %i, whoever leads', async (machine) => {
    expect(await givenUp(scenario(4, [crash(AT, machine, 100_000)], 9_000))).toBe(1)
  })

  test('only after the time that a person has set', async () => {
    const cut = [crash(AT, 3, 100_000)]
    expect(await givenUp(scenario(4, cut, 25_000, 30_000))).toBe(0)
    expect(await givenUp(scenario(4, cut, 35_000, 30_000))).toBe(1)
  })

  test('of half of the machines at once', async () => {
    const cuts = [2, 3, 4].map((machine) => crash(AT, machine, 100_000))
    expect(await givenUp(scenario(6, cuts, 30_000))).toBe(3)
  })

  test('of a machine that dies while most have been off for long', async () => {
    const off = [4, 5, 6, 7, 8].map((machine) => crash(AT, machine, 2_000_000))
    const late = scenario(9, [...off, crash(AT + 700_000, 3, 100_000)], 720_000)
    expect(await givenUp({ ...late, calmAt: 3_000_000 })).toBe(1)
  })

  test('no longer once the machine is back', async () => {
    const played = await play(scenario(4, [crash(AT, 3, 20_000)], 30_000))
    expect(played.count('machines given up')).toBe(1)
    expect(played.machines.flatMap(({ state }) => state?.failover.lost ?? [])).toEqual([])
  })
})

describe('Kubernetes is not told', () => {
  test.each([null, 0])('where the setting is %s', async (waitMs) => {
    expect(await givenUp(scenario(4, [crash(AT, 3, 100_000)], 90_000, waitMs))).toBe(0)
  })

  test.each([0, 1, 2, 3])('of machine %i, whose muster alone is down', async (machine) => {
    const played = await play(scenario(4, [crash(AT, machine, 100_000, { power: false })], 90_000))
    expect(played.count('machines given up')).toBe(0)
    expect(played.count('kubelets that answered')).toBeGreaterThan(0)
  })

  test.each([0, 1, 2])('of an agent that only server %i cannot reach', async (server) => {
    expect(await givenUp(scenario(4, [cutOff(server, 3)], 50_000))).toBe(0)
  })

  test.each([0, 1, 2])('of an agent without a mesh, whose daemon all but server %i reach', async (server) => {
    const faults: Fault[] = [cutOff(server, 3), { kind: 'mesh-down', at: AT, machine: 3, ms: 60_000 }]
    expect(await givenUp(scenario(4, faults, 50_000))).toBe(0)
  })

  test('of most machines at once', async () => {
    const cuts = [3, 4, 5, 6].map((machine) => crash(AT, machine, 100_000))
    expect(await givenUp(scenario(7, cuts, 90_000))).toBe(0)
  })
})
