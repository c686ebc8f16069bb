/** Tests the add-ons of three real k3s servers from a client of the shared address. The tests build on each other. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { EXAMPLE_APP, supplyAddOns, TILL_APP, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { type Cluster, createCluster, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const ADDRESS = '10.77.0.100'
const ADD_ONS = { traefik: 'app.kubernetes.io/name=traefik', coredns: 'k8s-app=kube-dns' }

describeNeeds(['containerd', 'images'], 'a muster cluster with the default k3s add-ons', () => {
  let cluster: Cluster
  let client: LabHost

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'k3s-add-ons',
      hosts: 3,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      more: { address: ADDRESS },
      settings: { bin: testedK3s.binary, args: WITH_ADD_ONS },
    })
    const servers = [...cluster.lab.hosts]
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await startAll(servers)
    await serversOf(cluster, servers)
    client = await cluster.lab.addHost()
  })
  afterAll(() => cluster?.lab.destroy())

  async function outputOf(running: ReturnType<LabHost['exec']>): Promise<string> {
    const { exitCode, stdout, stderr } = await running
    expect(exitCode, stderr).toBe(0)
    return stdout.trim()
  }
  const kubectl = (line: string) =>
    outputOf(cluster.host(1).exec([testedK3s.binary ?? '', 'kubectl', ...line.split(' ')]))
  const get = (what: string, path: string) => kubectl(`-n kube-system get ${what} -o jsonpath={${path}}`)
  const muster = (...words: string[]) =>
    outputOf(cluster.host(1).muster([...words, '--yes'], { timeoutMs: TIMEOUT_MS }))
  const apply = (name: string, text: string) =>
    muster('app', 'apply', cluster.lab.share(`${name}.yaml`, text))
  const eventually = <T>(what: string, poll: () => Promise<T>) =>
    until(what, poll, {
      timeoutMs: TIMEOUT_MS,
      everyMs: 5_000,
      describe: () => kubectl('get pods -A -o wide'),
    })
  const page = (path: string, address = ADDRESS) =>
    eventually(`${path} answers`, () =>
      outputOf(client.exec(['curl', '-fsS', '--max-time', '5', `http://${address}${path}`])),
    )

  /** Waits until the add-on has `count` updated and ready pods, and returns their machines. */
  const machinesOf = (name: keyof typeof ADD_ONS, count: number) =>
    eventually(`${name} has ${count} pods`, async () => {
      const status = JSON.parse(await get(`deploy/${name}`, '.status'))
      expect(status).toMatchObject({ replicas: count, updatedReplicas: count, readyReplicas: count })
      const machines = (await get(`pods -l ${ADD_ONS[name]}`, '.items[*].spec.nodeName')).split(' ')
      return machines.length === count && new Set(machines)
    })

  it('serves the manual’s example app at the shared address and, inside the cluster, under the app’s Service name', async () => {
    await apply('shop', EXAMPLE_APP)
    expect(await page('/')).toBe('Welcome to the shop.')
    const byName = () => kubectl('exec deploy/shop -- busybox wget -qO- http://shop')
    expect(await eventually('the name resolves', byName)).toBe('Welcome to the shop.')
  })

  it('runs Traefik and CoreDNS on two machines each', async () => {
    expect((await machinesOf('traefik', 2)).size).toBe(2)
    expect((await machinesOf('coredns', 2)).size).toBe(2)
  })

  it('runs Traefik’s Helm install Job with the failurePolicy that the Traefik HelmChart specifies', async () => {
    const jobPolicy = await get('job/helm-install-traefik', '..env[?(@.name=="FAILURE_POLICY")].value')
    expect(jobPolicy).toBe(await get('helmchart/traefik', '.spec.failurePolicy'))
  })

  it('moves Traefik and CoreDNS to the untainted server and still serves apps if two of three servers get a NoExecute taint', async () => {
    await kubectl(`taint node ${cluster.host(2).name} ${cluster.host(3).name} dedicated=db:NoExecute`)
    // A change of the plan makes the leader reconcile the add-ons immediately.
    await apply('till', TILL_APP)
    expect(await machinesOf('traefik', 1)).toEqual(new Set([cluster.host(1).name]))
    expect(await machinesOf('coredns', 1)).toEqual(new Set([cluster.host(1).name]))
    // The shared address may be at any server.
    for (const index of [2, 3])
      expect(await page('/', cluster.host(index).address)).toBe('Welcome to the shop.')
    expect(await page('/till/')).toMatch(/^[\da-f-]{36}$/)
  })

  it('does not modify a Traefik that the user installed', async () => {
    const spec = JSON.parse(await get('helmchart/traefik', '.spec'))
    spec.valuesContent += '\nadditionalArguments: [--accesslog]'
    const metadata = { name: 'traefik', namespace: 'kube-system' }
    await kubectl(`taint node ${cluster.host(2).name} ${cluster.host(3).name} dedicated-`)
    // k3s applies its own chart again only when it starts.
    await kubectl('-n kube-system delete helmchart traefik --wait=false')
    await eventually(
      'k3s’ chart is gone',
      async () => (await get('helmchart', '.items[*].metadata.name')) === 'traefik-crd',
    )
    await apply(
      'ingress',
      JSON.stringify({ apiVersion: 'helm.cattle.io/v1', kind: 'HelmChart', metadata, spec }),
    )
    await eventually(
      'muster’s values are gone',
      async () => (await get('helmchartconfig', '.items')) === '[]',
    )
    await machinesOf('traefik', 1)
    expect(await get('deploy/traefik', '..args')).toContain('"--accesslog"')
    expect(await page('/')).toBe('Welcome to the shop.')
  })
})
