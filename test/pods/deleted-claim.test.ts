/** Follows the last backup of a deleted claim through an S3 outage, and through the replacement of a server. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { supplyAddOns, TILL_APP, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { defined } from '../defined.ts'
import { type Cluster, createCluster, historyOf, startAll, statusOf } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { callApi, K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { localClaim } from '../k3s/objects.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { listedOn, SOON, succeeds } from '../k3s/volume-checks.ts'
import { leaveOut } from '../left-out.ts'

const WEED = fileIn(process.env, 'WEED_BIN')
const KEYS = 'export AWS_ACCESS_KEY_ID=shop\nexport AWS_SECRET_ACCESS_KEY=a-secret-of-the-lab\n'
const CLAIM = 'default/till'
const CLAIMS = '/api/v1/namespaces/default/persistentvolumeclaims'
const NOT_COPIED = `volume.last-not-copied.${CLAIM}`

const tryMuster = (host: LabHost, line: string) => host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS })
const sh = (host: LabHost, script: string) =>
  succeeds(host.exec(['sh', '-ec', script], { timeoutMs: TIMEOUT_MS }))
const problemsOn = async (host: LabHost) => (await statusOf(host)).problems.map(({ code }) => code)
const claimStatus = async (host: LabHost) => (await callApi(host, 'GET', `${CLAIMS}/till`)).status

const OUTAGE = 'if an app is removed while the S3 bucket is down,'
if (WEED === null) leaveOut(OUTAGE, 'WEED_BIN')
else describeNeeds(['containerd', 'images'], OUTAGE, bucketOutage)

function bucketOutage(): void {
  let cluster: Cluster
  let server: LabHost
  let s3Host: LabHost

  beforeAll(async () => {
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'deleted-claim-s3',
      hosts: 1,
      distribution: 'k3s',
      settings: { bin: testedK3s.binary, args: [...WITH_ADD_ONS, '--disable=traefik,servicelb,coredns'] },
      more: {
        backups: { s3: 'http://10.77.0.2:8333/backups/shop', s3_credentials_file: `${SHARED_PATH}/keys` },
      },
    })
    cluster.lab.share('keys', KEYS)
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    server = cluster.host(1)
    s3Host = await cluster.lab.addHost()
    const flags = `-dir=${DISK_PATH} -ip=${s3Host.address} -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=64`
    s3Host.spawn(['sh', '-c', `${KEYS}exec ${WEED} server -s3 ${flags} >${DISK_PATH}/weed.log 2>&1`])
    await startAll([server])
    await serversOf(cluster, [server])
    await sh(s3Host, `echo s3.bucket.create -name backups | ${WEED} shell -master=${s3Host.address}:9333`)
    const claimAndDeployment = TILL_APP.split('---\n').slice(0, 2).join('---\n')
    const app = claimAndDeployment.replace('trap exit TERM', "trap 'echo last words >farewell; exit' TERM")
    await succeeds(tryMuster(server, `app apply ${cluster.lab.share('till.yaml', app)} --yes --wait`))
  })
  afterAll(() => cluster?.lab.destroy())

  it('`app remove` deletes the claim, and warns that its last backup is not off site', async () => {
    await sh(
      s3Host,
      `nft 'add table ip cut; add chain ip cut input { type filter hook input priority 0; }; add rule ip cut input tcp dport 8333 reject with tcp reset'`,
    )
    const removed = await tryMuster(server, 'app remove till --yes')
    expect(removed).toMatchObject({
      exitCode: 0,
      stderr: expect.stringContaining(
        `the last backup of the deleted claim ${CLAIM} is missing from s3://backups/shop`,
      ),
    })
    expect(await claimStatus(server)).toBe(404)
    await expect
      .poll(async () => (await callApi(server, 'GET', '/api/v1/persistentvolumes')).text, SOON)
      .not.toContain('pvc-')
  })

  it('the status reports the missing copy, and the server cannot leave, even after a restart of muster', async () => {
    await server.stop()
    await server.startDaemon()
    await expect.poll(() => problemsOn(server), SOON).toContain(NOT_COPIED)
    expect(await tryMuster(server, 'reset --yes --allow-unchecked')).toMatchObject({
      exitCode: 1,
      stderr: expect.stringContaining(`only ${server.name} has the backup of ${CLAIM}`),
    })
  })

  it('muster copies the app’s last write to the bucket when the bucket returns, and then forgets the volume', async () => {
    await sh(s3Host, 'nft delete table ip cut')
    await expect.poll(() => problemsOn(server), SOON).not.toContain(NOT_COPIED)
    const records = '/api/v1/namespaces/kube-system/configmaps?labelSelector=muster.dev/volume'
    await expect
      .poll(async () => JSON.parse((await callApi(server, 'GET', records)).text).items, SOON)
      .toEqual([])
    await sh(server, `rm -r ${STATE_PATH}/volumes/*/${CLAIM}`)
    await succeeds(tryMuster(server, `volume get ${CLAIM} farewell --output ${DISK_PATH}/farewell`))
    expect(await sh(server, `cat ${DISK_PATH}/farewell`)).toBe('last words')
  })
}

describeNeeds([], 'if a claim is deleted after muster has replaced the volume’s server,', () => {
  const FOLDER = '/var/lib/usb'
  let cluster: Cluster
  let server: LabHost
  let replaced: LabHost

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'deleted-claim-replaced',
      hosts: 4,
      more: { promote: 'any', backups: { folder: FOLDER } },
    })
    await startAll(cluster.lab.hosts)
    const servers = await serversOf(cluster, cluster.lab.hosts)
    const statuses = await Promise.all(servers.map(({ host }) => statusOf(host)))
    const leader = statuses.findIndex(({ self, cluster }) => self.id === cluster.leader)
    server = defined(servers[leader]).host
    replaced = defined(servers.find(({ host }) => host !== server)).host
  })
  afterAll(() => cluster?.lab.destroy())

  it('the claim stays, and the status says why', async () => {
    const volume = localVolume('till', replaced.name, 'default')
    const { path } = volume.spec.local
    await sh(replaced, `mkdir -p ${path}; echo first >${path}/books`)
    const metadata = { name: 'till', finalizers: ['muster.dev/final-backup'] }
    await callApi(server, 'POST', CLAIMS, { body: { ...localClaim('till'), metadata } })
    await callApi(server, 'POST', '/api/v1/persistentvolumes', { body: volume })
    // The command exits with 1, because the backup folder does not exist.
    await tryMuster(server, `volume save ${CLAIM}`)
    await expect.poll(async () => (await listedOn(server, CLAIM)).backup, SOON).not.toBeNull()
    await sh(replaced, `echo last >${path}/books; sync -f ${path}`)
    await succeeds(tryMuster(server, 'config set replace_after 5s --yes'))
    await cluster.lab.powerOff(replaced)
    await expect.poll(async () => (await historyOf(server)).map(({ cause }) => cause), SOON).toContain('left')
    await succeeds(tryMuster(server, 'config set replace_after 15m --yes'))
    await callApi(server, 'DELETE', `${CLAIMS}/till`)
    await expect.poll(() => problemsOn(server), SOON).toContain(`volume.not-deleted.${CLAIM}`)
    expect(await claimStatus(server)).toBe(200)
  })

  it('muster backs up the last write and releases the claim when that server returns', async () => {
    await cluster.lab.powerOn(replaced)
    await replaced.startDaemon()
    await expect.poll(() => claimStatus(server), SOON).toBe(404)
    await succeeds(tryMuster(server, `volume get ${CLAIM} books --output ${DISK_PATH}/books`))
    expect(await sh(server, `cat ${DISK_PATH}/books`)).toBe('last')
  })

  it('the last backup still reaches the folder after `node remove` of a server that stores it', async () => {
    const times = async (): Promise<{ at: number; place: string }[]> =>
      JSON.parse(await succeeds(tryMuster(server, `volume list ${CLAIM} --json`))).backups
    await expect.poll(() => problemsOn(server), SOON).toContain(NOT_COPIED)
    const [last, ...others] = (await times()).toSorted((a, b) => b.at - a.at)
    const holders = [last, ...others].flatMap((backup) => (backup?.at === last?.at ? backup?.place : []))
    const leaving = defined(holders.find((name) => name !== server.name))

    expect(await succeeds(tryMuster(server, `node remove ${leaving} --yes`))).toContain('were handed over')
    for (const host of cluster.lab.hosts) await sh(host, `mkdir ${FOLDER}`)
    await expect.poll(() => problemsOn(server), SOON).not.toContain(NOT_COPIED)
    expect(await times()).toContainEqual(expect.objectContaining({ at: last?.at, place: FOLDER }))
  })
})
