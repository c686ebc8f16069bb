import { describe, expect, it, type TestContext } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import type { LabView } from '../../lab/machines/view.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import {
  type Cluster,
  type ClusterOptions,
  counterTotal,
  createCluster,
  expectBootstrappedOnce,
  genesisOf,
  logged,
  startAll,
  untilReady,
  untilSeen,
  untilView,
} from './cluster.ts'

async function make({ onTestFinished }: TestContext, options: ClusterOptions): Promise<Cluster> {
  const cluster = await createCluster(options)
  onTestFinished(() => cluster.lab.destroy())
  return cluster
}

const waitsFor = (status: StatusDocument | undefined, text: string): boolean =>
  status?.waitingFor.some((item) => item.includes(text)) ?? false

/** Returns the start time of the `listPendingWaits` entry that contains `text`, or null if there is no such entry. */
function waitingSince(status: StatusDocument | undefined, text: string): Date | null {
  const item = status?.waitingFor.find((line) => line.includes(text))
  const since = /\(since (\S+)\)/.exec(item ?? '')?.[1]
  return since === undefined ? null : new Date(since)
}

const isOlder = (since: Date | null, ms: number): boolean =>
  since !== null && Date.now() - since.getTime() > ms

/** Three times the lab's settle time. */
const LONG_MS = 6_000

describe('three machines', () => {
  it('form exactly one cluster with one datastore if their daemons start several seconds apart', async (test) => {
    const { lab, host } = await make(test, { name: 'in-turn', hosts: 3, distribution: 'etcd' })
    await host(3).startDaemon()
    await untilView([host(3)], 'alone for seconds', (view) =>
      isOlder(waitingSince(view.get(3), '2 more machines: 1 of 3 are here'), 3_000),
    )
    await host(1).startDaemon()
    await untilView([host(3), host(1)], 'two for seconds', (view) =>
      [1, 3].every((i) => isOlder(waitingSince(view.get(i), '1 more machine: 2 of 3 are here'), 3_000)),
    )
    await host(2).startDaemon()
    await expectBootstrappedOnce(lab.hosts, await untilReady(lab.hosts))
  })

  it('get three different node names even if they all have the same host name', async (test) => {
    const { lab } = await make(test, { name: 'twins', hosts: 3, hostName: () => 'twin' })
    await startAll(lab.hosts)
    const view = await untilReady(lab.hosts)
    const named = [...view.values()].map(({ self }) => self.name)
    expect(new Set(named).size).toBe(3)
    expect(named.filter((name) => name === 'twin')).toHaveLength(1)
    expect(named.every((name) => /^twin(-[a-z0-9]+)?$/.test(name))).toBe(true)
    const seen = [...view.values()].map(({ nodes }) => nodes.map((node) => node.name).join())
    expect(new Set(seen)).toEqual(new Set([named.toSorted().join()]))
  })
})

// These tests mostly wait, so they run concurrently.
describe.concurrent('with five expected machines,', () => {
  it('the machines report that they are waiting while only two or three are running, and form a cluster when the fourth starts', async (test) => {
    const { lab, host } = await make(test, { name: 'too-few', hosts: 5, expect: 5 })
    await startAll([host(1), host(2)])
    const few = (count: number, text: string) => (view: LabView) =>
      view.size === count &&
      [...view.values()].every((status) => isOlder(waitingSince(status, text), LONG_MS))
    const two = await untilView(lab.hosts.slice(0, 2), 'two wait', few(2, '3 more machines: 2 of 5 are here'))
    expect([...two.values()].map(({ cluster: { id, state } }) => [id, state])).toEqual(
      Array(2).fill([null, 'discovering']),
    )
    await host(3).startDaemon()
    const three = await untilView(
      lab.hosts.slice(0, 3),
      'three wait',
      few(3, '2 more machines: 3 of 5 are here'),
    )
    expect([...three.values()].map(({ cluster: { id, state } }) => [id, state])).toEqual(
      Array(3).fill([null, 'discovering']),
    )
    expect(lab.hosts.flatMap((each) => logged(each, 'founding.candidate'))).toEqual([])

    await host(4).startDaemon()
    const genesis = genesisOf(await untilReady(lab.hosts.slice(0, 4)))
    await host(5).startDaemon()
    const all = await untilReady(lab.hosts)
    expect(genesisOf(all)).toBe(genesis)
    expect(all.get(5)?.self.role).toBe('agent')
  })

  it('four machines bootstrap while a network partition isolates the fifth, which joins after the partition heals', async (test) => {
    const { lab, host } = await make(test, { name: 'cut-1-4', hosts: 5, expect: 5 })
    const [alone, ...four] = lab.hosts
    if (alone === undefined) throw new Error('no hosts')
    await meet([host(1), host(2), host(3)])
    await lab.cut([alone], four)
    await startAll([host(4), host(5)])
    const genesis = genesisOf(await untilReady(four))
    expect((await alone.status())?.cluster.id).toBeNull()
    expect(logged(alone, 'cluster.founded')).toEqual([])

    await lab.heal()
    const all = await untilReady(lab.hosts)
    expect(genesisOf(all)).toBe(genesis)
    expect(all.get(1)?.self.role).toBe('agent')
  })

  it('no cluster forms while the network is partitioned into groups of two and three, and one cluster forms after the partition heals', async (test) => {
    const { lab, host } = await make(test, { name: 'cut-2-3', hosts: 5, expect: 5 })
    const sides = [
      [host(1), host(2)],
      [host(3), host(4), host(5)],
    ]
    // Each side has seen four machines, so it starts an election that cannot succeed.
    await meet([host(1), host(3), host(4)])
    await lab.cut(...sides)
    await startAll([host(2), host(5)])
    const candidacies = async (side: readonly LabHost[]): Promise<number> => {
      const all = await Promise.all(side.map((each) => counterTotal(each, 'founding.candidate')))
      return all.reduce((sum, count) => sum + count, 0)
    }
    for (const side of sides) await untilSeen(side, 'a candidate', async () => (await candidacies(side)) > 0)
    // A candidate gives up only when its information about the other side has expired.
    const during = await untilView(
      lab.hosts,
      'both sides wait',
      (view) =>
        [1, 2].every((i) => waitsFor(view.get(i), '3 more machines: 2 of 5 are here')) &&
        [3, 4, 5].every((i) => waitsFor(view.get(i), '2 more machines: 3 of 5 are here')),
    )
    expect([...during.values()].map((status) => status.cluster.id)).toEqual(Array(5).fill(null))

    await lab.heal()
    genesisOf(await untilReady(lab.hosts))
  })
})

/** Starts three machines and waits until they know each other. One more would allow bootstrap. */
async function meet(three: readonly LabHost[]): Promise<void> {
  await startAll(three)
  await untilView(
    three,
    'three of five',
    (view) => view.size === 3 && [...view.values()].every((status) => waitsFor(status, '3 of 5 are here')),
  )
}
