/** Checks on one real k3s server that a rollback returns to something that worked. */
import { join } from 'node:path'
import { afterAll, beforeAll, it } from 'vitest'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, createCluster, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi, K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { SOON, succeeds } from '../k3s/volume-checks.ts'

const configMap = (name: string, price: string): string =>
  `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}}\ndata: {price: "${price}"}\n`
const UNKNOWN_KIND = '---\napiVersion: gates.example/v1\nkind: Gate\nmetadata: {name: door}\n'
const CLAIM = `---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: orders}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`
const NAMESPACE = `---
apiVersion: v1
kind: Namespace
metadata: {name: cafe, labels: {pod-security.kubernetes.io/enforce: baseline}}
`
const deployment = (image: string): string => `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: "${image}", imagePullPolicy: Never}]}
`

describeNeeds(['containerd', 'images'], 'app rollback', () => {
  let cluster: Cluster
  let server: LabHost

  const app = (line: string) => server.muster(['app', ...line.split(' ')], { timeoutMs: TIMEOUT_MS })
  const apply = (name: string, text: string, flags = '--yes') =>
    app(`apply ${cluster.lab.share(`${name}.yaml`, text)} --name ${name} ${flags}`)
  const get = async (path: string) =>
    JSON.parse((await callApi(server, 'GET', `/api/v1/namespaces/${path}`)).text)
  async function outcomes(name: string): Promise<string[]> {
    const versions: { version: number; outcome: string | null }[] = JSON.parse(
      await succeeds(app(`history ${name} --json`)),
    ).versions
    return versions.map(({ version, outcome }) => `${version} ${outcome}`)
  }

  beforeAll(async () => {
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'app-rollback',
      hosts: 1,
      expect: 1,
      distribution: 'k3s',
      settings: { bin: testedK3s.binary, args: [...WITH_ADD_ONS, '--disable=traefik'] },
    })
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    server = cluster.host(1)
    await startAll([server])
    await serversOf(cluster, [server])
  })
  afterAll(() => cluster?.lab.destroy())

  it.concurrent('returns to the only working version after five refused updates', async ({ expect }) => {
    await succeeds(apply('till', configMap('till', 'good')))
    for (const attempt of [1, 2, 3, 4, 5])
      expect((await apply('till', configMap('till', `try ${attempt}`) + UNKNOWN_KIND)).stderr).toContain(
        'Kubernetes refuses till',
      )
    expect(await outcomes('till')).toEqual(['1 ready', '3 refused', '4 refused', '5 refused', '6 refused'])
    await succeeds(app('rollback till --yes'))
    expect((await get('default/configmaps/till')).data.price).toBe('good')
  })

  it.concurrent('keeps the working image through five updates that never become ready, and does not undo itself after an error', async ({
    expect,
  }) => {
    await writeImages(join(cluster.lab.directory, 'shared/web.tar'), [
      { names: ['web:1'], files: ['/usr/bin/busybox'], command: ['busybox', 'sleep', '1d'] },
    ])
    await succeeds(apply('web', deployment('web:1'), `--image ${SHARED_PATH}/web.tar --wait`))
    for (const attempt of [1, 2, 3, 4, 5]) await succeeds(apply('web', deployment(`web:typo${attempt}`)))
    expect(await outcomes('web')).toEqual([
      '1 ready',
      '3 not-ready',
      '4 not-ready',
      '5 not-ready',
      '6 not-ready',
    ])
    expect(await succeeds(app('rollback web --wait'))).toContain('web is ready')

    await succeeds(apply('web', `${deployment('web:1')}# This version works, but is unwanted.\n`))
    // An app must be ready for six seconds, so this rollback takes effect but fails.
    expect((await app('rollback web --wait --timeout 1s')).exitCode).toBe(1)
    await succeeds(app('rollback web'))
    expect(await succeeds(app('show web'))).not.toContain('unwanted')
  })

  it.concurrent('keeps the Namespace that only the newer version defines, with the claim in it', async ({
    expect,
  }) => {
    const first = configMap('menu', '4') + CLAIM
    await succeeds(apply('cafe', first, '--namespace cafe'))
    const { uid } = (await get('cafe/persistentvolumeclaims/orders')).metadata
    await succeeds(apply('cafe', first + NAMESPACE, '--namespace cafe --yes'))
    expect(await succeeds(app('rollback cafe --yes'))).toContain('keeping Namespace cafe')
    const namespace = await get('cafe')
    expect(namespace.status.phase).toBe('Active')
    expect(Object.keys(namespace.metadata.labels)).not.toContain('pod-security.kubernetes.io/enforce')
    expect((await get('cafe/persistentvolumeclaims/orders')).metadata.uid).toBe(uid)

    await succeeds(app('remove cafe --yes'))
    await expect.poll(async () => (await get('cafe')).code, SOON).toBe(404)
    // No pod has used the claim, so it never had a volume to back up.
    expect(await app('rollback cafe --to 1')).toMatchObject({
      exitCode: 1,
      stderr: expect.stringMatching(/cafe\/orders:\s+it\s+has\s+no\s+backup/),
    })
    await succeeds(app('rollback cafe --to 1 --allow-empty-volumes'))
    expect((await get('cafe/configmaps/menu')).data.price).toBe('4')
  })
})
