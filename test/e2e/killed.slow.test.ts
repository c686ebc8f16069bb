import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { StatusWatch } from '../../lab/machines/watch.ts'
import {
  type Cluster,
  createCluster,
  expectServes,
  genesisOf,
  historyOf,
  logged,
  startAll,
  TIMEOUT_MS,
  untilReady,
} from './cluster.ts'

/** The events of cluster formation, in order. The first daemon to log each event is killed. */
const KILL_EVENTS = [
  'node.started',
  'node.found',
  'founding.candidate',
  'founding.propose',
  'cluster.founded',
  'cluster.joined',
  'leader.elected',
  'mesh.up',
  'act.permitted',
  'act.done',
  'datastore.healthy',
] as const

interface Kill {
  readonly host: LabHost
  readonly event: string
}

/** Kills and restarts the first daemon that logs the event. */
async function killFor(event: string, hosts: readonly LabHost[]): Promise<Kill> {
  const host = await until(
    `a daemon logs ${event}`,
    () => hosts.find((each) => readFileSync(each.access.logFile, 'utf8').includes(`"event":"${event}"`)),
    {
      timeoutMs: TIMEOUT_MS,
      everyMs: 10,
      describe: () => hosts.map((each) => each.log().slice(-2_000)).join('\n'),
    },
  )
  await host.kill9()
  await host.startDaemon()
  return { host, event }
}

describe('a cluster whose daemons are killed at each step of formation', () => {
  let cluster: Cluster
  beforeAll(async () => {
    cluster = await createCluster({ name: 'killed', hosts: 3, distribution: 'etcd' })
  })
  afterAll(() => cluster?.lab.destroy())

  it('bootstraps exactly once, and every machine keeps its ID and address', async () => {
    const { hosts } = cluster.lab
    const addresses = new Map<string, Set<string>>()
    const geneses = new Set<string>()
    const watch = new StatusWatch(() => hosts)
    watch.onChange(({ after }) => {
      if (after === null) return
      const { self, cluster: seen } = after
      if (seen.id !== null) geneses.add(seen.id)
      if (self.address === null) return
      addresses.set(self.id, (addresses.get(self.id) ?? new Set()).add(self.address))
    })
    await startAll(hosts)
    watch.start()
    const kills: Kill[] = []
    for (const event of KILL_EVENTS) kills.push(await killFor(event, hosts))
    expect(kills).toHaveLength(KILL_EVENTS.length)
    const view = await untilReady(hosts, 2 * TIMEOUT_MS)
    await watch.until('the status watch catches up', (seen) => seen.size === hosts.length, TIMEOUT_MS)
    watch.stop()

    expect(geneses).toEqual(new Set([genesisOf(view)]))
    for (const host of hosts) {
      const starts = logged(host, 'node.started')
      // A daemon that is killed very early logs nothing.
      expect(starts.length).toBeGreaterThan(0)
      expect(new Set(starts.map((line) => line.id))).toEqual(new Set([view.get(host.index)?.self.id]))
      expect((await historyOf(host)).filter(({ cause }) => cause === 'initialised')).toHaveLength(1)
    }
    expect(addresses.size).toBe(3)
    expect([...addresses.values()].map((all) => all.size)).toEqual([1, 1, 1])
    await expectServes(hosts, view, 'after the kills')
  })
})
