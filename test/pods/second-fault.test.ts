/** Failover and spreading with Kubernetes' real controllers, on a server and an agent. Each test builds on the last. */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { parseAllDocuments } from 'yaml'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { type Cluster, logged, startAll } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { callApi, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const PORTS = { shop: 30_080, single: 30_081, pinned: 30_082, database: 30_083, stubborn: 30_084 }
const REGISTRY = join(import.meta.dirname, '../../lab/kubernetes/registry.ts')
const PULLED = '127.0.0.1:5000/single:1'
type App = keyof typeof PORTS

/** Returns the example app under another name, exposed on a NodePort. */
function variant(app: App, replicas: number, pod: object = {}): string {
  const text = EXAMPLE_APP.replaceAll(/(name|app): shop/g, `$1: ${app}`)
  const [pages, deployment, budget, service] = parseAllDocuments(text).map((document) => document.toJS())
  const { spec } = deployment.spec.template
  deployment.spec.replicas = replicas
  Object.assign(spec, pod)
  if (app === 'single') spec.containers[0].image = PULLED
  if (app === 'database') spec.volumes.push({ name: 'data', hostPath: { path: '/var/lib' } })
  service.spec.type = 'NodePort'
  service.spec.ports[0].nodePort = PORTS[app]
  return [pages, deployment, budget, service].map((object) => `---\n${JSON.stringify(object)}\n`).join('')
}

const named = ({ name }: LabHost) => ({
  matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'In', values: [name] }],
})
const onlyOn = (host: LabHost) => ({
  affinity: {
    nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [named(host)] } },
  },
})
const preferablyOn = (host: LabHost) => ({
  affinity: {
    nodeAffinity: {
      preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, preference: named(host) }],
    },
  },
})

interface Pod {
  readonly metadata: {
    readonly uid: string
    readonly deletionTimestamp?: string
    readonly ownerReferences?: unknown
  }
  readonly spec: { readonly nodeName?: string }
  readonly status: { readonly conditions?: readonly { readonly type: string; readonly status: string }[] }
}

describeNeeds(['containerd', 'images'], 'apps whose machine is disconnected from the network', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost
  let before: string[]

  const read = async (path: string) => JSON.parse((await callApi(server, 'GET', path)).text)
  const podsOf = async (app: App): Promise<Pod[]> => {
    const pods: Pod[] = (await read(`/api/v1/namespaces/default/pods?labelSelector=app%3D${app}`)).items
    return pods.filter(({ metadata }) => metadata.deletionTimestamp === undefined)
  }
  const placementsOf = async (app: App): Promise<string[]> =>
    (await podsOf(app))
      .map(({ spec, status }) => {
        const isReady = status.conditions?.some(({ type, status }) => type === 'Ready' && status === 'True')
        return isReady ? (spec.nodeName === server.name ? 'server' : 'agent') : 'waiting'
      })
      .sort()
  const uids = async (): Promise<string[]> =>
    [...(await podsOf('pinned')), ...(await podsOf('database'))].map(({ metadata }) => metadata.uid)
  const answers = async (app: App): Promise<boolean> =>
    (await server.exec(['curl', '-fsS', '--max-time', '10', `http://${server.address}:${PORTS[app]}`]))
      .exitCode === 0
  const soon = { timeout: TIMEOUT_MS, interval: 2_000 }
  const untilAt = (app: App, places: RegExp) =>
    expect.poll(async () => (await placementsOf(app)).join(), soon).toMatch(places)

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-second',
      hosts: 2,
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      more: { servers: 1 },
      settings: { args: WITH_ADD_ONS },
    })
    const { hosts } = cluster.lab
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    for (const host of hosts) host.spawn([process.execPath, REGISTRY])
    await startAll(hosts)
    server = (await serversOf(cluster, hosts))[0]?.host ?? cluster.host(1)
    agent = cluster.host(server === cluster.host(1) ? 2 : 1)
    const isUntainted = async () => !JSON.stringify(await read('/api/v1/nodes')).includes('"taints"')
    await until('both Nodes are schedulable', isUntainted, { timeoutMs: TIMEOUT_MS, everyMs: 2_000 })
    const input = [
      variant('shop', 3),
      variant('single', 1, preferablyOn(agent)),
      variant('pinned', 1, onlyOn(agent)),
      variant('database', 1, onlyOn(agent)),
      variant('stubborn', 2, onlyOn(server)),
    ].join('')
    const applied = await server.muster(['app', 'apply', '-', '--name', 'all'], {
      input,
      timeoutMs: TIMEOUT_MS,
    })
    expect(applied.exitCode, applied.stderr).toBe(0)
  })
  afterAll(() => cluster?.lab.destroy())

  it('already have their container images on a second machine, because muster pulled the images before the outage', async () => {
    const textOf = (path: string) => async () => JSON.stringify(await read(path))
    await untilAt('single', /^agent$/)
    await expect.poll(textOf(`/api/v1/nodes/${server.name}`), soon).toContain(PULLED)
    await expect.poll(textOf('/api/v1/pods'), soon).not.toContain('muster-image-pull')
    expect(logged(server, 'image.not-pulled')).toEqual([])
    for (const host of [server, agent]) await host.exec(['curl', 'http://127.0.0.1:5000/stop'])
  })

  it('are rescheduled on another machine, unless their pods can run only on the disconnected machine', async () => {
    await untilAt('shop', /^agent,\w+,server$/)
    for (const app of ['single', 'pinned', 'database'] as const) await untilAt(app, /^agent$/)
    await expect.poll(() => answers('database'), soon).toBe(true)
    before = await uids()

    await cluster.lab.cut([server], [agent])
    await until('the failover is applied in Kubernetes', () => logged(server, 'failover.told').length > 0, {
      timeoutMs: TIMEOUT_MS,
    })
    expect(await placementsOf('database')).toEqual(['agent'])
    expect(await placementsOf('pinned')).toContain('agent')
    await untilAt('single', /^server$/)
    await untilAt('shop', /^server,server,server$/)
    await expect.poll(() => answers('single'), soon).toBe(true)
  })

  it('serve from their original pods again after the machine reconnects, if those pods could not be rescheduled', async () => {
    await cluster.lab.heal()
    for (const app of ['database', 'pinned'] as const) await expect.poll(() => answers(app), soon).toBe(true)
    await expect.poll(uids, soon).toEqual(before)
    expect((await podsOf('pinned'))[0]?.metadata.ownerReferences).toMatchObject([{ kind: 'ReplicaSet' }])
  })

  it('have their replicas rebalanced once the machine reconnects, without a failed request', async () => {
    const results: boolean[] = []
    const isOver = async (): Promise<boolean> => {
      for (let n = 0; n < 3; n++) results.push(await answers('shop'))
      const { items } = await read('/api/v1/namespaces/default/pods?labelSelector=app%3Dshop')
      return items.length === 3 && (await placementsOf('shop')).join() === 'agent,server,server'
    }
    await expect.poll(isOver, { ...soon, interval: 500 }).toBe(true)
    expect(results).not.toContain(false)
  })

  it('are listed in `muster status` if a pod that muster evicted to spread the replicas is replaced on the same machine', async () => {
    const status = async () => (await server.muster(['status'])).stdout.replaceAll(/\s+/g, ' ')
    await expect
      .poll(status, soon)
      .toContain('default/stubborn: muster evicted a pod, and the new one came to the same')
  })
})
