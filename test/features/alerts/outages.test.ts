import { expect, it } from 'vitest'
import { type ClusterEvent, resolvedEventId } from '../../../src/core/status/cluster-events.ts'
import type { AppHealth } from '../../../src/core/status/health.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import { type RiskState, watchRisks } from '../../../src/features/alerts/core/lasting-risks.ts'
import {
  initialOutageState,
  newOutageEvents,
  outageSchema,
  watchApps,
} from '../../../src/features/alerts/core/outages.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import { STOCK, TILL_DOWN } from '../../host/observe/health/fixtures.ts'

const TILL: AppHealth = { ...STOCK, name: 'till' }

class Leader {
  status: StatusDocument = readyStatus()
  state = initialOutageState([])
  untold: RiskState['unreportedSince'] = new Map()
  now = Date.UTC(2026, 0, 2)
  readonly events: ClusterEvent[] = []

  /** Checks the apps every ten seconds, and returns the new events. */
  observe(seconds: number, ...apps: AppHealth[]): string[] {
    const before = this.events.length
    for (const end = this.now + 1_000 * seconds; this.now < end; this.now += 10_000) {
      const seen = [{ apps, isWhole: true }, this.status, this.now] as const
      const down = watchApps(this.state, ...seen)
      const next = { ...down, ...watchRisks({ ...down, unreportedSince: this.untold }, ...seen) }
      this.untold = next.unreportedSince
      this.events.push(...newOutageEvents(this.state.outages, next.outages))
      this.state = { ...next, outages: next.outages.map((outage) => outageSchema.parse(outage)) }
    }
    return this.events.slice(before).map(({ event, message }) => `${event}: ${message}`)
  }
}

it('an app that is down for over a minute causes one app.down event with the reason, and one app.up event when the app recovers', () => {
  const leader = new Leader()
  expect(leader.observe(60, TILL_DOWN, STOCK)).toEqual([])
  expect(leader.observe(3_600, TILL_DOWN, STOCK)).toEqual([
    'app.down: shop/till is down: cannot get its image',
  ])
  expect(leader.observe(3_600, TILL, STOCK)).toEqual(['app.up: shop/till is up again'])
  expect(leader.events[1]?.id).toBe(resolvedEventId(leader.events[0]?.id ?? ''))
  expect(leader.state.outages).toEqual([])
  expect(leader.observe(70, TILL_DOWN)).toHaveLength(1)
  expect(leader.events.map(({ event }) => event).slice(0, 2)).toEqual(['app.down', 'app.up'])
})

it('app.down is emitted for an app that takes over ten minutes to start, but not for a nine-minute start, a rolling update or a 30-second outage', () => {
  const leader = new Leader()
  const starting = { ...TILL_DOWN, isStarting: true }
  leader.observe(900, { ...TILL, wanted: 3, ready: 2 })
  leader.observe(30, TILL_DOWN)
  leader.observe(10, TILL)
  leader.observe(540, starting)
  leader.observe(10, TILL)
  expect(leader.events).toEqual([])
  expect(leader.observe(610, starting)).toHaveLength(1)
})

it('an app that is down causes no app.down event during a machine’s planned reboot, or in the minute after the reboot', () => {
  const leader = new Leader()
  leader.status = {
    ...leader.status,
    act: { kind: 'reboot', node: 'rack-2', attempt: 1, ageMs: 0, by: null },
  }
  leader.observe(300, TILL_DOWN)
  leader.status = readyStatus()
  expect(leader.observe(40, TILL_DOWN)).toEqual([])
  expect(leader.observe(30, TILL_DOWN)).toHaveLength(1)
})

it('ten crashes of an app cause only one app.down event if the app is up for just 20 seconds between crashes', () => {
  const leader = new Leader()
  for (let crashes = 0; crashes < 10; crashes++) {
    leader.observe(120, TILL_DOWN)
    leader.observe(20, TILL)
  }
  expect(leader.events).toHaveLength(1)
})

it('an app that is deleted while down is reported as deleted, not as up', () => {
  const leader = new Leader()
  leader.observe(70, TILL_DOWN)
  expect(leader.observe(70)).toEqual(['problem.gone: shop/till is deleted, or scaled to 0'])
})

it('six apps that go down at the same time cause a single app.down event, which names the cause', () => {
  const leader = new Leader()
  const apps = ['a', 'b', 'c', 'd', 'e', 'traefik'].map((name) => ({ ...STOCK, name }))
  const down = apps.map((app) =>
    app.name === 'traefik'
      ? { ...app, ready: 0, why: 'on rack-1, which is silent' }
      : { ...app, isUnreachable: true },
  )
  expect(leader.observe(300, ...down)).toEqual([
    'app.down: shop/a, shop/b, shop/c, shop/d, shop/e and 1 more are down. shop/traefik: on rack-1, which is silent',
  ])
  expect(leader.observe(300, ...apps)).toEqual([expect.stringMatching(/^app.up: .* are up again$/)])
})

it('a newly elected leader emits app.down sooner for an app that was already down before the election', () => {
  expect(new Leader().observe(30, { ...TILL_DOWN, downMs: 40_000 })).toHaveLength(1)
  expect(new Leader().observe(10, { ...TILL_DOWN, downMs: 3_600_000 })).toEqual([])
})

it('muster emits exactly one "at risk" warning event if an app’s availability depends on a single machine for over an hour', () => {
  const leader = new Leader()
  const alone = { ...TILL, risk: { machine: 'rack-1', hint: 'give it a second one' } }
  expect(leader.observe(600, alone)).toEqual([])
  expect(leader.observe(3_600, alone)).toEqual([
    'problem.appeared: at risk, with only one machine: shop/till on rack-1',
  ])
  expect(leader.events[0]).toMatchObject({ severity: 'warning', hint: 'give it a second one' })
  expect(leader.observe(120, TILL_DOWN)).toEqual([expect.stringMatching(/^app.down/)])
  expect(leader.observe(3_600, alone)).toEqual(['app.up: shop/till is up again'])
  expect(leader.observe(10, { ...TILL, risk: null })).toEqual([
    'problem.gone: shop/till is no longer at risk',
  ])
})

it('a StatefulSet is reported as up again only when all of its replicas are ready', () => {
  const leader = new Leader()
  const notes: AppHealth = { ...TILL, kind: 'StatefulSet', wanted: 2 }
  expect(leader.observe(70, { ...notes, ready: 0 })).toHaveLength(1)
  expect(leader.observe(300, { ...notes, ready: 1 })).toEqual([])
  expect(leader.observe(70, { ...notes, ready: 2 })).toEqual(['app.up: shop/till is up again'])
})
