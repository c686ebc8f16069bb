import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { randomFrom } from '../../../sim/engine/random.ts'
import { readConfigRecord, reconcileRestarts } from '../../../src/features/apps/restarts/reconcile.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { configMap, FakeCluster, type FakeObject, workload } from './restarts-cluster.ts'

const TEN = configMap({ PRICE: '10', NOTE: 'a' })
const TWENTY = configMap({ PRICE: '20', NOTE: 'a' })
const WEB = workload()
const READS_PRICE = { envFrom: [{ configMapRef: { name: 'price' } }] }
const NEW_IMAGE = workload({ ...READS_PRICE, image: 'web:2' })

const chart = (version: string): FakeObject => ({
  apiVersion: 'helm.cattle.io/v1',
  kind: 'HelmChart',
  metadata: { name: 'till', namespace: 'kube-system' },
  spec: { targetNamespace: 'default', version },
})

async function clusterWith(...objects: FakeObject[]): Promise<FakeCluster> {
  const cluster = new FakeCluster()
  cluster.apply('shop', objects)
  expect(await cluster.pass()).toEqual([])
  return cluster
}

async function restartsAfter(before: FakeObject[], after: FakeObject[]): Promise<string[]> {
  const cluster = await clusterWith(...before)
  cluster.apply('shop', after)
  return [...(await cluster.pass()), ...(await cluster.pass())]
}

describe('a version that changes one key of a ConfigMap', () => {
  const variable = (key: string) => ({ env: [{ valueFrom: { configMapKeyRef: { name: 'price', key } } }] })
  const mount = (subPath?: string) => ({ volumeMounts: [{ name: 'files', subPath }] })
  const podSpec = { volumes: [{ name: 'files', configMap: { name: 'price' } }] }
  const projected = (key: string) => ({
    volumes: [
      { name: 'files', projected: { sources: [{ configMap: { name: 'price', items: [{ key }] } }] } },
    ],
  })
  const annotations = { 'muster.dev/reloads-files': 'true' }
  const withInit = (container: object) => ({ ...podSpec, initContainers: [container] })

  it.for<[string, FakeObject]>([
    ['envFrom', WEB],
    ['a variable', workload(variable('PRICE'))],
    ['a volume', workload(mount(), { podSpec })],
    ['a projected volume', workload(mount(), { podSpec: projected('PRICE') })],
    ['a subPath, although it reloads files', workload(mount('PRICE'), { podSpec, annotations })],
    [
      'an init container, although it reloads files',
      workload({}, { podSpec: withInit(mount()), annotations }),
    ],
    ['envFrom in a StatefulSet', workload(READS_PRICE, { kind: 'StatefulSet' })],
    ['envFrom in a DaemonSet', workload(READS_PRICE, { kind: 'DaemonSet' })],
  ])('restarts once a workload that reads the key through %s', async ([, reader]) => {
    expect(await restartsAfter([TEN, reader], [TWENTY, reader])).toEqual(['web'])
  })

  it.for<[string, FakeObject]>([
    ['reads another key', workload(variable('NOTE'))],
    ['mounts another key', workload(mount('NOTE'), { podSpec })],
    ['projects another key', workload(mount(), { podSpec: projected('NOTE') })],
    ['reloads its files', workload(mount(), { podSpec, annotations })],
    ['reads a Secret of the same name', workload({ envFrom: [{ secretRef: { name: 'price' } }] })],
    ['is in another namespace', { ...WEB, metadata: { name: 'web', namespace: 'cafe' } }],
  ])('does not restart a workload that %s', async ([, reader]) => {
    expect(await restartsAfter([TEN, reader], [TWENTY, reader])).toEqual([])
  })

  it('adds no restart to a new pod template, unless the pods could start before the change', async () => {
    expect(await restartsAfter([TEN, WEB], [TWENTY, NEW_IMAGE])).toEqual([])
    expect(await restartsAfter([WEB, TEN], [NEW_IMAGE, TWENTY])).toEqual(['web'])
  })

  // If an update is stuck, the previous pods still run. Kubernetes keeps them when their template returns.
  it.for<[string, FakeObject, FakeObject, string[]]>([
    ['the stuck update has changed the value', TWENTY, TWENTY, ['web']],
    ['the value changes with the return', TEN, TWENTY, ['web']],
    ['the value returns too', TWENTY, TEN, []],
  ])('leaves no old value in pods whose template returns, if %s', async ([, stuck, last, restarts]) => {
    const cluster = await clusterWith(TEN, WEB)
    cluster.apply('shop', [stuck, NEW_IMAGE])
    expect(await cluster.pass()).toEqual([])
    cluster.apply('shop', [last, WEB])
    expect([...(await cluster.pass()), ...(await cluster.pass())]).toEqual(restarts)

    cluster.apply('shop', [last, WEB, configMap({ a: 'b' }, 'other')])
    expect(await cluster.pass()).toEqual([])
  })

  it('restarts a workload whose manifest only spells out a default', async () => {
    const explicit = workload({ ...READS_PRICE, imagePullPolicy: 'IfNotPresent' })
    const cluster = new FakeCluster()
    cluster.apply('shop', [TEN, WEB])
    cluster.put(explicit)
    await cluster.pass()
    cluster.apply('shop', [TWENTY, explicit])
    expect(await cluster.pass()).toEqual(['web'])
  })

  it('restarts the workload of another app, also on a rollback, but not when the ConfigMap moves', async () => {
    const cluster = await clusterWith(WEB)
    for (const [app, config, restarts] of [
      ['prices', TEN, ['web']],
      ['prices', TWENTY, ['web']],
      ['prices', TEN, ['web']],
      ['tariffs', TEN, []],
    ] as const) {
      cluster.apply(app, [config])
      expect(await cluster.pass()).toEqual(restarts)
    }
  })

  it('restarts after the rollback of a refused version, which Kubernetes may have applied in part', async () => {
    const cluster = await clusterWith(TEN, WEB)
    cluster.apply('shop', [TWENTY, WEB], 'refused')
    expect(await cluster.pass()).toEqual([])
    cluster.apply('shop', [TEN, WEB])
    expect(await cluster.pass()).toEqual(['web'])
  })

  it('restarts a chart’s workload once Helm has deployed the release', async () => {
    const cluster = new FakeCluster()
    cluster.release([TEN, WEB])
    cluster.apply('till', [chart('1')])
    await cluster.pass()

    cluster.apply('till', [chart('2')])
    expect(await cluster.pass()).toEqual([])
    cluster.release([TWENTY, WEB], 'pending-upgrade')
    expect(await cluster.pass()).toEqual([])
    cluster.release([TWENTY, WEB])
    expect([...(await cluster.pass()), ...(await cluster.pass())]).toEqual(['web'])
  })

  // Charts generate a password once in a pre-install hook. Each upgrade renders another one, but does not apply it.
  it.for<[string, string[]]>([
    ['Succeeded', ['web']],
    ['', []],
  ])('counts a chart’s hook only if Helm has run it (phase "%s")', async ([phase, restarts]) => {
    const cluster = new FakeCluster()
    cluster.release([WEB], 'deployed', [{ object: TEN, phase: 'Succeeded' }])
    cluster.apply('till', [chart('1')])
    await cluster.pass()

    cluster.release([WEB], 'deployed', [{ object: TWENTY, phase }])
    cluster.apply('till', [chart('2')])
    expect(await cluster.pass()).toEqual(restarts)
  })
})

