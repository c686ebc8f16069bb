import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { type Cluster, createCluster, PATIENCE_MS, startAll, untilReady, untilSeen } from './cluster.ts'

/** Nobody in a lab knows other names, for which a program would wait half a minute. */
const IMPATIENT = { env: { RES_OPTIONS: 'timeout:1 attempts:1' } }

/** What the C library tells programs. */
const lookUp = async (host: LabHost, name: string): Promise<string> =>
  (await host.exec(['getent', 'ahosts', name], IMPATIENT)).stdout.split(' ')[0] ?? ''
const hostsOf = async (host: LabHost): Promise<string> => (await host.exec(['cat', '/etc/hosts'])).stdout

describe.each([
  ['that can be replaced', ['/etc']],
  ['that is a mount, as in a container', []],
])('machines with an /etc/hosts %s', (_, ownDirectories) => {
  let cluster: Cluster
  /** The file of every machine. */
  let before: string
  beforeAll(async () => {
    cluster = await createCluster({ name: 'names', hosts: 3, ownDirectories })
    before = await hostsOf(cluster.host(1))
    await startAll(cluster.lab.hosts)
  }, 2 * PATIENCE_MS)
  afterAll(() => cluster.lab.destroy())

  it('find each other by name', { timeout: 2 * PATIENCE_MS }, async () => {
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

  it('go on doing so while no daemon runs, and forget a machine that was removed', {
    timeout: 2 * PATIENCE_MS,
  }, async () => {
    const [one, two, three] = [1, 2, 3].map((index) => cluster.host(index)) as [LabHost, LabHost, LabHost]
    await one.kill9()
    expect(await lookUp(one, `${three.name}.lab.muster`)).not.toBe('')
    await one.startDaemon()
    await untilReady(cluster.lab.hosts)
    const removed = await two.muster(['node', 'remove', three.name, '--yes'])
    expect(removed.exitCode, removed.stderr).toBe(0)
    const name = `${three.name}.lab.muster`
    for (const host of [one, two])
      await untilSeen([host], `${host.name} forgets ${name}`, async () => (await lookUp(host, name)) === '')
    await untilSeen([three], 'it has no names itself', async () => (await hostsOf(three)) === before)
  })

  it('have their /etc/hosts as it was after a reset, with a daemon or without', {
    timeout: 2 * PATIENCE_MS,
  }, async () => {
    const [one, two] = [cluster.host(1), cluster.host(2)]
    await two.stop()
    expect(await hostsOf(two)).toContain('.lab.muster # muster0\n')
    for (const [host, where] of [
      [one, []],
      [two, ['--state', '/run/lab/disk/state']],
    ] as const) {
      const reset = await host.muster(['reset', '--yes', ...where])
      expect(reset.exitCode, reset.stderr).toBe(0)
      expect(await hostsOf(host)).toBe(before)
    }
  })
})
