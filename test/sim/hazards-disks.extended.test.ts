import { describe, expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import { crash, expectReady, planOf, problemsOf, simulate, stageOf } from './run-scenario.ts'

describe('in the simulator,', () => {
  test('among boards with one serial number, a new machine ID blocks a copied disk, but not the original', async () => {
    const run = await simulate({
      expect: 4,
      machines: [...machines(3), { preference: 'avoid' } as const].map((plan) => ({
        ...plan,
        board: 'shared',
      })),
      faults: [
        { at: 40_000, machine: 3, kind: 'clone', of: 1, fingerprint: true, offMs: 1_000 },
        crash(40_500, 1, 10_000),
      ],
      calmAt: 60_000,
      endAt: 90_000,
    })
    expect(problemsOf(run.machine(3))).toContain('state.other-machine')
    expect(stageOf(run.machine(1))).toBe('ready')
  })

  test('a machine is blocked with the problem state.other-machine if it boots a copy of another member’s disk', async () => {
    const run = await simulate({
      expect: 3,
      machines: [{ hostName: 'node' }, { hostName: 'node' }, { hostName: 'node' }, { startAt: 100 }],
      faults: [{ at: 40_000, machine: 3, kind: 'clone', of: 1, fingerprint: true, offMs: 1_000 }],
      calmAt: 42_000,
    })
    expect(problemsOf(run.machine(3))).toContain('state.other-machine')
    expect(stageOf(run.machine(3))).toBe('blocked')
    const names = planOf(run.machine(0)).members.map(({ name }) => name)
    expect(new Set(names).size).toBe(names.length)
  })

  test('a machine or its clone is blocked with the problem node.cloned if both run at once and hardware IDs cannot distinguish them', async () => {
    const run = await simulate({
      expect: 4,
      machines: machines(5),
      distribution: 'none',
      faults: [{ at: 30_000, machine: 4, kind: 'clone', of: 0, fingerprint: false, offMs: 1_000 }],
      calmAt: 32_000,
      endAt: 120_000,
    })
    expect(run.count('cloned disks found')).toBeGreaterThan(0)
    const blocked = [run.machine(0), run.machine(4)].filter((machine) => stageOf(machine) === 'blocked')
    expect(blocked.length).toBeGreaterThan(0)
    for (const machine of blocked) expect(problemsOf(machine)).toContain('node.cloned')
    for (const index of [1, 2, 3]) expect(stageOf(run.machine(index))).toBe('ready')
  })

  test('a cloned machine that uses a member’s key is detected within a minute of starting', async () => {
    for (const at of [30_000, 30_700, 31_500, 33_000, 37_700]) {
      const run = await simulate({
        expect: 4,
        machines: machines(5),
        distribution: 'none',
        faults: [{ at, machine: 4, kind: 'clone', of: 0, fingerprint: false, offMs: 1_000 }],
        calmAt: at + 2_000,
        endAt: at + 61_000,
      })
      expect(run.count('cloned disks found'), `at ${at}`).toBeGreaterThan(0)
    }
  })

  test('a server whose disk was restored from an old copy is detected and stopped before it signs anything', async () => {
    for (const copyAt of [2_000, 5_000, 9_000]) {
      const run = await simulate({
        expect: 3,
        machines: machines(3),
        faults: [{ at: 60_000, machine: 1, kind: 'old-copy', copyAt, offMs: 2_000 }],
        calmAt: 63_000,
      })
      expect(run.count('copied disks that signed with stale state')).toBe(0)
      expect(problemsOf(run.machine(1))).toContain('state.restored')
      expect(run.machine(1).datastore.serves(planOf(run.machine(0)).datastore.clusterId)).toBe(false)
      for (const index of [0, 2]) expect(stageOf(run.machine(index))).toBe('ready')
    }
  })

  test('a cluster still forms if one machine loses power just before, during or just after saving its state', async () => {
    for (const point of ['before-write', 'in-write', 'after-write'] as const) {
      for (let skip = 0; skip < 12; skip++) {
        const run = await simulate({
          expect: 3,
          machines: machines(3),
          faults: [{ at: 0, machine: skip % 3, kind: 'crash', point, skip, power: true, offMs: 5_000 }],
          calmAt: 26_000,
        })
        expectReady(run)
      }
    }
  })

  test('a cluster recovers without a safety violation after all servers’ disks were full for 30 s', async () => {
    const run = await simulate({
      expect: 3,
      machines: [...machines(3), { startAt: 30_000 }],
      faults: [0, 1, 2].map((machine) => ({ at: 25_000, machine, kind: 'disk-full', ms: 30_000 }) as const),
      calmAt: 56_000,
    })
    expectReady(run)
    expect(run.count('failed writes')).toBeGreaterThan(0)
  })

  test('the datastore serves again after a power cut of all three servers, even if only two of them restart', async () => {
    const scenario: Scenario = { expect: 3, machines: machines(3) }
    const all = await simulate({
      ...scenario,
      faults: [{ at: 60_000, machine: 0, kind: 'power-cut', offMs: [1_000, 9_000, 30_000] }],
      calmAt: 91_000,
    })
    expectReady(all)
    const two = await simulate({
      ...scenario,
      faults: [{ at: 60_000, machine: 0, kind: 'power-cut', offMs: [1_000, 2_000, 600_000] }],
      calmAt: 700_000,
      endAt: 90_000,
    })
    const { clusterId } = planOf(two.machine(0)).datastore
    for (const index of [0, 1]) expect(two.machine(index).datastore.serves(clusterId)).toBe(true)
  })
})
