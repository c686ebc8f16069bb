/** Checks a fence against the real kubelet, containerd and runc. No daemon looks after this fence. */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { type LabHost, succeeded } from '../../lab/machines/host.ts'
import { type Cluster, createCluster, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi, K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const SOON = { timeout: TIMEOUT_MS, interval: 2_000 }
const NAMESPACE = '/api/v1/namespaces/default'
const DATA = '/var/lib/fence-test'
const SOURCE = join(import.meta.dirname, '../../src')
const FENCE = `
  const { Fence } = await import('${SOURCE}/features/volumes/standby/fence.ts')
  const { renameVolume } = await import('${SOURCE}/features/volumes/machine/fenced-path.ts')
  const { cgroupRoot } = await import('${SOURCE}/host/base/cgroups.ts')
  const { SYSTEM_CLOCK } = await import('${SOURCE}/host/base/clock.ts')
  const fence = new Fence('${DATA}/fences', cgroupRoot('freezer'), SYSTEM_CLOCK)
  const paths = ['${DATA}/local', '${DATA}/host']
  const permit = (ms) => fence.permit('till', paths, performance.now() + ms)`
const WRITER = 'trap "echo bye >>/data/$0; exit" TERM; while echo sold >>/data/$0; do busybox sleep 1; done'

describeNeeds(['containerd', 'images'], 'a fence', () => {
  let cluster: Cluster
  let host: LabHost

  const runFence = (script: string) =>
    succeeded(
      host.exec([process.execPath, '--input-type=module', '--eval', `${FENCE}\n${script}\nprocess.exit()`]),
    )
  const sh = async (script: string): Promise<string> => (await host.exec(['sh', '-c', script])).stdout
  const get = async (path: string) => JSON.parse((await callApi(host, 'GET', `${NAMESPACE}/${path}`)).text)
  const create = (path: string, body: object) =>
    expect.poll(async () => (await callApi(host, 'POST', path, { body })).status, SOON).toBe(201)

  /** Lists the sizes of all files in the fenced volumes, wherever these are. */
  const contents = () => sh(`cd ${DATA}; find local* host* -type f -printf '%f %s\n' | sort`)
  async function untilWrites(...pods: string[]): Promise<void> {
    const sizeOf = async (pod: string) => Number(await sh(`find ${DATA} -type f -name ${pod} -printf %s`))
    const sizes = await Promise.all(pods.map(sizeOf))
    for (const [index, pod] of pods.entries())
      await expect.poll(() => sizeOf(pod), SOON).toBeGreaterThan(sizes[index] ?? 0)
  }
  const untilRefused = (pod: string, warning: RegExp) =>
    expect
      .poll(
        async () => JSON.stringify(await get(`events?fieldSelector=involvedObject.name=${pod},type=Warning`)),
        SOON,
      )
      .toMatch(warning)
  async function deletePods(...pods: string[]): Promise<void> {
    for (const pod of pods) await callApi(host, 'DELETE', `${NAMESPACE}/pods/${pod}`)
    for (const pod of pods) await expect.poll(async () => (await get(`pods/${pod}`)).code, SOON).toBe(404)
  }

  async function createClaim(name: string, source: object): Promise<void> {
    const common = { accessModes: ['ReadWriteOnce'], storageClassName: '' }
    const term = { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'Exists' }] }
    const nodeAffinity = { required: { nodeSelectorTerms: [term] } }
    await create('/api/v1/persistentvolumes', {
      metadata: { name },
      spec: { ...common, ...source, nodeAffinity, capacity: { storage: '1Mi' } },
    })
    await create(`${NAMESPACE}/persistentvolumeclaims`, {
      metadata: { name },
      spec: { ...common, volumeName: name, resources: { requests: { storage: '1Mi' } } },
    })
  }

  function createPod(name: string, claimName: string, { subPath = '' } = {}): Promise<void> {
    const container = {
      name: 'till',
      image: 'docker.io/library/busybox:1.37.0',
      command: ['busybox', 'sh', '-c', WRITER, name],
      volumeMounts: [{ name: 'data', mountPath: '/data', subPath }],
    }
    const volumes = [{ name: 'data', persistentVolumeClaim: { claimName } }]
    return create(`${NAMESPACE}/pods`, {
      metadata: { name },
      spec: { terminationGracePeriodSeconds: 2, containers: [container], volumes },
    })
  }

  beforeAll(async () => {
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'volume-fence',
      hosts: 1,
      expect: 1,
      distribution: 'k3s',
      settings: {
        bin: testedK3s.binary,
        args: [...WITH_ADD_ONS, '--disable=traefik,servicelb,coredns,local-storage'],
      },
    })
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    host = cluster.host(1)
    await startAll([host])
    await serversOf(cluster, [host])
  })
  afterAll(() => cluster?.lab.destroy())

  it('lets pods start and write while it is open', async () => {
    await sh(`mkdir -p ${DATA}/local`)
    await runFence('await permit(3_600_000)')
    await createClaim('local', { local: { path: `${DATA}/local` } })
    await createClaim('host', { hostPath: { path: `${DATA}/host`, type: 'DirectoryOrCreate' } })
    await createClaim('other', { hostPath: { path: `${DATA}/other`, type: 'DirectoryOrCreate' } })
    await createPod('plain', 'local')
    await createPod('doomed', 'local', { subPath: 'menu' })
    await createPod('sub-path', 'host', { subPath: 'books' })
    await createPod('local-sub-path', 'local', { subPath: 'books' })
    await createPod('bystander', 'other')
    await untilWrites('plain', 'doomed', 'sub-path', 'local-sub-path', 'bystander')
  })

  it('lets no running, restarted, new or deleted pod write, and lets them all start once it opens', async () => {
    await runFence('await permit(0)')
    const before = await contents()

    await createPod('new-local', 'local')
    await createPod('new-host', 'host')
    for (const pod of ['new-local', 'new-host']) await untilRefused(pod, /too many levels of symbolic links/)
    await untilRefused('plain', /OCI runtime create failed/)
    await untilRefused('local-sub-path', /subPath/)
    await deletePods('doomed')
    await untilWrites('bystander')
    expect(await contents()).toBe(before)

    await runFence('await permit(3_600_000)')
    await untilWrites('plain', 'sub-path', 'local-sub-path', 'new-local', 'new-host')
    expect((await get('pods/bystander')).status.containerStatuses[0].restartCount).toBe(0)
  })

  it('is closed after a power cut', async () => {
    await sh('sync -f /var/lib')
    await cluster.lab.powerOff(host)
    await cluster.lab.powerOn(host)
    const before = await contents()
    await runFence('')
    await startAll([host])

    await untilWrites('bystander')
    await untilRefused('sub-path', /failed to prepare subPath/)
    expect(await contents()).toBe(before)

    await runFence('await permit(3_600_000)')
    await untilWrites('plain', 'sub-path')
  })

  it('keeps evicted pods from writing until Kubernetes has deleted them, and then leaves no process', async () => {
    await runFence(
      `await fence.evict('till', paths, (path, location) => renameVolume(location, path + '.aside'))`,
    )
    const before = await contents()
    await runFence(`await fence.release('till')`)

    await deletePods('plain', 'sub-path', 'local-sub-path', 'new-local', 'new-host')
    await expect.poll(() => sh('pgrep --full "[v]olume-fence$"'), SOON).toBe('')
    expect(await contents()).toBe(before)
  })
})