describe('nothing restarts', () => {
  it('when an app is installed, even if Kubernetes refuses it at first', async () => {
    const cluster = await clusterWith(configMap({ a: 'b' }, 'other'))
    cluster.apply('till', [WEB, TEN], 'refused')
    await cluster.pass()
    cluster.apply('till', [WEB, TEN])
    expect(await cluster.pass()).toEqual([])
  })

  it('when muster is updated, and reads the apps one after another', async () => {
    const cluster = new FakeCluster()
    cluster.apply('prices', [TEN])
    cluster.apply('shop', [WEB])
    const readManifest = () => Promise.reject(new Error('not downloaded yet'))
    await expect(cluster.pass({ ...cluster.view(), readManifest })).rejects.toThrow('not downloaded yet')
    expect(await cluster.pass()).toEqual([])

    cluster.apply('prices', [TWENTY])
    expect(await cluster.pass()).toEqual(['web'])
  })

  it('for a version that has stayed ready under a release without restarts', async () => {
    const cluster = await clusterWith(TEN, WEB)
    const sha256 = cluster.apply('shop', [TWENTY, WEB])
    const version = { number: 2, sequence: 2, sha256, content: sha256, at: null, who: null, why: null }
    const versions = [{ ...version, archives: [], readyMs: 30_000 }]
    const apps = [{ name: 'shop', versions, isRemoved: false, deletable: [], isTrimmed: false }]
    cluster.put({
      kind: 'ConfigMap',
      metadata: { name: 'muster-app-history', namespace: 'kube-system' },
      data: { history: JSON.stringify({ era: 'era', index: 2, apps }) },
    })
    expect(await cluster.pass()).toEqual([])
  })

  it('when the same version is applied again, and Kubernetes refuses it for a while', async () => {
    const cluster = await clusterWith(TEN, WEB)
    cluster.apply('shop', [TWENTY, WEB])
    await cluster.pass()
    for (const state of ['pending', 'applied', 'refused', 'applied'] as const) {
      cluster.apply('shop', [TWENTY, WEB], state)
      expect(await cluster.pass()).toEqual([])
    }
  })

  it('when a backup is restored into a new cluster, whose plan gets the apps later', async () => {
    const cluster = await clusterWith(TEN, WEB)
    expect(await cluster.pass({ ...cluster.view(), era: 'new', index: 0, apps: [] })).toEqual([])
    expect(await cluster.pass({ ...cluster.view(), era: 'new' })).toEqual([])
  })

  it('when a Secret’s value moves from stringData to data', async () => {
    const secret = (fields: object) => ({
      apiVersion: 'v1',
      kind: 'Secret',
      metadata: { name: 'db' },
      ...fields,
    })
    const reader = workload({ envFrom: [{ secretRef: { name: 'db' } }] })
    const before = [secret({ stringData: { password: 'tulip' } }), reader]
    expect(await restartsAfter(before, [secret({ data: { password: btoa('tulip') } }), reader])).toEqual([])
    expect(await restartsAfter(before, [secret({ data: { password: btoa('rose') } }), reader])).toEqual([
      'web',
    ])
  })
})

