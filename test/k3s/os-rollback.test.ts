/** An older k3s may be unable to read newer data, so an OS rollback can also restore a datastore snapshot. */
import { join } from 'node:path'
import { describe, expect } from 'vitest'
import { succeeded } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { SLOTS_SETTINGS, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { viewOf } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'
import { RELEASES } from './versions.ts'

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps'

describe('three servers whose OS images contain k3s', () => {
  itNeeds(
    ['minor', 'night'],
    'return to the pre-upgrade OS image and datastore content after `rollout rollback --restore-snapshot`',
    async ({ onTestFinished }) => {
      const cluster = await createK3sCluster({
        name: 'k3s-return',
        hosts: 3,
        settings: { bin: `${DISK_PATH}/k3s` },
        more: { os: SLOTS_SETTINGS },
      })
      const { lab } = cluster
      // Copy the list before the image server is added to it.
      const hosts = [...lab.hosts]
      onTestFinished(() => lab.destroy())
      const make = (version: string) =>
        makeSystem(join(lab.directory, `${version}.img`), { version, diesOn: [] })
      const machines = slotMachines({
        lab,
        system: make('v1'),
        installFiles: async (disk, version) => {
          await RELEASES[version === 'v1' ? 'first' : 'minor'].install(join(disk, 'k3s'))
        },
      })
      onTestFinished(() => machines.stop())
      for (const host of hosts) await machines.start(host)
      const write = async (name: string): Promise<void> => {
        const [server] = await serversOf(cluster, hosts)
        const { status } = (await server?.call('POST', CONFIG_MAPS, { metadata: { name }, data: {} })) ?? {}
        expect(status).toBe(201)
      }
      const runOnServer = async (...args: string[]) => {
        const [server] = await serversOf(cluster, hosts)
        if (server === undefined) throw new Error('there is no server')
        return server.host.muster(args, { timeoutMs: TIMEOUT_MS })
      }
      const untilDone = (number: number): Promise<unknown> =>
        until(
          `rollout ${number} is done`,
          async () => {
            const seen = [...(await viewOf(hosts)).values()].flatMap(({ rollout }) => rollout ?? [])
            return seen.some((rollout) => rollout.number === number && rollout.state === 'done')
          },
          {
            timeoutMs: 6 * TIMEOUT_MS,
            everyMs: 500,
            describe: async () => (await hosts[0]?.muster(['status']))?.stdout ?? '',
          },
        )

      await write('before')
      const image = make('v2')
      const origin = await OriginServer.start(lab)
      const { url } = await origin.publish(image.path, 'v2.img')
      const named = `${url}@sha256:${image.digest}`
      await succeeded(runOnServer('upgrade', named, '--named', 'v2', '--yes'))
      await untilDone(1)
      await write('after')

      const refused = await runOnServer('rollout', 'rollback')
      expect(refused.exitCode).toBe(1)
      expect(refused.stderr).toContain('may not be able to read the datastore')
      expect(refused.stderr).toContain('--restore-snapshot')
      await succeeded(runOnServer('rollout', 'rollback', '--restore-snapshot'))
      await untilDone(2)
      expect(hosts.map((host) => machines.running(host))).toEqual(hosts.map(() => 'v1'))
      const [server] = await expectOneCluster(cluster, hosts, 3)
      expect((await server?.call('GET', `${CONFIG_MAPS}/before`))?.status).toBe(200)
      expect((await server?.call('GET', `${CONFIG_MAPS}/after`))?.status).toBe(404)
    },
  )
})

itNeeds(
  ['real'],
  'one server with compressed snapshots gets its earlier data back after `rollout rollback --restore-snapshot`',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({
      name: 'k3s-zip',
      hosts: 1,
      expect: 1,
      settings: { args: ['--etcd-snapshot-compress'] },
      more: { os: SLOTS_SETTINGS },
    })
    const { lab } = cluster
    const host = cluster.host(1)
    onTestFinished(() => lab.destroy())
    const make = (version: string) =>
      makeSystem(join(lab.directory, `shared/${version}.img`), { version, diesOn: [] })
    const machines = slotMachines({ lab, system: make('v1') })
    onTestFinished(() => machines.stop())
    const call = async (method: 'GET' | 'POST', path: string, body?: object) => {
      const [server] = await serversOf(cluster, [host])
      return (await server?.call(method, path, body))?.status
    }
    const rollOut = async (number: number, line: string): Promise<void> => {
      await succeeded(host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
      await host.untilStatus(
        `rollout ${number} is done`,
        ({ rollout }) => rollout?.number === number && rollout.state === 'done',
        2 * TIMEOUT_MS,
      )
    }

    await machines.start(host)
    expect(await call('POST', CONFIG_MAPS, { metadata: { name: 'before' } })).toBe(201)
    make('v2')
    await rollOut(1, `upgrade ${SHARED_PATH}/v2.img --named v2 --accept-downtime --yes`)
    expect(await call('POST', CONFIG_MAPS, { metadata: { name: 'after' } })).toBe(201)
    expect(
      (await host.exec(['find', `${DISK_PATH}/`, '/var/lib/rancher/', '-name', 'muster-*.zip'])).stdout,
    ).toContain('snapshots')
    await rollOut(2, 'rollout rollback --restore-snapshot --accept-downtime')
    expect([await call('GET', `${CONFIG_MAPS}/before`), await call('GET', `${CONFIG_MAPS}/after`)]).toEqual([
      200, 404,
    ])
  },
)
