/** An only server has no other server to compare versions with, so the version of its data alone protects it. */
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import { k3sRelease } from '../../lab/k3s/release.ts'
import { type LabHost, succeeded } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { SLOTS_SETTINGS, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { defined } from '../defined.ts'
import { type Cluster, statusOf } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'
import { RELEASES } from './versions.ts'

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps'
/** The fake stands in for a release that must never be started. */
const SKIPPING = await k3sRelease(null, 'v1.99.0+k3s1')
const IMAGES = {
  v1: RELEASES.first,
  v2: RELEASES.minor,
  v3: SKIPPING,
  v4: RELEASES.minor,
  v5: RELEASES.first,
}
type Image = keyof typeof IMAGES

describe('an only server whose OS images contain k3s', () => {
  let cluster: Cluster
  let host: LabHost
  let machines: ReturnType<typeof slotMachines>

  const make = (version: Image) =>
    makeSystem(join(cluster.lab.directory, `shared/${version}.img`), { version, diesOn: [] })
  const muster = (line: string) => succeeded(host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
  const server = async () => defined((await serversOf(cluster, [host]))[0])

  async function upgradeTo(image: Image, flags = ''): Promise<void> {
    make(image)
    await muster(`upgrade ${SHARED_PATH}/${image}.img --named ${image} --accept-downtime --yes${flags}`)
  }

  const untilRollout = (state: 'done' | 'halted', number: number) =>
    host.untilStatus(
      `rollout ${number} is ${state}`,
      ({ rollout }) => rollout?.number === number && rollout.state === state,
      3 * TIMEOUT_MS,
    )

  async function expectFallback(image: Image, reason: string, number: number): Promise<void> {
    await upgradeTo(image, ' --health-deadline 45s')
    await host.untilStatus(
      'k3s is refused',
      ({ problems }) =>
        problems.some(({ code, message }) => code === 'k3s.wrong-version' && message.includes(reason)),
      3 * TIMEOUT_MS,
    )
    await untilRollout('halted', number)
    await muster('rollout abort')
  }

  async function expectRunning(image: Image, k3s: Image): Promise<void> {
    expect((await (await server()).call('GET', `${CONFIG_MAPS}/kept`)).status).toBe(200)
    const { distribution } = await statusOf(host)
    expect([machines.running(host), distribution.version]).toEqual([image, IMAGES[k3s].version])
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'version-guard',
      hosts: 1,
      expect: 1,
      settings: { bin: `${DISK_PATH}/k3s` },
      more: { os: SLOTS_SETTINGS },
    })
    host = cluster.host(1)
    machines = slotMachines({
      lab: cluster.lab,
      system: make('v1'),
      installFiles: async (disk, version) => void (await IMAGES[version as Image].install(join(disk, 'k3s'))),
    })
    await machines.start(host)
    await (await server()).call('POST', CONFIG_MAPS, { metadata: { name: 'kept' } })
  })
  afterAll(async () => {
    await machines?.stop()
    await cluster?.lab.destroy()
  })

  itNeeds(
    ['minor'],
    'falls back from an image that skips a minor version, and starts its own k3s again',
    async () => {
      await expectFallback('v3', 'skips a minor version', 1)
      await expectRunning('v1', 'v1')
    },
  )

  itNeeds(['minor'], 'accepts an image with the next minor version', async () => {
    await upgradeTo('v2')
    await untilRollout('done', 2)
    await expectRunning('v2', 'v2')
  })

  itNeeds(['minor'], 'keeps running the newer k3s after a rollback that keeps the datastore', async () => {
    await muster('rollout rollback --keep-datastore --accept-downtime')
    await untilRollout('done', 3)
    await expectRunning('v1', 'v2')
  })

  itNeeds(['minor'], 'falls back from an image with an older minor version', async () => {
    await upgradeTo('v4')
    await untilRollout('done', 4)
    await expectFallback('v5', 'older minor version', 5)
    await expectRunning('v4', 'v4')
  })
})