it('a restart writes only a time into the workload, and no digest', async () => {
  const cluster = await clusterWith(TEN, WEB)
  cluster.apply('shop', [TWENTY, WEB])
  await cluster.pass()
  expect(cluster.objects.get('deployments/default/web')?.spec?.template).toEqual({
    ...WEB.spec?.template,
    metadata: { labels: { 'muster.dev/restarted-at': '2' } },
  })
})

it('a stored record with an unsent restart is continued', async () => {
  const record = readFileSync(join(import.meta.dirname, '../../fixtures/app-configs.json'), 'base64')
  const cluster = new FakeCluster()
  cluster.apply('shop', [TWENTY, WEB])
  cluster.put({
    kind: 'Secret',
    metadata: { name: 'muster-app-configs', namespace: 'kube-system' },
    data: { record },
  })
  expect([...(await cluster.pass()), ...(await cluster.pass())]).toEqual(['web'])
})

it.for(Array.from({ length: 40 }, (_, seed) => seed))(
  'servers that lag, stall, crash and have skewed clocks restart a workload once for each change (seed %i)',
  async (seed) => {
    const random = randomFrom(seed, 'app restarts')
    const cluster = await clusterWith(TEN, WEB)
    const views = [cluster.view()]
    const passes: Promise<unknown>[] = []
    let nowMs = 0

    async function stallOrCrash(): Promise<void> {
      for (let turns = random.pick([0, 0, 1, 3, 30]); turns > 0; turns--) await nextTurn()
      if (random.perMille(30)) throw new Error('the server has crashed')
    }

    const api = {
      async request(method: string, path: string, body?: object | null): Promise<string> {
        await stallOrCrash()
        const response = await cluster.request(method, path, body)
        await stallOrCrash()
        return response
      },
    }

    function runPass(view = cluster.view()): Promise<boolean> {
      const skewMs = random.pick([-3_600_000, 0, 3_600_000])
      const clock = { ...SYSTEM_CLOCK, now: () => 1e12 + skewMs + ++nowMs }
      return reconcileRestarts(api, clock, view).then(
        () => true,
        () => false,
      )
    }

    const isDone = async (): Promise<boolean> =>
      (await readConfigRecord(cluster))?.record?.apps[0]?.restarts.every(({ isSent }) => isSent) === true

    const changes: unknown[] = []
    for (let version = 0; version < 6; version++) {
      const config = random.pick([TEN, TWENTY])
      if (config.data !== (changes.at(-1) ?? TEN.data)) changes.push(config.data)
      cluster.apply('shop', [config, WEB])
      views.push(cluster.view())

      passes.push(runPass(), runPass(random.pick(views)))
      while (!(await runPass()) || !(await isDone())) passes.push(runPass(random.pick(views)))
    }

    await Promise.all(passes)
    expect(cluster.rollouts.map(({ data }) => data)).toEqual(changes)
  },
)
