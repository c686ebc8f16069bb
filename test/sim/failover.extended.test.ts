/**
 * Tests failover (protocol rule 14). The failover oracle also checks each scenario. Scenarios that expose an injected
 * bug are in the simulator's corpus instead.
 */
import { describe, expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { crash, simulate } from './run-scenario.ts'

const AT = 120_000

/** The first three machines are the servers. */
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
const failedOver = async (input: Scenario): Promise<number> =>
  (await simulate(input)).count('machines marked as failed')
const cutOff = (machine: number, other: number): Fault => ({
  kind: 'sever',
  at: AT,
  machine,
  other,
  oneWay: false,
  ms: 60_000,
})

describe('simulated failover', () => {
  test.each([0, 1, 2, 3])(
    'marks machine %i of a four-machine cluster as failed within 9 s after it loses power',
    async (machine) => {
      expect(await failedOver(scenario(4, [crash(AT, machine, 100_000)], 9_000))).toBe(1)
    },
  )

  test('marks a powered-off machine as failed only after the configured failover_after delay', async () => {
    const cut = [crash(AT, 3, 100_000)]
    expect(await failedOver(scenario(4, cut, 25_000, 30_000))).toBe(0)
    expect(await failedOver(scenario(4, cut, 35_000, 30_000))).toBe(1)
  })

  test('marks three of six machines as failed if they lose power at the same time', async () => {
    const cuts = [2, 3, 4].map((machine) => crash(AT, machine, 100_000))
    expect(await failedOver(scenario(6, cuts, 30_000))).toBe(3)
  })

  test('marks a machine as failed after it loses power, even if five of the nine machines have long been off', async () => {
    const off = [4, 5, 6, 7, 8].map((machine) => crash(AT, machine, 2_000_000))
    const late = scenario(9, [...off, crash(AT + 700_000, 3, 100_000)], 720_000)
    expect(await failedOver({ ...late, calmAt: 3_000_000 })).toBe(1)
  })

  test('clears a machine’s failed state once the machine is running again', async () => {
    const run = await simulate(scenario(4, [crash(AT, 3, 20_000)], 30_000))
    expect(run.count('machines marked as failed')).toBe(1)
    expect(run.machines.flatMap(({ state }) => state?.failover.failedMachines ?? [])).toEqual([])
  })
})

describe('in the simulator, no machine is marked as failed', () => {
  test.each([null, 0])(
    'after a power loss if failover is disabled by a `failover_after` of %s',
    async (waitMs) => {
      expect(await failedOver(scenario(4, [crash(AT, 3, 100_000)], 90_000, waitMs))).toBe(0)
    },
  )

  test.each([0, 1, 2, 3])(
    'if only the muster daemon on machine #%i crashes and the kubelet keeps running',
    async (machine) => {
      const run = await simulate(scenario(4, [crash(AT, machine, 100_000, { power: false })], 90_000))
      expect(run.count('machines marked as failed')).toBe(0)
      expect(run.count('kubelets that answered')).toBeGreaterThan(0)
    },
  )

  test.each([0, 1, 2])(
    'if an agent is cut off from server #%i but the other servers can still reach the agent',
    async (server) => {
      expect(await failedOver(scenario(4, [cutOff(server, 3)], 50_000))).toBe(0)
    },
  )

  test.each([0, 1, 2])(
    'if an agent’s mesh is down but its daemon still answers two of three servers (all but server #%i)',
    async (server) => {
      const faults: Fault[] = [cutOff(server, 3), { kind: 'mesh-down', at: AT, machine: 3, ms: 60_000 }]
      expect(await failedOver(scenario(4, faults, 50_000))).toBe(0)
    },
  )

  test('if most machines fail at once', async () => {
    const cuts = [3, 4, 5, 6].map((machine) => crash(AT, machine, 100_000))
    expect(await failedOver(scenario(7, cuts, 90_000))).toBe(0)
  })
})
