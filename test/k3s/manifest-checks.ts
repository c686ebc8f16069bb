/** Checks on three servers with real daemons that k3s and k0s never reapply an outdated manifest. */
import { createHash } from 'node:crypto'
import { expect, it } from 'vitest'
import type { AdminResponse } from '../../lab/kubernetes/administrator.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { until } from '../../lab/machines/until.ts'
import { isReady } from '../../lab/machines/view.ts'
import type { KubernetesKind } from '../../src/core/base/settings.ts'
import { manifestDirectory, manifestPath } from '../../src/host/distribution/manifests/files.ts'
import { type Cluster, statusOf, untilView } from '../e2e/cluster.ts'
import { TIMEOUT_MS } from './machines.ts'

export interface ManifestCluster {
  readonly kind: KubernetesKind
  readonly cluster: Cluster
  readonly hosts: readonly LabHost[]
  readonly servers: readonly LabHost[]
  /** Gets a path from that server's Kubernetes API as the administrator. */
  get(server: LabHost, path: string): Promise<AdminResponse>
}

/** Each manifest version adds an object, so reapplying an earlier version would delete that object. */
const shop = (version: number): string =>
  Array.from(
    { length: version },
    (_, at) => `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: since-${at + 1}, namespace: default}\n`,
  ).join('---\n')

/** The initial settings. Each machine's configuration file keeps this first version of the manifest. */
export const INITIAL_SETTINGS = { manifests: [{ name: 'shop', content: shop(1) }] }

/** Polls only once per second, because each poll starts processes on the machines. */
const pollUntil = <T>(what: string, poll: () => Promise<T>) =>
  until(what, poll, { timeoutMs: TIMEOUT_MS, everyMs: 1_000 })

export function manifestChecks(of: () => ManifestCluster): void {
  const muster = (host: LabHost, ...args: string[]) => succeeded(host.muster(args, { timeoutMs: TIMEOUT_MS }))
  const fileOn = async (host: LabHost): Promise<string> =>
    (await host.exec(['cat', manifestPath(manifestDirectory(of().kind, null), 'shop')])).stdout.trim()
  const untilPlaced = (hosts: readonly LabHost[], version: number): Promise<unknown> =>
    pollUntil(`version ${version} is placed`, async () =>
      (await Promise.all(hosts.map(fileOn))).every((text) => text === shop(version).trim()),
    )
  /** Returns the UID of this version's object. The UID changes if the object is deleted and recreated. */
  const uidOf = async (server: LabHost, version: number): Promise<string> => {
    let uid: string | undefined
    await pollUntil(`the object of version ${version} is there`, async () => {
      const answer = await of()
        .get(server, `/api/v1/namespaces/default/configmaps/since-${version}`)
        .catch(() => null)
      uid = answer?.status === 200 ? /"uid": ?"([^"]+)"/.exec(answer.text)?.[1] : undefined
      return uid !== undefined
    })
    return uid ?? ''
  }
  const update = async (at: LabHost, version: number): Promise<string> => {
    const file = of().cluster.lab.share(`shop-${version}.yaml`, shop(version))
    // Retry, because the servers may be electing a leader.
    await pollUntil('the cluster takes it', () =>
      muster(at, 'config', 'set', 'distribution.manifests', `[{name: shop, file: ${file}}]`, '--yes').then(
        () => true,
      ),
    )
    return await uidOf(at, version)
  }
  const leaderAndOther = async (): Promise<readonly [LabHost, LabHost]> => {
    const { servers } = of()
    const leader = await pollUntil('a server leads', async () => {
      const all = await Promise.all(servers.map(statusOf))
      return servers[all.findIndex(({ self, cluster }) => self.id === cluster.leader)]
    })
    const other = servers.find((server) => server !== leader)
    if (other === undefined) throw new Error('there is only one server')
    return [leader, other]
  }
  /** Powers on a server, and expects no other manifest version on its disk once its API responds. */
  const powerOn = async (host: LabHost, version: number): Promise<void> => {
    await of().cluster.lab.powerOn(host)
    await host.startDaemon()
    await uidOf(host, 1)
    const seen = new Set<string>()
    await pollUntil(`version ${version} is placed`, async () =>
      seen.add(await fileOn(host)).has(shop(version).trim()),
    )
    expect([...seen].filter((text) => text.includes('since-1'))).toHaveLength(1)
    await untilView(of().hosts, 'all ready', (seen) => isReady(seen, of().hosts.length), TIMEOUT_MS)
  }

  it('an app manifest that the cloud-config lists is applied when the cluster forms', async () => {
    await untilPlaced(of().servers, 1)
    await uidOf((await leaderAndOther())[0], 1)
  })

  it('a server that was powered off during an app update does not delete or recreate the app’s objects when the server returns', async () => {
    const { cluster, hosts, servers } = of()
    const [leader, late] = await leaderAndOther()
    await cluster.lab.powerOff(late)
    const uid = await update(leader, 2)
    await powerOn(late, 2)
    expect(await uidOf(late, 2)).toBe(uid)
    const stored = `${STATE_PATH}/content/${createHash('sha256').update(shop(2)).digest('hex')}`
    for (const host of hosts)
      expect((await host.exec(['test', '-e', stored])).exitCode === 0, host.name).toBe(servers.includes(host))
  })

  it('killing the muster daemon removes an app’s manifest from the auto-deploy directory, but does not delete the app’s objects', async () => {
    const [leader, other] = await leaderAndOther()
    const uid = await uidOf(leader, 2)
    for (const server of [leader, other]) await server.kill9()
    for (const server of [leader, other])
      await pollUntil('it is withdrawn', async () => !(await fileOn(server)).includes('since-1'))
    for (const server of [leader, other]) await server.startDaemon()
    await untilPlaced(of().servers, 2)
    expect(await uidOf(leader, 2)).toBe(uid)
  })

  it('an app update made during a paused settings rollout survives both a power cut of the leader and a rollback of the settings', async () => {
    const [leader, other] = await leaderAndOther()
    // The leader's rollout step is the last, and cannot begin while an earlier step runs.
    await muster(leader, 'config', 'set', 'distribution.env.MOTTO', 'paused', '--yes')
    await muster(leader, 'rollout', 'pause')
    const uid = await update(other, 3)
    await leader.untilStatus('the disruption lock is free', ({ act }) => act === null, TIMEOUT_MS)
    expect((await statusOf(leader)).rollout).toMatchObject({ state: 'paused', number: 1 })
    await untilPlaced(of().servers, 3)
    await of().cluster.lab.powerOff(leader)
    await powerOn(leader, 3)
    expect(await uidOf(leader, 3)).toBe(uid)
    await muster(other, 'rollout', 'rollback', '--settings', '--yes')
    await other.untilStatus('the rollback is accepted', ({ rollout }) => rollout?.number === 2, TIMEOUT_MS)
    const { stdout } = await other.muster(['config', 'print', '--plan'])
    expect(stdout).not.toContain('MOTTO')
    expect(stdout).toContain(createHash('sha256').update(shop(3)).digest('hex'))
  })
}
