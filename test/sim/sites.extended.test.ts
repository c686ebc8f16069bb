import { describe, expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import { effectiveHeartbeatInterval } from '../../src/core/kubernetes/etcd-heartbeat.ts'
import { crash, expectReady, planOf, simulate } from './run-scenario.ts'

const sites = (of: readonly number[], apartMs: number): Pick<Scenario, 'network'> => ({
  network: { delaysMs: [1, 2, 5], sites: { of, apartMs } },
})

describe('a multi-site bootstrap', () => {
  test.each([
    ['one site has three machines and another site has one', [0, 0, 0, 1]],
    ['the first machine’s site has only two machines and the other site has three', [1, 0, 0, 0, 1]],
    ['two sites have three machines each', [0, 1, 0, 1, 0, 1]],
  ] as const)('chooses all three servers from the same site if %s', async (_, of) => {
    for (const seed of [1, 2, 3, 4, 5]) {
      const run = await simulate({
        seed,
        expect: of.length,
        machines: machines(of.length),
        servers: 3,
        distribution: 'none',
        ...sites(of, 75),
      })
      expectReady(run)
      const { voters } = planOf(run.machine(0))
      const at = run.machines.filter(({ keys }) => voters.includes(keys.id)).map(({ index }) => of[index])
      expect(new Set(at).size, `seed ${seed}: servers at ${at.join()}`).toBe(1)
    }
  })
})

describe('servers on three continents', () => {
  test('form a simulated cluster that uses a longer etcd heartbeat interval of 500 ms and survives a server crash', async () => {
    for (const seed of [1, 2, 3]) {
      const run = await simulate({
        seed,
        expect: 3,
        machines: machines(3),
        ...sites([0, 1, 2], 150),
        faults: [crash(60_000, seed % 3, 20_000)],
        calmAt: 90_000,
      })
      expectReady(run)
      expect(effectiveHeartbeatInterval(planOf(run.machine(0)).settings)).toBe(500)
    }
  })
})
