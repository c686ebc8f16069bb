import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { describe, expect, test } from 'vitest'
import { drawSchedule } from '../../sim/engine/draw-schedule.ts'
import { runSchedule } from '../../sim/engine/run-schedule.ts'

const fileOf = (path: string): string => fileURLToPath(new URL(`../../${path}`, import.meta.url))

describe('a simulator seed', () => {
  test('always generates the same schedule of faults', () => {
    for (let seed = 0; seed < 200; seed++) expect(drawSchedule(seed)).toEqual(drawSchedule(seed))
    expect(drawSchedule(1)).not.toEqual(drawSchedule(2))
  })

  test('generates at most 50 machines if it is below 5,000, and 1,000 machines if it is 203,006', () => {
    const sizes = Array.from({ length: 5_000 }, (_, seed) => drawSchedule(seed).machines.length)
    expect(sizes.filter((size) => size > 50)).toEqual([])
    const { machines, cluster, network, calmAt, encoded } = drawSchedule(203_006)
    expect(machines).toHaveLength(1_000)
    expect(machines.filter(({ expect }) => expect > 10)).toEqual([])
    expect(cluster.maxNodes).toBeGreaterThan(1_000)
    expect({ lost: network.lossPerMille, encoded, isShort: calmAt <= 30_000 }).toEqual({
      lost: 0,
      encoded: false,
      isShort: true,
    })
  })

  test.each([3, 17, 64, 101, 256, 4_096])('of %i produces the same result in two runs', async (seed) => {
    const schedule = drawSchedule(seed)
    const [one, two] = [await runSchedule(schedule), await runSchedule(schedule)]
    expect(two).toEqual(one)
    expect(one.digest).toMatch(/^[0-9a-f]{16}-[0-9a-f]{8}$/)
  })

  test('from 20 to 29 produces a different simulation than every other seed in that range', async () => {
    const digests = new Set<string>()
    for (let seed = 20; seed < 30; seed++) digests.add((await runSchedule(drawSchedule(seed))).digest)
    expect(digests.size).toBe(10)
  })

  test('gives an identical simulation in another process', async () => {
    const { digest } = await runSchedule(drawSchedule(17))
    const { stdout } = spawnSync(process.execPath, [fileOf('sim/run.ts'), '--seed', '17'], {
      encoding: 'utf8',
      maxBuffer: 1 << 26,
    })
    expect(stdout).toContain(`digest ${digest}`)
  })
})

describe('the simulator’s determinism check', () => {
  test('detects that two runs of one seed differ if the cluster logic uses Math.random', () => {
    const hook = new URL('../../sim/mutants/hook.ts', import.meta.url).href
    const digest = () =>
      spawnSync(process.execPath, ['--import', hook, fileOf('sim/run.ts'), '--seed', '17'], {
        encoding: 'utf8',
        env: { ...process.env, MUSTER_MUTANT: 'determinism: the core uses unseeded randomness' },
        maxBuffer: 1 << 26,
      }).stdout.match(/digest \S+/)?.[0]
    const [one, two] = [digest(), digest()]
    expect(one).toBeDefined()
    expect(two).toBeDefined()
    expect(one).not.toBe(two)
  })
})
