/**
 * Runs the example till on three servers, while a customer records the acknowledged rows. The tests share one cluster,
 * and `-t` can select any of them. Run nothing else beside them, because they check durations.
 */
import { aroundAll, expect, it } from 'vitest'
import { findProgram } from '../../lab/machines/program.ts'
import {
  cutPower,
  cutStandbyPower,
  disconnect,
  drain,
  type Failover,
  gatherRoles,
  restartEverything,
} from '../../lab/till/faults.ts'
import { type Till, withTill } from '../../lab/till/till.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const DOWNTIME_MAX_S = 60
const LOST_MAX_S = 30
/** The longest gap of an app that keeps running. It includes a move of the shared address. */
const GAP_MAX_S = 15
const DRAIN_DOWNTIME_MAX_S = 30

const say = (line: string): void => void process.stderr.write(`${line}\n`)

function expectSafeFailover({ downtimeS, vanished, writerGapS }: Failover): void {
  expect(vanished).toEqual([])
  expect(writerGapS).toBeGreaterThan(0)
  expect.soft(downtimeS).toBeLessThanOrEqual(DOWNTIME_MAX_S)
}

describeNeeds(['real', 'containerd', 'images'], 'the example till', () => {
  let till: Till

  aroundAll(async (runTests) => {
    const parts = { k3s: testedK3s.binary ?? '', images: testedK3s.images ?? '' }
    await withTill({ program: await findProgram(), say }, parts, async (started) => {
      till = started
      expect(till.shop.lab.losesUnsynced).toBe(true)
      await till.growTo(10)
      await runTests()
    })
  })

  async function expectToSurvivePowerCut(): Promise<void> {
    const failover = await cutPower(till)
    expectSafeFailover(failover)
    expect(failover.lostS).toBeLessThanOrEqual(LOST_MAX_S)
  }

  it('is protected, as the status of every machine shows', async () => {
    const { standby } = await till.untilProtected()

    for (const host of till.shop.machines) {
      const status = async (): Promise<string> => (await host.muster(['status'])).stdout
      await expect
        .poll(() => status(), { timeout: 60_000, interval: 2_000 })
        .toMatch(`default/till: ${standby.name}, copy`)
      expect(await status()).not.toContain('default/till with its volume')
    }
  })

  it('survives a power cut of its machine, which is the leader and holds the shared address', async () => {
    await gatherRoles(till)
    await expectToSurvivePowerCut()
  })

  it('loses no row in a drain, and is down for seconds', async () => {
    const { lost, pods, longestGapS } = await drain(till)

    expect(lost).toEqual([])
    expect(pods).toHaveLength(2)
    expect(longestGapS).toBeLessThanOrEqual(DRAIN_DOWNTIME_MAX_S)
  })

  it.for(['runs', 'is killed'] as const)(
    'has one writer after a disconnection, if the daemon %s',
    async (daemon) => {
      const failover = await disconnect(till, daemon)

      expectSafeFailover(failover)
      expect(failover.lost, 'the old pod has written while it was disconnected').not.toEqual([])
    },
  )

  it.for([
    ['a power cut of the standby', cutStandbyPower],
    ['restarts of muster and k3s, and an election', restartEverything],
  ] as const)('keeps serving through %s', async ([, fault]) => {
    const { lost, pods, longestGapS } = await fault(till)

    expect(lost).toEqual([])
    expect(pods).toHaveLength(1)
    expect(longestGapS).toBeLessThanOrEqual(GAP_MAX_S)
  })

  it.for([2, 3, 4, 5])('survives power cut %i of its machine', expectToSurvivePowerCut)
})
