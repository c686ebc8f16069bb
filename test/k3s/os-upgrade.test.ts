/** Each machine has a pod that must be evicted before the reboot, or the rollout would halt. */
import { join } from 'node:path'
import { describe, expect } from 'vitest'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { SLOTS_SETTINGS, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { viewOf } from '../lab/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { PATIENCE_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'

describe('three servers that boot from slots', () => {
  itNeeds(
    ['fake'],
    'are emptied one after another, boot another image, and are ready again',
    async ({ onTestFinished }) => {
      const cluster = await createK3sCluster({ name: 'k3s-os', hosts: 3, more: { os: SLOTS_SETTINGS } })
      const { lab } = cluster
      // Without the machine that serves images.
      const hosts = [...lab.hosts]
      onTestFinished(() => lab.destroy())
      const make = (version: string) =>
        makeSystem(join(lab.directory, `${version}.img`), { version, diesOn: [] })
      const machines = slotMachines({ lab, system: make('v1') })
      onTestFinished(() => machines.stop())
      for (const host of hosts) await machines.start(host)
      const [server] = await serversOf(cluster, hosts)
      if (server === undefined) throw new Error('there is no server')
      for (const { name } of hosts) {
        const { status } = await server.call('POST', '/api/v1/namespaces/default/pods', {
          kind: 'Pod',
          apiVersion: 'v1',
          metadata: {
            name: `web-${name}`,
            ownerReferences: [
              { apiVersion: 'apps/v1', kind: 'ReplicaSet', name: 'web', uid: 'u', controller: true },
            ],
          },
          spec: { nodeName: name, containers: [{ name: 'c', image: 'x' }] },
          status: { phase: 'Running' },
        })
        expect(status).toBe(201)
      }

      const image = make('v2')
      const origin = await OriginServer.start(lab)
      const { url } = await origin.publish(image.path, 'v2.img')
      const words = ['upgrade', `${url}@sha256:${image.digest}`, '--named', 'v2', '--yes']
      const ordered = await server.host.muster(words, { timeoutMs: PATIENCE_MS })
      expect(ordered.exitCode, ordered.stderr).toBe(0)
      const state = await until(
        'the rollout ends',
        async () => {
          const seen = [...(await viewOf(hosts)).values()].flatMap(({ rollout }) => rollout ?? [])
          return seen.find((rollout) => rollout.state !== 'running')?.state
        },
        {
          timeoutMs: 4 * PATIENCE_MS,
          everyMs: 500,
          describe: async () => (await server.host.muster(['rollout', 'status'])).stdout,
        },
      )
      expect(state).toBe('done')

      expect(hosts.map((host) => machines.running(host))).toEqual(hosts.map(() => 'v2'))
    },
  )
})
