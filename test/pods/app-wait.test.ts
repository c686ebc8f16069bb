/** `muster app apply --wait` from a laptop, against one real k3s server with Traefik. Each test builds on the last. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { ExecResult } from '../../lab/machines/host.ts'
import { CONFIG_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, createCluster, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { hook, writeChart } from '../k3s/till-chart.ts'
import { succeeds } from '../k3s/volume-checks.ts'

const SHOP = EXAMPLE_APP.replaceAll(', namespace: default', '').replace('replicas: 3', 'replicas: 1')
const SERVE = ['busybox', 'sh', '-c', 'echo open >/tmp/index.html; exec busybox httpd -f -p 8080 -h /tmp']

const deployment = (name: string, container = {}, pod = {}): string => `---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ${name}}
spec:
  selector: {matchLabels: {app: ${name}}}
  template:
    metadata: {labels: {app: ${name}}}
    spec: ${JSON.stringify({ containers: [{ name, image: 'busybox:1.37.0', command: SERVE, ...container }], ...pod })}
`
const service = (app: string, type: string, port: number): string => `---
apiVersion: v1
kind: Service
metadata: {name: ${app}-${port}}
spec: {type: ${type}, selector: {app: ${app}}, ports: [{name: http, port: ${port}, targetPort: 8080}]}
`
const claim = (name: string, storageClass: string): string => `---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ${name}}
spec: {storageClassName: ${storageClass}, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
`

describeNeeds(['containerd', 'images'], 'app apply --wait', () => {
  let cluster: Cluster
  /** The installation of a chart whose hook hangs. It takes five minutes, so it runs during the other tests. */
  let hanging: Promise<ExecResult>

  const options = { env: { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` }, timeoutMs: 2 * TIMEOUT_MS }
  const laptop = (line: string) => cluster.host(2).muster(line.split(' '), options)
  const server = (line: string) =>
    cluster.host(1).muster(line.split(' '), { ...options, env: { MUSTER_CONFIG: CONFIG_PATH } })
  const get = (url: string) => succeeds(cluster.host(2).exec(['curl', '-fsS', '--max-time', '20', url]))
  function folder(name: string, files: Record<string, string>): string {
    mkdirSync(join(cluster.lab.directory, 'shared', name, 'templates'), { recursive: true })
    for (const [file, text] of Object.entries(files)) cluster.lab.share(`${name}/${file}`, text)
    return `${SHARED_PATH}/${name}`
  }

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'k3s-wait',
      hosts: 2,
      expect: 1,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      more: { remote: {} },
      settings: { bin: testedK3s.binary, args: WITH_ADD_ONS },
    })
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await startAll([cluster.host(1)])
    await serversOf(cluster, [cluster.host(1)])
    await succeeds(
      server(`operator add ${await succeeds(laptop(`operator new ${DISK_PATH}/key.pem`))} --yes`),
    )
    await succeeds(laptop(`context add shop ${cluster.host(1).address} --key ${DISK_PATH}/key.pem --yes`))
    const shared = join(cluster.lab.directory, 'shared')
    writeChart(join(shared, 'hung'), 'hung', '1.0.0', {
      'values.yaml': 'migration: busybox sleep 1d',
      'templates/hook.yaml': hook('hung', 'pre-install,pre-upgrade'),
    })
    await execa('tar', ['-czf', 'hung.tgz', 'hung'], { cwd: shared })
  })
  afterAll(() => cluster?.lab.destroy())

  it('prints URLs at which the app answers after deploying a folder of manifests to a new namespace', async () => {
    const more = service('shop', 'NodePort', 81) + claim('unused', 'local-path')
    const path = folder('shop', { 'shop.yaml': SHOP, 'more.yaml': more })
    const urls =
      (await succeeds(laptop(`--cluster shop app apply ${path} -n store --wait`))).match(/http:\S+/g) ?? []
    expect(await Promise.all(urls.map(get))).toEqual(['Welcome to the shop.', 'Welcome to the shop.'])
    expect(JSON.parse(await succeeds(server('app list --json'))).apps).toMatchObject([{ ready: true, urls }])
  })

  it('returns only once the app that a Helm chart deploys answers requests', async () => {
    const path = folder('till', {
      'Chart.yaml': 'apiVersion: v2\nname: till\nversion: 1.0.0\n',
      'templates/till.yaml': deployment('till') + service('till', 'LoadBalancer', 8081),
    })
    await execa('tar', ['-czf', 'till.tgz', 'till'], { cwd: join(cluster.lab.directory, 'shared') })
    const { urls } = JSON.parse(
      await succeeds(laptop(`--cluster shop app apply ${path}.tgz -n till --wait --json`)),
    )
    hanging = server(`app apply ${SHARED_PATH}/hung.tgz -n hung`)
    expect(await Promise.all(urls.map(get))).toEqual(['open'])
  })

  it('names the container image in its error if the pod of a Helm hook cannot start', async () => {
    const path = folder('hooked', {
      'Chart.yaml': 'apiVersion: v2\nname: hooked\nversion: 1.0.0\n',
      'templates/hook.yaml': `apiVersion: v1
kind: Pod
metadata: {name: migrate, annotations: {helm.sh/hook: pre-install}}
spec: {restartPolicy: Never, containers: [{name: migrate, image: "localhost:1/migrate:1"}]}`,
    })
    await execa('tar', ['-czf', 'hooked.tgz', 'hooked'], { cwd: join(cluster.lab.directory, 'shared') })
    const { exitCode, stderr } = await server(`app apply ${path}.tgz --wait --timeout 90s`)
    expect([exitCode, stderr]).toEqual([
      1,
      expect.stringContaining('Pod default/migrate: cannot pull the image'),
    ])
  })

  it('fails with a crashing container’s log and the reason why each pending pod, PVC or LoadBalancer Service is not ready', async () => {
    const manifest = [
      deployment('crash', { command: ['busybox', 'sh', '-c', 'echo no database; exit 3'] }),
      deployment('large', { resources: { requests: { memory: '9Ti' } } }),
      deployment('stock', {}, { volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'stock' } }] }),
      claim('stock', 'missing'),
      service('crash', 'LoadBalancer', 80),
    ]
    const path = cluster.lab.share('broken.yaml', manifest.join(''))
    const { exitCode, stderr } = await laptop(`--cluster shop app apply ${path} --wait --timeout 45s`)
    expect(stderr).toMatch(/Deployment default\/crash: .* exited with code 3.*\n {2}\| no database/)
    expect(stderr).toMatch(/Deployment default\/large: .*Insufficient memory/)
    expect(stderr).toMatch(/PersistentVolumeClaim default\/stock: .*"missing" not found/)
    expect(stderr).toMatch(/Service default\/crash-80: .*no address/)
    expect(exitCode).toBe(1)
  })

  it('fails if a kustomization sets an image that cannot be pulled, although the old pod still serves', async () => {
    const images = 'images: [{name: docker.io/library/busybox, newName: "localhost:1/shop"}]'
    const path = folder('shop', { 'kustomization.yaml': `resources: [shop.yaml, more.yaml]\n${images}\n` })
    const { exitCode, stderr } = await server(`app apply ${path} -n store --wait --timeout 45s`)
    expect([exitCode, stderr]).toEqual([
      1,
      expect.stringMatching(/not ready after .*cannot pull the image localhost:1\/shop/),
    ])
    expect(await get(`http://${cluster.host(1).address}/`)).toBe('Welcome to the shop.')
    expect(await succeeds(laptop('--cluster shop app list'))).toMatch(
      /^shop +applied +\w+ +no +http.*cannot pull/m,
    )
  })

  it('succeeds, without repeating the earlier error, if a manifest that failed for a missing namespace is reapplied with --namespace', async () => {
    const text = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: hours, namespace: late}\n'
    const line = `app apply ${cluster.lab.share('hours.yaml', text)}`
    for (let attempt = 0; attempt < 2; attempt++)
      expect((await server(line)).stderr).toContain('namespaces "late" not found')
    await succeeds(server(`${line} --namespace late`))
  })

  it('prints Helm’s own error before the default timeout expires if a pre-install hook hangs', async () => {
    expect((await hanging).stderr).toMatch(/Helm cannot deploy hung: .*pre-install/s)
  })
})
