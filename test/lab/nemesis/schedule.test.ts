import { describe, expect, it } from 'vitest'
import { drawSchedule, kindsOf, type Lane, type ScheduleOptions } from '../../../lab/nemesis/schedule.ts'

const OPTIONS: ScheduleOptions = {
  lengthMs: 0,
  holdMs: [800, 2_000],
  restMs: [200, 600],
  agents: 2,
  fullDisk: 'servers',
  clock: 'agents',
}
const LANES: readonly Lane[] = ['servers', 'agents']

describe('the chaos test’s fault schedule', () => {
  it('is determined by its seed', () => {
    const options = { ...OPTIONS, lengthMs: 60_000 }
    expect(drawSchedule(7, options)).toEqual(drawSchedule(7, options))
    expect(drawSchedule(7, options)).not.toEqual(drawSchedule(8, options))
  })

  it.for(LANES)('for a short run contains exactly one fault of each type that applies to %s', (lane) => {
    const kinds = kindsOf(lane, OPTIONS)
    expect(kinds.length).toBeGreaterThan(3)
    for (let seed = 1; seed <= 20; seed++) {
      const drawn = drawSchedule(seed, OPTIONS)[lane].map(({ kind }) => kind)
      expect([...drawn].sort()).toEqual([...kinds].sort())
    }
  })

  it('covers a requested duration of 120 s, and overruns by less than 2.6 s', () => {
    const steps = drawSchedule(1, { ...OPTIONS, lengthMs: 120_000 }).servers
    const spent = steps.reduce((sum, { holdMs, restMs }) => sum + holdMs + restMs, 0)
    expect(spent).toBeGreaterThanOrEqual(120_000)
    expect(spent).toBeLessThan(120_000 + 2_600)
  })

  it('always targets the leader with the first power cut of a server', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const { servers, agents } = drawSchedule(seed, OPTIONS)
      expect(servers.find(({ kind }) => kind === 'power')?.atLeader).toBe(true)
      expect(servers.find(({ kind }) => kind === 'kill')?.waitsUntilHealthy).toBe(true)
      // After the last step, the run itself waits until the cluster is healthy.
      const next = servers[servers.findIndex(({ kind }) => kind === 'kill') + 1]
      expect(next?.waitsUntilHealthy ?? true).toBe(true)
      expect(agents.filter(({ atLeader }) => atLeader)).toEqual([])
    }
  })

  it('has no agent faults if there are no agents', () => {
    expect(drawSchedule(1, { ...OPTIONS, agents: 0, clock: null }).agents).toEqual([])
  })
})
