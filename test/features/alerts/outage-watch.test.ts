import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { rethrow } from '../../../src/core/status/guard.ts'
import type { AppHealth } from '../../../src/core/status/health.ts'
import type { Outage } from '../../../src/features/alerts/core/outages.ts'
import { type EventDelivery, startEventDelivery } from '../../../src/features/alerts/delivery.ts'
import { type OutageWatch, startOutageWatch } from '../../../src/features/alerts/outage-watch.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { eventually } from '../../eventually.ts'
import { membersIn, node, readyStatus } from '../../host/api/fixtures.ts'
import { STOCK, TILL_DOWN } from '../../host/observe/health/fixtures.ts'

/** Three servers whose clock advances by ten seconds with each check of the apps. */
class Servers {
  readonly directory = mkdtempSync(join(tmpdir(), 'muster-outages-'))
  readonly running = new Map<string, { readonly delivery: EventDelivery; readonly watch: OutageWatch }>()
  /** The apps that Kubernetes reports, or null while Kubernetes does not respond. */
  apps: AppHealth[] | null = [TILL_DOWN]
  leader = 0
  term = 1
  polls = 0
  /** Kubernetes responds to only one in this many checks. */
  answersEvery = 1

  start(n: number): void {
    const { cluster, self, distribution, ...ready } = readyStatus()
    const status = () => ({
      ...ready,
      self: { ...self, id: node(n).id },
      cluster: { ...cluster, leader: node(this.leader).id, term: this.term },
      distribution: { ...distribution, kind: 'k3s' },
    })
    const directory = join(this.directory, node(n).name)
    mkdirSync(directory, { recursive: true })
    const delivery = startEventDelivery({
      clock: SYSTEM_CLOCK,
      directory,
      status,
      history: () => [],
      outages: (): readonly Outage[] => watch.outages(),
      webhook: () => null,
      deliveredByOthers: async () => new Set(),
      log: () => undefined,
      timings: { startDelayMs: 0, pollMs: 5 },
    })
    const watch = startOutageWatch({
      status,
      storedOutages: delivery.storedOutages,
      onBug: rethrow,
      pollMs: 5,
      members: () => membersIn(ready),
      clock: { ...SYSTEM_CLOCK, now: () => Date.UTC(2026, 0, 2) + 10_000 * this.polls },
      ask: async (id, { about }) => {
        if (about === 'apps') this.polls += 1
        const items = about === 'apps' ? this.apps : this.running.get(id ?? '')?.watch.outages()
        if (items == null || (about === 'apps' && this.polls % this.answersEvery > 0))
          throw new Error('no answer')
        return (async function* () {
          yield* items
        })()
      },
    })
    this.running.set(node(n).id, { delivery, watch })
  }

  async stop(n: number): Promise<void> {
    const { delivery, watch } = this.running.get(node(n).id) ?? {}
    this.running.delete(node(n).id)
    await Promise.all([delivery?.stop(), watch?.stop()])
  }

  /** Waits for far longer than any grace period. */
  async pass(): Promise<void> {
    const end = this.polls + 20
    await eventually(() => expect(this.polls).toBeGreaterThan(end))
  }

  async untilAllHave(...events: string[]): Promise<void> {
    await eventually(() => {
      const all = [...this.running.values()].map(({ delivery }) => delivery.recent())
      for (const own of all) expect(own).toEqual(all[0])
      expect(all[0]?.map(({ event }) => event)).toEqual(events)
    })
  }
}

let servers: Servers
beforeEach(() => {
  servers = new Servers()
})
afterEach(async () => {
  for (const n of [0, 1, 2]) await servers?.stop(n)
  if (servers !== undefined) rmSync(servers.directory, { recursive: true })
})

it('each server records one app.down and one app.up event for an app outage, even if the leader changes during the outage', async () => {
  servers.start(0)
  servers.start(1)
  await servers.untilAllHave('app.down')
  await servers.stop(0)
  servers.leader = 2
  servers.term += 1
  servers.start(2)
  await servers.pass()
  await servers.untilAllHave('app.down')
  servers.apps = [{ ...STOCK, name: 'till' }]
  await servers.untilAllHave('app.down', 'app.up')
})

it('an app that stays down causes no app.up event and no second app.down event if the daemon restarts and Kubernetes is briefly unresponsive', async () => {
  servers.start(0)
  await servers.untilAllHave('app.down')
  await servers.stop(0)
  servers.apps = null
  servers.start(0)
  await servers.pass()
  servers.apps = [TILL_DOWN]
  await servers.pass()
  await servers.untilAllHave('app.down')
})

it('app.down is still emitted for an app outage if three out of four Kubernetes API requests fail', async () => {
  // A check fails only after the leader has tried all three servers.
  servers.answersEvery = 4
  servers.start(0)
  await servers.untilAllHave('app.down')
})

it('a new leader does not repeat the previous leader’s alert that an app depends on a single machine', async () => {
  servers.apps = [{ ...STOCK, risk: { machine: 'rack-1', hint: 'give it a second one' } }]
  servers.start(0)
  servers.start(1)
  await servers.untilAllHave('problem.appeared')
  await servers.stop(0)
  servers.leader = 1
  servers.term += 1
  for (let passes = 0; passes < 4; passes++) await servers.pass()
  servers.apps = [{ ...STOCK, risk: null }]
  await servers.untilAllHave('problem.appeared', 'problem.gone')
})
