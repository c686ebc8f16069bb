/** A reboot is a power cycle, which also stops etcd. The tests use five machines, or ten with TEST_LONG=1. */
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { type LabView, leaderHost } from '../../lab/machines/view.ts'
import { StatusWatch } from '../../lab/machines/watch.ts'
import { type DatastoreServer, DatastoreWriter } from '../../lab/machines/writer.ts'
import { Downtimes } from '../../lab/slots/downtime.ts'
import { SLOTS_SETTINGS, type SlotMachines, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem, type SystemImage } from '../../lab/slots/system-image.ts'
import { defined } from '../defined.ts'
import { TEST_LONG } from '../options.ts'
import { type Cluster, createCluster, historyOf, keys, TIMEOUT_MS, untilReady } from './cluster.ts'

const HOSTS = TEST_LONG ? 10 : 5
/** The timeout of a rollout, in which each machine reboots once and must then stay healthy for ten seconds. */
const ROLLOUT_MS = HOSTS * 60_000

describe('a rollout of the operating system', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]
  let origin: OriginServer
  let machines: SlotMachines
  let watch: StatusWatch
  let downs: Downtimes
  let servers: DatastoreServer[]

  const make = (version: string, diesOn: string[] = []): SystemImage =>
    makeSystem(join(cluster.lab.directory, `${version}.img`), { version, diesOn })

  /** Runs the upgrade command on a server. */
  const upgrade = async (image: SystemImage, ...options: string[]): Promise<void> => {
    const { url } = await origin.publish(image.path, `${image.version}.img`)
    const words = [
      `${url}@sha256:${image.digest}`,
      '--named',
      image.version,
      '--max-unavailable',
      '3',
      ...options,
    ]
    await succeeded(first().host.muster(['upgrade', ...words, '--yes', '--why', 'a test']))
  }
  const rollBack = (why: string) => succeeded(first().host.muster(['rollout', 'rollback', '--why', why]))
  const versions = (): (string | null)[] => hosts.map((host) => machines.running(host))
  const first = (): DatastoreServer => defined(servers[0])
  const isServer = (host: LabHost): boolean => servers.some((server) => server.host === host)

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'rollout',
      hosts: HOSTS,
      distribution: 'etcd',
      more: { os: SLOTS_SETTINGS },
    })
    hosts = [...cluster.lab.hosts]
    origin = await OriginServer.start(cluster.lab)
    downs = new Downtimes(isServer)
    watch = new StatusWatch(() => hosts, 200)
    watch.onChange((change) => downs.observe(change))
    machines = slotMachines({
      lab: cluster.lab,
      system: make('v1'),
      onReboot: (host) => downs.wentDown(host),
      onBoot: (host) => downs.booted(host),
    })
    for (const host of hosts) await machines.start(host)
    watch.start()
    const view = await untilReady(hosts, 3 * TIMEOUT_MS)
    servers = serversIn(hosts, view)
  })
  afterAll(async () => {
    watch?.stop()
    await machines?.stop()
    await cluster?.lab.destroy()
  })

  it('upgrades every machine and loses no acknowledged datastore write, even if the leader loses power midway', {
    timeout: ROLLOUT_MS,
  }, async () => {
    const writer = new DatastoreWriter(servers, keys, 'rollout')
    await upgrade(make('v2'))
    // Cut the leader's power after the first server gets the disruption lock, but before that server reboots. The
    // health check that allowed the reboot is then out of date.
    const holder = await until('a server is mid-step', () => holderIn(watch.view), {
      timeoutMs: ROLLOUT_MS,
    })
    const leader = defined(hosts.find(({ index }) => index === leaderHost(watch.view)))
    expect(leader.name).not.toBe(holder)
    await machines.cutPower(leader)
    await watch.until('a new leader', (view) => anotherLeads(view, leader), TIMEOUT_MS)
    await machines.restorePower(leader)
    expect(await ended(1)).toBe('done')
    const written = await writer.stop()

    expect(versions()).toEqual(hosts.map(() => 'v2'))
    // This does not count the leader, which the test powered off.
    expect(downs.peak.servers).toBe(1)
    expect(downs.peak.agents).toBeGreaterThan(0)
    expect(written.acknowledged).toBeGreaterThan(50)
    expect(await writer.lost(first())).toEqual([])
    const causes = (await historyOf(cluster.host(2))).map(({ cause }) => cause)
    expect(causes.filter((cause) => cause === 'reboot')).toHaveLength(servers.length)
    expect(causes).not.toContain('fell-back')
  })

  it('can be rolled back to the OS image that the machines were installed with, even though that image’s digest is unknown', {
    timeout: ROLLOUT_MS,
  }, async () => {
    await untilReady(hosts)
    const writer = new DatastoreWriter(servers, keys, 'back')
    await rollBack('v2 loses the till')
    expect(await ended(2)).toBe('done')
    expect(versions()).toEqual(hosts.map(() => 'v1'))
    expect(downs.peak.servers).toBe(1)
    await writer.stop()
    expect(await writer.lost(first())).toEqual([])
    const output = await cluster.host(1).muster(['rollout', 'status'])
    expect(output.stdout).toContain('rollout 2 to the image before v2: done')
    const problems = [...watch.view.values()].flatMap((status) => status.problems)
    expect(problems.filter(({ code }) => code.startsWith('os.'))).toEqual([])
  })

  it('halts at the first machine that cannot boot the new OS image, so that the remaining machines keep the old image', {
    timeout: 2 * ROLLOUT_MS,
  }, async () => {
    await untilReady(hosts)
    const leader = leaderHost(watch.view)
    // Choose a machine that is not last, so that some machines remain after it.
    const victim = defined(servers.find(({ host }) => host.index !== leader)?.host)
    const writer = new DatastoreWriter(servers, keys, 'halted')
    await upgrade(make('v3', [victim.name]))
    expect(await ended(3)).toBe('halted')
    await untilReady(hosts)

    // Only the machines before the failed machine have the new image.
    const before = versions().filter((version) => version === 'v3').length
    expect(before).toBeLessThan(servers.length)
    expect(machines.running(victim)).toBe('v1')
    expect(versions().filter((version) => version === 'v1')).toHaveLength(hosts.length - before)
    const output = await cluster.host(1).muster(['rollout', 'status'])
    expect(output.stdout).toContain('halted')
    expect(output.stdout).toContain(`${victim.name}: died: the kernel of v3 finds no driver`)
    expect(output.stdout).toContain('muster rollout resume')
    const { problems = [] } = watch.view.get(victim.index) ?? {}
    expect(problems.map(({ code }) => code)).toEqual(expect.arrayContaining(['os.halted', 'os.fell-back']))

    await rollBack('v3 dies')
    expect(await ended(4)).toBe('done')
    expect(versions()).toEqual(hosts.map(() => 'v1'))
    expect(downs.peak.servers).toBe(1)
    await writer.stop()
    expect(await writer.lost(first())).toEqual([])
  })

  /** Waits until the rollout is done or halted, and returns its state. */
  async function ended(number: number): Promise<string> {
    return await until(
      'the rollout ends',
      () => {
        const rollouts = [...watch.view.values()].flatMap(({ rollout }) => rollout ?? [])
        return rollouts.find((rollout) => rollout.number === number && rollout.state !== 'running')?.state
      },
      {
        timeoutMs: ROLLOUT_MS,
        describe: async () => (await cluster.host(1).muster(['rollout', 'status'])).stdout,
      },
    )
  }
})

const holderIn = (view: LabView): string | null =>
  [...view.values()].flatMap(({ act }) => (act?.kind === 'reboot' ? act.node : [])).at(0) ?? null

const anotherLeads = (view: LabView, former: LabHost): boolean => {
  const rest = new Map([...view].filter(([index]) => index !== former.index))
  return leaderHost(rest) !== null
}

const serversIn = (hosts: readonly LabHost[], view: LabView): DatastoreServer[] =>
  hosts.flatMap((host) => {
    const self = view.get(host.index)?.self
    return self?.role === 'server' && self.address !== null ? [{ host, address: self.address }] : []
  })
