import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { type Cluster, createCluster, startAll, untilReady, untilSeen } from './cluster.ts'

/** The lab has no DNS server, so unknown names would otherwise take 30 seconds to fail. */
const SHORT_DNS_TIMEOUT = { env: { RES_OPTIONS: 'timeout:1 attempts:1' } }

/** Resolves a name through the C library. */
const lookUp = async (host: LabHost, name: string): Promise<string> =>
  (await host.exec(['getent', 'ahosts', name], SHORT_DNS_TIMEOUT)).stdout.split(' ')[0] ?? ''
const hostsOf = async (host: LabHost): Promise<string> => (await host.exec(['cat', '/etc/hosts'])).stdout

describe.each([
  ['a regular file', ['/etc']],
  ['a bind mount', []],
])('machines whose /etc/hosts is %s', (_, ownDirectories) => {
  let cluster: Cluster
  /** The original /etc/hosts, which is the same on every machine. */
  let before: string
  beforeAll(async () => {
    cluster = await createCluster({ name: 'names', hosts: 3, ownDirectories })
    before = await hostsOf(cluster.host(1))
    await startAll(cluster.lab.hosts)
  })
  afterAll(() => cluster?.lab.destroy())

  it('resolve each other by name', async () => {
    const { hosts } = cluster.lab
    const view = await untilReady(hosts)
    for (const { self } of view.values()) {
      for (const host of hosts) {
        const name = `${self.name}.lab.muster`
        await untilSeen(
          hosts,
          `${host.name} knows ${name}`,
          async () => (await lookUp(host, name)) === self.address,
        )
      }
    }
  })

  it('keep resolving a member’s name while the daemon is stopped, and stop resolving the name once the member is removed', async () => {
    const [one, two, three] = [1, 2, 3].map((index) => cluster.host(index)) as [LabHost, LabHost, LabHost]
    await one.kill9()
    expect(await lookUp(one, `${three.name}.lab.muster`)).not.toBe('')
    await one.startDaemon()
    await untilReady(cluster.lab.hosts)
    await succeeded(two.muster(['node', 'remove', three.name, '--yes']))
    const name = `${three.name}.lab.muster`
    for (const host of [one, two])
      await untilSeen([host], `${host.name} forgets ${name}`, async () => (await lookUp(host, name)) === '')
    await untilSeen([three], 'it has no names itself', async () => (await hostsOf(three)) === before)
  })

  it('get their original /etc/hosts back from `muster reset`, whether or not the daemon is running', async () => {
    const [one, two] = [cluster.host(1), cluster.host(2)]
    await two.stop()
    expect(await hostsOf(two)).toContain('.lab.muster # muster0\n')
    for (const [host, where] of [
      [one, []],
      [two, ['--state', '/run/lab/disk/state']],
    ] as const) {
      await succeeded(host.muster(['reset', '--yes', ...where]))
      expect(await hostsOf(host)).toBe(before)
    }
  })
})
