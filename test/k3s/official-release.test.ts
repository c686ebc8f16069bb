/** The machines have no k3s, and download it from a mirror in the lab. The tests build on each other. */
import { statSync } from 'node:fs'
import { afterAll, beforeAll, expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { isReady } from '../../lab/machines/view.ts'
import { type Cluster, logged, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { FIRST_VERSION, TIMEOUT_MS } from './machines.ts'
import { k3sBinary, type Release } from './releases.ts'
import { describeNeeds, itNeeds, testedK3s } from './tested-program.ts'

const PATCHED = 'v1.33.10+k3s2'
const MISTYPED = 'v1.83.10+k3s1'

describeNeeds(['node'], 'if k3s is not preinstalled and only one machine has internet access,', () => {
  let cluster: Cluster
  let origin: OriginServer
  let hosts: LabHost[]
  let first: Omit<Release, 'file'>
  let later: Omit<Release, 'file'>
  /** The environments that make the first or the later k3s release muster's default. */
  let env: { first: Record<string, string>; later: Record<string, string> }

  const muster = (...words: string[]) => succeeded(cluster.host(1).muster([...words, '--yes']))
  const untilAllRun = (version: string) =>
    untilView(
      hosts,
      `all ready with ${version}`,
      (view) =>
        isReady(view, hosts.length) &&
        [...view.values()].every(
          ({ distribution, rollout }) =>
            distribution.version === version && (rollout?.state ?? 'done') === 'done',
        ),
      TIMEOUT_MS,
    )
  const downloaders = (version: string): string[] =>
    hosts
      .filter((host) =>
        logged(host, 'content.fetched').some(
          ({ name, fromOrigin }) => name === `k3s ${version}` && fromOrigin !== 0,
        ),
      )
      .map(({ name }) => name)

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-release', hosts: 3, settings: { bin: undefined } })
    const { lab } = cluster
    hosts = [...lab.hosts]
    origin = await OriginServer.start(lab)
    first = await k3sBinary(cluster, testedK3s.binary, FIRST_VERSION)
    // Without K3S_BIN_NEXT, the later release is a fake that no machine runs.
    later = await k3sBinary(cluster, testedK3s.next, PATCHED)
    env = {
      first: await origin.publishK3s(first.path, first.version),
      later: await origin.publishK3s(later.path, later.version),
    }
  })
  afterAll(() => cluster?.lab.destroy())

  itNeeds([], 'the cluster forms with muster’s default k3s release after a single download', async () => {
    const offline = { ...env.first, MUSTER_K3S_MIRROR: 'off' }
    for (const host of hosts) await host.startDaemon({ env: host.index === 2 ? env.first : offline })
    await expectOneCluster(cluster, hosts, 3)
    await untilAllRun(first.version)
    expect(downloaders(first.version)).toEqual([cluster.host(2).name])
    expect(origin.sent()).toBeLessThan(1.5 * statSync(first.path).size)
  })

  itNeeds(
    [],
    'a joining machine runs the cluster’s k3s version rather than its own, newer default version',
    async () => {
      const late = await cluster.lab.addHost()
      hosts.push(late)
      await late.startDaemon({ env: env.later })
      await untilAllRun(first.version)
      expect(logged(late, 'content.origin.asked')).toEqual([])
    },
  )

  itNeeds(['versions'], '`muster k3s upgrade` works, and a rollback needs no internet access', async () => {
    await muster('k3s', 'upgrade', later.version)
    await untilAllRun(later.version)
    expect(downloaders(later.version)).toHaveLength(1)
    await cluster.lab.cut(hosts, [origin.host])
    await muster('rollout', 'rollback', '--settings')
    await untilAllRun(first.version)
  })
})

describeNeeds(['node'], 'a new machine configured with a nonexistent k3s version', () => {
  let cluster: Cluster
  afterAll(() => cluster?.lab.destroy())

  itNeeds(
    [],
    'reports the failed download, and starts k3s after `muster k3s upgrade` to an existing version',
    async () => {
      const settings = { bin: undefined, version: MISTYPED }
      cluster = await createK3sCluster({ name: 'k3s-mistyped', hosts: 1, settings })
      const origin = await OriginServer.start(cluster.lab)
      const host = cluster.host(1)
      const { path, version } = await k3sBinary(cluster, testedK3s.binary, FIRST_VERSION)
      await host.startDaemon({ env: await origin.publishK3s(path, version) })
      await host.untilStatus('the status names the cause and the fix', ({ problems }) =>
        problems.some(
          ({ message, hint }) => message.includes('404') && hint.includes('muster k3s upgrade VERSION'),
        ),
      )
      await succeeded(host.muster(['k3s', 'upgrade', version, '--yes']))
      await expectOneCluster(cluster, [host], 1)
    },
  )
})
