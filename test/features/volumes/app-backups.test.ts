import { expect, it, vi } from 'vitest'
import { randomFrom } from '../../../sim/engine/random.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { FULL_BYTES, Host, MINUTE, World } from '../../../sim/volumes/world.ts'
import { AppBackups } from '../../../src/features/volumes/backup-server/app-backups.ts'

const metadata = { name: 'till', namespace: 'shop' }

/** Starts one server with one app, and runs until the app is in a datastore backup. */
async function settledWorld(): Promise<World> {
  const [world, host] = [new World(randomFrom(1, '')), new Host('a', true)]
  world.hosts = [host]
  world.install(host, FULL_BYTES)
  new SimulatedServer(world, host, new Map())
  await world.run(MINUTE)
  expect(world.datastoreBackups).toHaveLength(1)
  return world
}

it.each([
  ['secrets', 'data'],
  ['configmaps', 'binaryData'],
  ['services', 'spec'],
  ['ingresses', 'spec'],
])(
  'a server backs up the datastore when a Kubernetes object of the resource type "%s" is created, and when its `%s` field changes',
  async (plural, field) => {
    const world = await settledWorld()
    for (const value of ['old', 'new']) {
      const stored = world.kubernetes.put(plural, { metadata, [field]: { value } })
      await world.run(11 * MINUTE)
      expect(world.datastoreBackups.at(-1)?.objects.get(`${plural}/till`)).toBe(stored)
    }
  },
)

it('a ConfigMap whose data changes every minute triggers one datastore backup per ten minutes, and changes to only its annotations trigger no backup', async () => {
  const world = await settledWorld()
  world.every(MINUTE, () =>
    world.kubernetes.put('configmaps', {
      metadata: { ...metadata, annotations: { renewed: String(world.now) } },
      data: { count: String(Math.min(world.now, 19 * MINUTE)) },
    }),
  )
  await world.run(35 * MINUTE)
  expect(world.datastoreBackups).toHaveLength(3)
})

it('a change to a custom resource triggers a datastore backup, unless a controller generated that resource', async () => {
  const world = await settledWorld()
  const { kubernetes } = world
  const groups = { 'helm.cattle.io': ['broken', 'helmcharts'], 'k3s.cattle.io': ['etcdsnapshotfiles'] }
  const handle = kubernetes.handle.bind(kubernetes)
  vi.spyOn(kubernetes, 'handle').mockImplementation((method, url, body) => {
    if (url.includes('/broken')) throw new Error('the conversion webhook is down')
    const [, names] = Object.entries(groups).find(([group]) => url === `/apis/${group}/v1`) ?? []
    return names ? { resources: names.map((name) => ({ name })) } : handle(method, url, body)
  })
  for (const group of Object.keys(groups))
    kubernetes.put('apiservices', { metadata: { name: group }, spec: { group, version: 'v1' } })
  kubernetes.put('etcdsnapshotfiles', { metadata })
  kubernetes.put('helmcharts', { metadata: { name: 'generated', ownerReferences: [{ kind: 'Bundle' }] } })
  await world.run(11 * MINUTE)
  expect(world.datastoreBackups).toHaveLength(1)
  for (const version of ['1.0.0', '1.1.0']) {
    const stored = kubernetes.put('helmcharts', {
      metadata: { name: 'menu', namespace: 'kube-system' },
      spec: { version },
    })
    await world.run(11 * MINUTE)
    expect(world.datastoreBackups.at(-1)?.objects.get('helmcharts/menu')).toBe(stored)
  }
})

it('after a datastore restore, the restored list of what the off-site backups contain is discarded', async () => {
  const world = await settledWorld()
  // Stop the first server, which would write the list again.
  for (const host of world.hosts) host.boot += 1
  const { server } = new SimulatedServer(world, new Host('b', true), new Map())
  const apps = new AppBackups({ settings: () => ({}), destinations: () => [] } as never)
  expect(world.kubernetes.objects.has('configmaps/muster-saved-apps')).toBe(true)

  apps.onDatastoreRestored()
  const pass = apps.reconcile(server, [])
  await world.run(2_000)
  await pass
  expect(world.kubernetes.objects.has('configmaps/muster-saved-apps')).toBe(false)
})

it('a datastore backup is repeated if it is deleted before it has reached the bucket', async () => {
  const world = await settledWorld()
  world.isBucketUp = false
  const stored = world.kubernetes.put('secrets', { metadata, data: { value: 'new' } })
  await world.run(11 * MINUTE)
  expect(world.datastoreBackups.splice(1)).toMatchObject([{ isInBucket: false }])

  world.isBucketUp = true
  await world.run(3 * MINUTE)
  expect(world.datastoreBackups.at(-1)?.objects.get('secrets/till')).toBe(stored)
})
