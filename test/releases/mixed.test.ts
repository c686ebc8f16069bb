/** Tests a cluster that mixes the previous release and this release. */
import { rmSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import type { MusterProgram } from '../../lab/machines/program.ts'
import { installRelease, PREVIOUS_RELEASE, type Released, release } from '../../lab/machines/released.ts'
import { RELEASES } from '../../sim/engine/releases.ts'
import {
  type Cluster,
  cachedProgram,
  createCluster,
  expectServes,
  genesisOf,
  logged,
  startAll,
  statusOf,
  untilReady,
  untilSeen,
} from '../e2e/cluster.ts'
import { createK3sCluster, machineOf, settings } from '../k3s/clusters.ts'
import { NEXT_VERSION } from '../k3s/machines.ts'
import { k3sBinary } from '../k3s/releases.ts'
import { testedK3s } from '../k3s/tested-program.ts'
import { expectNoneRefused } from './refused-messages.ts'

/** Returns `distribution:` settings with one manifest, a ConfigMap that contains the motto. */
const withShop = (motto: string) => ({
  manifests: [
    {
      name: 'shop',
      content: `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: shop, namespace: default}\ndata: {motto: ${motto}}\n`,
    },
  ],
})

/** Runs `muster config apply` with the cluster's initial configuration, but with this motto in the manifest. */
function applyShop(cluster: Cluster, host: LabHost, motto: string) {
  const up = cluster.upWith(motto, { settings: settings(withShop(motto)) })
  return host.muster(['config', 'apply', '--yes', up[1] ?? ''])
}

const untilMotto = (cluster: Cluster, motto: string, server = cluster.host(1)) =>
  untilSeen(cluster.lab.hosts, `Kubernetes has the motto ${motto}`, async () => {
    const text = await machineOf(cluster, server).raw('/api/v1/namespaces/default/configmaps/shop')
    return text?.includes(`"motto":"${motto}"`)
  })

let released: Released

beforeAll(async () => {
  released = await release(PREVIOUS_RELEASE)
})
afterAll(() => {
  if (released !== undefined) rmSync(released.directory, { recursive: true })
})

it('a cluster formed by the previous muster release keeps working through a rolling update to the current release and a rolling downgrade', async ({
  onTestFinished,
}) => {
  const { lab } = await createCluster({ name: 'mixed', hosts: 3, distribution: 'etcd' })
  onTestFinished(() => lab.destroy())
  const { hosts } = lab
  const [before, current] = [installRelease(lab, released), await cachedProgram()]
  for (const host of hosts) host.install(before)
  await startAll(hosts)
  const genesis = genesisOf(await untilReady(hosts))
  const change = async (host: LabHost, program: MusterProgram): Promise<void> => {
    await host.stop()
    host.install(program)
    await host.startDaemon()
    const view = await untilReady(hosts)
    expect(genesisOf(view)).toBe(genesis)
    await expectServes(hosts, view, `after ${host.name}`)
    await expectNoneRefused(hosts)
  }
  for (const host of hosts) await change(host, current)
  for (const host of hosts) await change(host, before)

  const [first] = hosts
  if (first === undefined) throw new Error('no hosts')
  await change(first, current)
  const late = await lab.addHost()
  late.install(before)
  await late.startDaemon()
  expect(genesisOf(await untilReady(hosts))).toBe(genesis)
  await expectNoneRefused(hosts)
})

it.for([1, 2])(
  'three machines form a cluster when %i of them run the previous muster release',
  async (old, { onTestFinished }) => {
    const { lab } = await createCluster({ name: `founded-${old}`, hosts: 3, distribution: 'etcd' })
    onTestFinished(() => lab.destroy())
    const { hosts } = lab
    const before = installRelease(lab, released)
    for (const host of hosts.slice(0, old)) host.install(before)
    await startAll(hosts)
    const view = await untilReady(hosts)
    genesisOf(view)
    expect([...view.values()].map(({ self }) => self.role)).toEqual(['server', 'server', 'server'])
    expect((await statusOf(hosts[2] as LabHost)).cluster.level).toBe(RELEASES.previous.level)
    await expectServes(hosts, view, 'founded by both')
    await expectNoneRefused(hosts)
  },
)

it('during a rolling update of muster, an app’s manifest can be changed through a server of the old or the new release', async ({
  onTestFinished,
}) => {
  const cluster = await createK3sCluster({ name: 'mixed-apps', hosts: 3, settings: withShop('founded') })
  onTestFinished(() => cluster.lab.destroy())
  const { hosts } = cluster.lab
  const before = installRelease(cluster.lab, released)
  for (const host of hosts) host.install(before)
  await startAll(hosts)
  await untilReady(hosts)
  await untilMotto(cluster, 'founded')
  // Apply the first change through this release, the second through the earlier one, and the third after the update.
  for (const [updated, asked] of [
    [1, 1],
    [2, 3],
    [3, 2],
  ] as const) {
    const host = cluster.host(updated)
    await host.stop()
    host.install(await cachedProgram())
    await host.startDaemon()
    await untilReady(hosts)
    const { exitCode, stderr } = await applyShop(cluster, cluster.host(asked), `updated-${updated}`)
    expect(exitCode, stderr).toBe(0)
    await untilMotto(cluster, `updated-${updated}`)
    await untilReady(hosts)
    await expectNoneRefused(hosts)
  }
})

it.for([
  ['has a k3s binary, which the other machines fetch from it', true],
  ['has no k3s binary, so that another machine downloads one', false],
] as const)(
  'a k3s cluster forms although one server runs the previous muster release and %s',
  async ([, hasK3s], { onTestFinished }) => {
    const cluster = await createK3sCluster({
      name: `mixed-k3s-${hasK3s}`,
      hosts: 3,
      settings: { bin: undefined },
    })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    const hosts = [...lab.hosts]
    // If the old server has k3s, the mirror offers a fake of another version, which no machine may download.
    const tested = await k3sBinary(cluster, hasK3s ? null : testedK3s.binary, NEXT_VERSION)
    const env = await (await OriginServer.start(lab)).publishK3s(tested.path, tested.version)
    const old = cluster.host(1)
    old.install(installRelease(lab, released))
    const options = hasK3s ? { upArguments: cluster.upWith('own', { settings: settings() }) } : { env }
    await old.startDaemon(options)
    for (const host of hosts.slice(1)) await host.startDaemon({ env })
    const view = await untilReady(hosts)
    const versions = [...view.values()].map(({ distribution }) => distribution.version)
    const expected = hasK3s ? await machineOf(cluster, old).version() : tested.version
    expect(versions).toEqual(hosts.map(() => expected))
    expect(hosts.some((host) => logged(host, 'content.origin.asked').length > 0)).toBe(!hasK3s)
    expect(logged(old, 'inquiry.failed')).toEqual([])
    await expectNoneRefused(hosts)
  },
)
