/**
 * Restores the datastore of the real k3s while a ledger app writes to a local-path volume. The app acknowledges each row
 * after syncing it, and no acknowledged row may be lost. The tests build on each other.
 */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, createCluster, logged, startAll, statusOf } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi, K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { listedOn, succeeds } from '../k3s/volume-checks.ts'

const SOON = { timeout: TIMEOUT_MS, interval: 1_000 }
const VOLUMES = '/api/v1/persistentvolumes'
const ACKNOWLEDGED = '/var/lib/acknowledged'

/** Each row is unique. Once it is on the volume, the app also writes it to a file of its machine. */
const ledgerApp = (name: string, claimFields = ''): string => `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ${name}, namespace: default}
spec: {${claimFields}accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ${name}, namespace: default}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: ${name}}}
  template:
    metadata: {labels: {app: ${name}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: ledger
          image: ${/image: (\S+)/.exec(EXAMPLE_APP)?.[1]}
          command: [busybox, sh, -ec]
          args:
            - |
              while read row </proc/sys/kernel/random/uuid; do
                echo $row >>/data/rows; busybox sync /data/rows; echo $row >>/acknowledged/${name}; busybox sleep 0.5
              done
          volumeMounts: [{name: data, mountPath: /data}, {name: acknowledged, mountPath: /acknowledged}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: ${name}}}
        - {name: acknowledged, hostPath: {path: ${ACKNOWLEDGED}, type: DirectoryOrCreate}}
`

describeNeeds(['containerd', 'images'], 'after a datastore restore,', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost

  const muster = (line: string) => succeeds(server.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
  const linesOf = async (host: LabHost, file: string) =>
    (await host.exec(['cat', file])).stdout.split('\n').filter((line) => line !== '')
  const acknowledgedOn = (host: LabHost, app: string) => linesOf(host, `${ACKNOWLEDGED}/${app}`)
  const apply = (app: string, claimFields?: string) =>
    muster(`app apply ${cluster.lab.share(`${app}.yaml`, ledgerApp(app, claimFields))} --yes --wait`)
  const otherThan = (host: LabHost) => (host === server ? agent : server)

  async function machineOf(app: string): Promise<LabHost> {
    return (await listedOn(server, `default/${app}`)).machine === server.name ? server : agent
  }

  async function writesOn(host: LabHost, app: string): Promise<void> {
    const before = (await acknowledgedOn(host, app)).length
    await expect.poll(async () => (await acknowledgedOn(host, app)).length, SOON).toBeGreaterThan(before + 4)
  }

  async function restore(snapshot: string): Promise<void> {
    await muster(`snapshot restore ${snapshot} --yes`)
    await expect.poll(async () => (await statusOf(server)).restore, SOON).toBeUndefined()
    await serversOf(cluster, [server, agent])
    expect(logged(server, 'datastore.not-corrected')).toEqual([])
  }

  /** Waits until the app writes on `host`, and checks that its volume has every row that was ever acknowledged. */
  async function hasEveryRow(host: LabHost, app: string): Promise<void> {
    await writesOn(host, app)
    const acknowledged = [...(await acknowledgedOn(server, app)), ...(await acknowledgedOn(agent, app))]
    const { machine, path } = await listedOn(server, `default/${app}`)
    const rows = await linesOf(host, `${path}/rows`)
    expect({ machine, lost: acknowledged.filter((row) => !rows.includes(row)) }).toEqual({
      machine: host.name,
      lost: [],
    })
  }

  beforeAll(async () => {
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'restore-keeps-volumes',
      hosts: 2,
      distribution: 'k3s',
      settings: { bin: testedK3s.binary, args: [...WITH_ADD_ONS, '--disable=traefik,servicelb,coredns'] },
    })
    const { hosts } = cluster.lab
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await startAll(hosts)
    server = (await serversOf(cluster, hosts))[0]?.host ?? expect.fail('one is a server')
    agent = hosts.find((host) => host !== server) ?? expect.fail('one is an agent')
    await apply('ledger')
  })
  afterAll(() => cluster?.lab.destroy())

  it('an app keeps every row if the restore directly follows a move that cannot set the old directory aside', async () => {
    const source = await machineOf('ledger')
    const target = otherThan(source)
    const { path } = await listedOn(server, 'default/ledger')
    await succeeds(source.exec(['mount', '--bind', path, path]))
    await muster('snapshot save first')
    await muster(`volume move ledger --to ${target.name} --yes`)
    await writesOn(target, 'ledger')
    await restore('first')
    await hasEveryRow(target, 'ledger')
    await succeeds(source.exec(['umount', path]))

    const events = server.log().match(/volume\.rebound|its isolated start has ended/g)
    expect(events).toEqual(['volume.rebound', 'its isolated start has ended'])
  })

  it('an app keeps every row if its old directory was set aside and cleaned up before the restore', async () => {
    const source = await machineOf('ledger')
    const target = otherThan(source)
    const { path } = await listedOn(server, 'default/ledger')
    await muster('snapshot save second')
    await muster(`volume move ledger --to ${target.name} --yes`)
    await expect
      .poll(async () => (await source.exec(['ls', '-A', path.replace(/[^/]+$/, '.muster')])).stdout, SOON)
      .toBe('')
    await apply('newer')
    await writesOn(await machineOf('newer'), 'newer')
    await restore('second')
    await hasEveryRow(target, 'ledger')
  })

  it('a volume that is newer than the snapshot is listed, can be read, and returns to its app', async () => {
    const { unclaimed } = JSON.parse(await muster('volume list --json'))
    expect(unclaimed).toMatchObject([{ claim: 'default/newer' }])
    const [{ machine, path }] = unclaimed
    await muster(`volume get newer rows --from ${machine}:${path} --output ${DISK_PATH}/rows`)
    expect((await linesOf(server, `${DISK_PATH}/rows`)).length).toBeGreaterThan(4)

    await apply('newer')
    await hasEveryRow(machine === server.name ? server : agent, 'newer')
    expect(JSON.parse(await muster('volume list --json')).unclaimed).toEqual([])
  })

  it('apps that were installed again since the snapshot keep the rows of their new volumes, hand-written ones included', async () => {
    async function installOn(app: string, volume: string, directory: string): Promise<void> {
      const path = `${DISK_PATH}/${app}-${directory}`
      const { spec } = localVolume(app, server.name, 'default')
      const body = { metadata: { name: volume }, spec: { ...spec, local: { path } } }
      await succeeds(server.exec(['mkdir', path]))
      await succeeds(server.exec(['rm', '-f', `${ACKNOWLEDGED}/${app}`]))
      await expect.poll(() => callApi(server, 'POST', VOLUMES, { body }), SOON).toMatchObject({ status: 201 })
      await apply(app, "storageClassName: '', ")
    }

    await apply('newer')
    await installOn('repathed', 'same-name', 'old')
    await installOn('replaced', 'old-name', 'old')
    await muster('snapshot save third')
    for (const app of ['newer', 'repathed', 'replaced']) await muster(`app remove ${app} --yes`)
    for (const name of ['same-name', 'old-name']) await callApi(server, 'DELETE', `${VOLUMES}/${name}`)
    await installOn('repathed', 'same-name', 'new')
    await installOn('replaced', 'new-name', 'new')
    for (const host of [server, agent]) await succeeds(host.exec(['rm', '-f', `${ACKNOWLEDGED}/newer`]))
    await apply('newer')
    const host = await machineOf('newer')
    await writesOn(host, 'newer')
    await restore('third')
    await hasEveryRow(host, 'newer')
    for (const app of ['repathed', 'replaced']) await hasEveryRow(server, app)
  })
})
