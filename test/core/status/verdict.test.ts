import { describe, expect, it } from 'vitest'
import type { AppHealth, ClusterHealth } from '../../../src/core/status/health.ts'
import { buildOverview } from '../../../src/core/status/overview/overview.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import { formingStatus, node, readyStatus } from '../../host/api/fixtures.ts'
import { healthOf, STOCK, TILL_DOWN } from '../../host/observe/health/fixtures.ts'

const idle = readyStatus().nodes.map(({ id }) => ({ id, load: 0, memory: 0, disks: [] }))
const WELL: ClusterHealth = { ...healthOf(STOCK), machines: idle }
const summary = (status: StatusDocument, health: ClusterHealth | null = WELL): string => {
  const { tone, text } = buildOverview(status, health, new Date(0)).verdict
  return `${tone}: ${text}`
}
const unreachableStatus = (): StatusDocument => ({
  ...readyStatus(),
  nodes: [node(0), node(1), node(2, { alive: false })],
})
const app = (changes: Partial<AppHealth>): AppHealth => ({ ...STOCK, ...changes })

describe('the verdict', () => {
  it('says "Everything works" for a healthy cluster, and "The cluster works" if it has no Kubernetes', () => {
    expect(summary(readyStatus())).toBe('good: Everything works.')
    expect(summary(readyStatus(), { ...WELL, apps: null })).toBe('good: The cluster works.')
  })

  it('says what could not be checked', () => {
    expect(summary(readyStatus(), null)).toBe(
      'good: The cluster works. There is no health report from rack-2, rack-3, rack-4 yet.',
    )
    const withKubernetes = { ...readyStatus(), distribution: { ...readyStatus().distribution, kind: 'k3s' } }
    expect(summary(withKubernetes, { ...WELL, apps: null })).toBe(
      'warn: The cluster works, but the health of the apps is unknown.',
    )
  })

  it('lists unavailable apps first, and ignores apps scaled to zero', () => {
    expect(summary(unreachableStatus(), { ...WELL, apps: [TILL_DOWN, STOCK] })).toBe(
      'bad: 1 of 2 apps is not up: till. rack-3 does not answer.',
    )
    expect(summary(readyStatus(), { ...WELL, apps: [app({ ready: 1, wanted: 2 })] })).toBe(
      'warn: 1 of 1 apps is not fully up: stock.',
    )
    expect(summary(readyStatus(), { ...WELL, apps: [app({ ready: 0, wanted: 0 })] })).toContain('good')
  })

  it('says "All apps are up, but …" and names the failure if all apps are running but a machine is unreachable, quorum is lost or CoreDNS is down', () => {
    expect(summary(unreachableStatus())).toBe('bad: All apps are up, but rack-3 does not answer.')
    expect(summary(unreachableStatus(), { ...WELL, apps: null })).toBe('bad: rack-3 does not answer.')
    const leaderless = {
      ...readyStatus(),
      cluster: { ...readyStatus().cluster, leader: null, state: 'degraded' } as const,
    }
    expect(summary(leaderless)).toBe(
      'bad: All apps are up, but too few servers are reachable to change anything.',
    )
    const dns = app({ namespace: 'kube-system', name: 'coredns', ready: 0 })
    expect(summary(readyStatus(), { ...WELL, apps: [STOCK, dns] })).toBe(
      'bad: All apps are up, but part of Kubernetes itself is down: coredns.',
    )
  })

  it('names the affected machine if a disk is nearly full or a CPU is overloaded', () => {
    expect(summary(readyStatus(), healthOf(STOCK))).toContain(
      'warn: The cluster works, but on rack-1 the disk /var is 97 % full.',
    )
    const busy = { ...WELL, machines: [{ id: node(1).id, load: 3.14, memory: 0.1, disks: [] }] }
    expect(summary(readyStatus(), busy)).toContain('on rack-2 the CPU is overloaded')
  })

  it('does not depend on the order in which the health reports have arrived', () => {
    const machines = idle.map((machine) => ({ ...machine, load: 3 }))
    expect(summary(readyStatus(), { ...WELL, machines: machines.toReversed() })).toBe(
      summary(readyStatus(), { ...WELL, machines }),
    )
  })

  it('shows the number of discovered machines before bootstrap', () => {
    expect(summary(formingStatus(), null)).toBe('warn: There is no cluster yet: 2 of 3 machines were found.')
  })
})
