/**
 * As on Kairos, / and /usr are read-only, /etc, /var and /run are reset at each boot, and /usr/local and /oem
 * persist. One machine has no /oem, and keeps its cloud-config under /usr/local.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { type Cluster, createCluster, genesisOf, TIMEOUT_MS, untilReady, untilView } from './cluster.ts'
import { makeImmutable } from './immutable.ts'

/** Starts the daemon as its unit does, without configuration or state arguments. */
const start = (host: LabHost): Promise<void> => host.startDaemon({ upArguments: [] })

/** Creates the files that config/debian/initramfs-tools/scripts/recovery would leave. */
const RECOVERY = `
mkdir -p /run/cos /run/slots /run/copy
touch /run/cos/recovery_mode
echo 'COS_OEM repaired /dev/sda3' >/run/slots/partitions
echo 'cos-img/filename=/cOS/recovery.img muster.fell=boots' >/run/cmdline
mount --bind /run/cmdline /proc/cmdline
find /usr/local/muster -maxdepth 1 -type f -exec cp -a -t /run/copy {} +
chmod 700 /run/copy
mount --bind /run/copy /usr/local/muster
`

async function statusOf(host: LabHost): Promise<StatusDocument> {
  const status = await host.status()
  if (status === null) throw new Error(`${host.name} does not answer`)
  return status
}

describe('a cluster of machines with an immutable OS', () => {
  let cluster: Cluster
  let genesis: string
  beforeAll(async () => {
    cluster = await createCluster({ name: 'immutable', hosts: 3, distribution: 'etcd' })
    for (const host of cluster.lab.hosts) await makeImmutable(host, host.index !== 3)
  })
  afterAll(() => cluster?.lab.destroy())

  it('forms, and each machine keeps its identity across a reboot', async () => {
    const { hosts } = cluster.lab
    await Promise.all(hosts.map(start))
    genesis = genesisOf(await untilReady(hosts))
    for (const host of [cluster.host(1), cluster.host(3)]) {
      const before = await statusOf(host)
      await cluster.lab.powerOff(host)
      await cluster.lab.powerOn(host)
      await makeImmutable(host, host.index !== 3)
      await start(host)
      expect(genesisOf(await untilReady(hosts))).toBe(genesis)
      const after = await statusOf(host)
      expect(after.self).toEqual(before.self)
      expect(after.cluster.id).toBe(before.cluster.id)
      expect(after.cluster.era).toBe(before.cluster.era)
      expect(after.distribution.members).toEqual(before.distribution.members)
      expect(after.distribution.healthy).toBe(true)
      expect(after.problems.filter(({ severity }) => severity === 'error')).toEqual([])
    }
  })

  it('shows a machine as unreachable while that machine runs the Kairos recovery system', async () => {
    const host = cluster.host(2)
    const others = cluster.lab.hosts.filter((each) => each !== host)
    await cluster.lab.powerOff(host)
    await cluster.lab.powerOn(host)
    await makeImmutable(host, host.index !== 3)
    // The Kairos initramfs creates this file.
    await host.exec(['sh', '-c', 'mkdir -p /run/cos && touch /run/cos/recovery_mode'])
    await start(host)
    const status = await until('the recovery system reports', async () => host.status(), {
      timeoutMs: TIMEOUT_MS,
      everyMs: 50,
    })
    expect(status.self.stage).toBe('blocked')
    expect(status.problems.map(({ code }) => code)).toContain('state.ephemeral')
    const view = await untilView(others, 'the machine is unreachable', (seen) =>
      [...seen.values()].every(({ nodes }) => nodes.some(({ id, alive }) => id === status.self.id && !alive)),
    )
    expect(genesisOf(view)).toBe(genesis)
  })

  it('shows a server as "in recovery" while the server runs muster’s recovery system, and as ready after a normal boot', async () => {
    const { hosts } = cluster.lab
    const host = cluster.host(2)
    const boot = async (initrd: string): Promise<void> => {
      await cluster.lab.powerOff(host)
      await cluster.lab.powerOn(host)
      await makeImmutable(host, true)
      await host.exec(['sh', '-ec', initrd])
      await start(host)
    }
    await boot(RECOVERY)
    const others = hosts.filter((each) => each !== host)
    const view = await untilView(others, 'the others show it as in recovery', (seen) =>
      [...seen.values()].every(({ nodes }) => nodes.some(({ inRecovery, alive }) => inRecovery && !alive)),
    )
    for (const { problems } of view.values())
      expect(problems.filter(({ code }) => code.startsWith('node.'))).toMatchObject([
        { code: `node.recovery.${host.name}`, message: expect.stringContaining('COS_OEM was repaired') },
      ])
    expect((await cluster.host(1).muster(['status'])).stdout).toMatch(/server +in recovery/)
    await boot(':')
    expect(genesisOf(await untilReady(hosts))).toBe(genesis)
  })
})
