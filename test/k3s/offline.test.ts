/**
 * Only the operator's computer (`office`) has internet access. It builds bundles, and each bundle is loaded on one of
 * the three machines. The tests build on each other.
 */
import { copyFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect } from 'vitest'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { CONFIG_PATH, STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { OriginServer, type Published } from '../../lab/machines/origin.ts'
import { isReady } from '../../lab/machines/view.ts'
import { SLOTS_SETTINGS, type SlotMachines, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { K3S } from '../../src/host/distribution/k3s/binary.ts'
import { type Cluster, logged, untilSeen, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, settings } from './clusters.ts'
import { FIRST_VERSION, NEXT_VERSION, TIMEOUT_MS } from './machines.ts'
import { writeAirgapArchive } from './objects.ts'
import { downloadSettings, publishRelease, type Release } from './releases.ts'
import { describeNeeds, itNeeds, testedK3s } from './tested-program.ts'

describeNeeds(['node'], 'three machines without internet access', () => {
  const scratch = mkdtempSync(join(tmpdir(), 'muster-offline-'))
  let cluster: Cluster
  let machines: SlotMachines
  let hosts: readonly LabHost[]
  let office: LabHost
  let first: Release
  let next: Release
  let images: Published

  const configWith = (release: Release) => ({
    settings: settings({
      ...downloadSettings(release),
      images: [{ name: 'airgap.tar', ...images }],
      bin: undefined,
    }),
  })
  const host = (index: number): LabHost => cluster.host(index)

  /** Builds a bundle in the office, copies it to the site, and returns its path on the machines. */
  async function buildAndCopyBundle(name: string, config: string, ...more: string[]): Promise<string> {
    await succeeded(office.muster(['bundle', 'make', config, '--output', `${DISK_PATH}/${name}`, ...more]))
    const { directory } = cluster.lab
    copyFileSync(join(directory, `host-${office.index}/disk`, name), join(directory, 'shared', name))
    return `${SHARED_PATH}/${name}`
  }
  const load = (by: LabHost, path: string): Promise<ExecResult> => by.muster(['bundle', 'load', path])

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-offline', hosts: 3, more: { os: SLOTS_SETTINGS } })
    const { lab } = cluster
    hosts = [...lab.hosts]
    office = await lab.addHost()
    const origin = await OriginServer.start(lab)
    const here = { cluster, origin, scratch }
    first = await publishRelease({ program: K3S, given: testedK3s.binary, version: FIRST_VERSION }, here)
    next = await publishRelease(
      { program: K3S, given: testedK3s.next ?? testedK3s.binary, version: NEXT_VERSION },
      here,
    )
    const archive = join(scratch, 'airgap.tar')
    await writeAirgapArchive(archive)
    images = await origin.publish(archive, 'airgap.tar')
    cluster.upWith('muster', configWith(first))
    await lab.cut(
      hosts,
      lab.hosts.filter((each) => !hosts.includes(each)),
    )
    machines = slotMachines({
      lab,
      system: makeSystem(join(scratch, 'v1.img'), { version: 'v1', diesOn: [] }),
    })
  })
  afterAll(async () => {
    await machines?.stop()
    rmSync(scratch, { recursive: true })
    await cluster?.lab.destroy()
  })

  itNeeds(
    [],
    'form a cluster once an offline bundle is loaded on one of them, even if the first attempt to load the bundle failed for lack of disk space',
    async () => {
      const path = await buildAndCopyBundle('first.tar', CONFIG_PATH)
      const content = `${STATE_PATH}/content`
      await host(1).exec(['sh', '-c', `mkdir -p ${content} && mount -t tmpfs -o size=1m tmpfs ${content}`])
      for (const each of hosts) await machines.start(each)
      const full = await untilSeen(hosts, 'the daemon answers', async () => {
        const answer = await load(host(1), path)
        return answer.exitCode === 3 ? null : answer
      })
      expect(full).toMatchObject({ exitCode: 1, stderr: expect.stringContaining('not enough space') })
      await host(1).exec(['umount', '--lazy', content])
      await succeeded(load(host(1), path))

      await expectOneCluster(cluster, hosts, 3)
      for (const each of hosts) {
        const archive = await each.exec(['sha256sum', '/var/lib/rancher/k3s/agent/images/airgap.tar'])
        expect(archive.stdout).toContain(images.checksum)
      }
      const fetched = [host(2), host(3)].flatMap((each) => logged(each, 'content.fetched'))
      expect(fetched.length).toBeGreaterThan(0)
      expect(fetched.every(({ fromOrigin }) => fromOrigin === 0)).toBe(true)
    },
  )

  itNeeds(['versions'], 'upgrade k3s from an offline bundle', async () => {
    const [, config = ''] = cluster.upWith('next', configWith(next))
    const path = await buildAndCopyBundle('next.tar', config)
    const loaded = await load(host(2), path)
    expect(loaded.stdout, loaded.stderr).toContain(`To upgrade to k3s ${next.version}`)
    await succeeded(host(2).muster(['config', 'apply', config, '--yes']))
    await untilView(
      hosts,
      `all ready with ${next.version}`,
      (view) =>
        isReady(view, hosts.length) &&
        [...view.values()].every(
          ({ distribution, rollout }) =>
            distribution.version === next.version && (rollout === null || rollout.state === 'done'),
        ),
      TIMEOUT_MS,
    )
  })

  itNeeds([], 'upgrade the operating system from an offline bundle', async () => {
    const system = makeSystem(join(cluster.lab.directory, 'shared/os-v2.img'), { version: 'v2', diesOn: [] })
    const path = await buildAndCopyBundle('system.tar', CONFIG_PATH, '--os', `${SHARED_PATH}/os-v2.img`)
    expect(system.version).toBe('v2')
    const loaded = await load(host(3), path)
    expect(loaded.stdout, loaded.stderr).toContain('muster upgrade bundle:os-v2.img')
    await succeeded(host(3).muster(['upgrade', 'bundle:os-v2.img', '--named', 'v2', '--yes']))
    await untilView(
      hosts,
      'all run v2, and are ready',
      (view) => hosts.every((each) => machines.running(each) === 'v2') && isReady(view, hosts.length),
      // The three servers reboot one at a time.
      3 * TIMEOUT_MS,
    )
  })
})
