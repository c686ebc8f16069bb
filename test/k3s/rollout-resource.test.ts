import { join } from 'node:path'
import { describe, expect } from 'vitest'
import * as z from 'zod'
import { OriginServer } from '../../lab/machines/origin.ts'
import { SLOTS_SETTINGS, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { historyOf } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { itNeeds } from './tested-program.ts'

const PATH = '/apis/cluster.muster/v1alpha1/rollouts'
const Rollout = z.looseObject({
  status: z
    .looseObject({
      phase: z.string().optional(),
      message: z.string().optional(),
      done: z.string().optional(),
    })
    .default({}),
})

/** Returns a maintenance window that begins in about twelve hours, in local time. */
function laterToday(): string {
  const hour = (new Date().getHours() + 12) % 24
  return `${String(hour).padStart(2, '0')}:00-${String(hour).padStart(2, '0')}:30`
}

describe('a Rollout created through the Kubernetes API', () => {
  itNeeds(
    [],
    'starts in a single-server cluster only if the spec accepts downtime, and can be aborted and restarted by editing spec.state',
    async ({ onTestFinished }) => {
      const cluster = await createK3sCluster({ name: 'k3s-rollout', hosts: 1, more: { os: SLOTS_SETTINGS } })
      const { lab } = cluster
      const system = (version: string) =>
        makeSystem(join(lab.directory, `${version}.img`), { version, diesOn: [] })
      const machines = slotMachines({ lab, system: system('v1') })
      onTestFinished(async () => {
        await machines.stop()
        await lab.destroy()
      })
      const host = cluster.host(1)
      await machines.start(host)
      await expectOneCluster(cluster, [host], 1)
      const server = machineOf(cluster, host)
      const next = system('v2')
      const { url } = await (await OriginServer.start(lab)).publish(next.path, 'v2.img')

      const spec = { images: [`${url}@sha256:${next.digest}`], version: 'v2', why: 'a test' }
      const resource = {
        apiVersion: 'cluster.muster/v1alpha1',
        kind: 'Rollout',
        metadata: { name: 'os' },
        spec,
      }
      let seen = ''
      const until = (phase: string): Promise<unknown> =>
        server.until(
          `the Rollout is ${phase}`,
          async () => {
            // While the only server reboots, no API answers.
            const text = await server.call('GET', `${PATH}/os`).then(({ text }) => text, String)
            if (!text.startsWith('{')) return false
            seen = text
            return Rollout.safeParse(JSON.parse(seen)).data?.status.phase === phase
          },
          { describe: () => seen },
        )
      await server.until('the CRD is served', async () => (await server.call('GET', PATH)).status === 200)
      const wrong = { ...resource, spec: { ...spec, images: ['v2'] } }
      expect(await server.call('POST', PATH, wrong)).toMatchObject({ status: 422 })
      expect(await server.call('POST', PATH, resource)).toMatchObject({ status: 201 })
      await until('Refused')
      expect(seen).toContain('accept the downtime')

      // Outside the maintenance window, the machine downloads the image but does not reboot.
      await server.call('PATCH', `${PATH}/os`, { spec: { acceptDowntime: true, window: laterToday() } })
      await until('Running')
      await server.until('it has the image', async () => {
        seen = (await server.call('GET', `${PATH}/os`)).text
        return seen.includes('has the image, and waits for its maintenance window')
      })
      const begun = (await historyOf(host)).filter(({ cause }) => cause === 'upgrade-begun')
      expect(begun).toMatchObject([{ by: { who: 'Kubernetes, Rollout os (2)', why: 'a test' } }])

      await server.call('PATCH', `${PATH}/os`, { spec: { state: 'Aborted' } })
      await until('Aborted')
      expect((await host.status())?.rollout).toMatchObject({ number: 1, state: 'aborted' })

      await server.call('PATCH', `${PATH}/os`, { spec: { state: 'Running', window: null } })
      await until('Done')
      expect(machines.running(host)).toBe('v2')
      expect(seen).toContain('"done":"1/1"')
    },
  )
})
