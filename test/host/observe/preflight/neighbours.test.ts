import { describe, expect, it } from 'vitest'
import type { NeighbourReport } from '../../../../src/host/observe/preflight/neighbour-protocol.ts'
import {
  NEIGHBOUR_TTL_MS,
  Neighbours,
  REPORT_AFTER_MS,
} from '../../../../src/host/observe/preflight/neighbours.ts'

const REPORT: NeighbourReport = { name: 'rack-2', now: 1_000_000, idlePort: 51_871, lost: [], problems: [] }
const withReport = (report: Partial<NeighbourReport>, wallMs = 1_000_000): Neighbours => {
  const neighbours = new Neighbours()
  neighbours.recordReport('peer', { ...REPORT, ...report }, wallMs, 0)
  return neighbours
}
const problemsOf = (neighbours: Neighbours, now = 0) => neighbours.problems(now, 51_871, 'muster0')

describe('the firewall and clock checks between machines', () => {
  it('report no problem if all probe packets arrive and the clocks agree', () => {
    expect(problemsOf(withReport({}))).toEqual([])
  })

  it('report a firewall problem on the sending and the receiving machine once probe packets have been lost for 30 s', () => {
    const sender = withReport({})
    for (const now of [0, 10_000, 20_000]) sender.recordProbe('peer', 'udp', false, now)
    expect(sender.failingPaths('peer', 20_000)).toEqual([])
    expect(problemsOf(sender, 20_000)).toEqual([])
    sender.recordProbe('peer', 'udp', false, 30_000)
    expect(sender.failingPaths('peer', 30_000)).toEqual(['udp'])
    expect(problemsOf(sender, 30_000)).toMatchObject([
      { code: 'firewall.udp', message: expect.stringContaining('to 51871/udp do not reach rack-2') },
    ])
    expect(problemsOf(withReport({ lost: ['mesh', 'of another release'] }))).toMatchObject([
      { code: 'firewall.mesh-here', hint: expect.stringContaining('ufw allow in on muster0') },
    ])
    sender.retainOnly(new Set(['peer']))
    expect(sender.failingPaths('peer', 30_000)).toEqual(['udp'])
    sender.recordProbe('peer', 'udp', true, 30_000)
    expect(problemsOf(sender, 30_000)).toEqual([])
  })

  it('ignore probe packets that were lost before the peer reconnected or changed its IP address', () => {
    const neighbours = withReport({ lost: ['udp'] })
    for (const now of [0, 10_000, 20_000]) neighbours.recordProbe('peer', 'mesh', false, now)
    neighbours.resetPeer('peer')
    neighbours.recordProbe('peer', 'mesh', false, 30_000)
    expect(problemsOf(neighbours, 30_000)).toEqual([])
    expect(neighbours.hasSuspectedProblem('peer')).toBe(true)
  })

  it('do not count a probe packet that was lost long ago as evidence of a firewall', () => {
    const neighbours = withReport({})
    neighbours.recordProbe('peer', 'mesh', false, 0)
    neighbours.recordProbe('peer', 'mesh', false, NEIGHBOUR_TTL_MS + 1)
    expect(neighbours.failingPaths('peer', NEIGHBOUR_TTL_MS + 1)).toEqual([])
  })

  it('report a peer’s clock skew only after a second measurement confirms the skew', () => {
    const neighbours = withReport({ now: 1_300_000 })
    expect(problemsOf(neighbours)).toEqual([])
    expect(neighbours.hasSuspectedProblem('peer')).toBe(true)
    neighbours.recordReport('peer', { ...REPORT, now: 1_330_000 }, 1_030_000, REPORT_AFTER_MS)
    const [problem] = problemsOf(neighbours, REPORT_AFTER_MS)
    expect(problem).toMatchObject({ code: 'clock.differs.rack-2' })
    expect(problem?.message).toContain('rack-2 is 300 s ahead of')
    neighbours.recordReport('peer', { ...REPORT, now: 1_070_000 }, 1_040_000, REPORT_AFTER_MS + 10_000)
    expect(problemsOf(neighbours, REPORT_AFTER_MS + 10_000)).toEqual([])
    expect(neighbours.hasSuspectedProblem('peer')).toBe(false)
  })

  it('show a peer’s preflight problem as a warning on this machine, until the peer’s last report expires', () => {
    const problem = { code: 'mesh.no-wg', message: 'no wg', hint: 'install wireguard-tools' }
    const neighbours = withReport({ problems: [problem] })
    expect(problemsOf(neighbours)).toEqual([
      {
        code: 'mesh.no-wg.rack-2',
        severity: 'warning',
        message: 'rack-2: no wg',
        hint: 'on rack-2: install wireguard-tools',
      },
    ])
    expect(problemsOf(neighbours, NEIGHBOUR_TTL_MS + 1)).toEqual([])
  })
})
