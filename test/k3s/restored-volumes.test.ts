/**
 * Restores the datastore while a machine with outdated volume directories is off. No app uses the volumes, so the tests
 * also run on the fake k3s. test/pods/restore-keeps-volumes.test.ts covers pods. The tests build on each other.
 */
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, startAll, statusOf } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { localClaim } from './objects.ts'
import { describeNeeds } from './tested-program.ts'
import { listedOn, SOON, succeeds } from './volume-checks.ts'

const pathOf = (claim: string): string => localVolume(claim, '', 'default').spec.local.path
const CLAIMS = '/api/v1/namespaces/default/persistentvolumeclaims'

describeNeeds(['node'], 'after a datastore restore during which an agent is off,', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost

  const sh = (host: LabHost, script: string) => succeeds(host.exec(['sh', '-ec', script]))
  const muster = (line: string) => succeeds(server.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
  const write = (host: LabHost, claim: string, text: string) =>
    sh(host, `mkdir -p ${pathOf(claim)}; echo ${text} >${pathOf(claim)}/books; sync -f ${pathOf(claim)}`)
  const listed = async () => JSON.parse(await muster('volume list --json'))

  async function createVolume(claim: string, text: string): Promise<void> {
    await write(agent, claim, text)
    await callApi(server, 'POST', CLAIMS, { body: localClaim(claim) })
    await callApi(server, 'POST', '/api/v1/persistentvolumes', {
      body: localVolume(claim, agent.name, 'default'),
    })
    await muster(`volume save ${claim}`)
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-restored-volumes', hosts: 2 })
    const { hosts } = cluster.lab
    await startAll(hosts)
    server = (await serversOf(cluster, hosts))[0]?.host ?? expect.fail('one is a server')
    agent = hosts.find((host) => host !== server) ?? expect.fail('one is an agent')
    for (const host of hosts) await cluster.lab.sync(host)
  })
  afterAll(() => cluster?.lab.destroy())

  it('a volume that was restored elsewhere since the snapshot stays there', async () => {
    await createVolume('till', 'monday')
    await muster('snapshot save before')
    await createVolume('newer', 'news')
    await write(agent, 'till', 'unsaved')
    await cluster.lab.powerOff(agent)
    await expect.poll(() => listedOn(server, 'default/till'), SOON).toMatchObject({ isAlive: false })
    await muster('volume restore till --yes')
    await write(server, 'till', 'tuesday')

    await muster('snapshot restore before --yes')
    await expect.poll(async () => (await statusOf(server)).restore, SOON).toBeUndefined()
    await expect.poll(() => listedOn(server, 'default/till'), SOON).toMatchObject({ machine: server.name })
    expect(await sh(server, `cat ${pathOf('till')}/books`)).toBe('tuesday')
    const events = server.log().match(/volume\.rebound|its isolated start has ended/g)
    expect(events).toEqual(['volume.rebound', 'its isolated start has ended'])
    expect((await listed()).silent).toEqual([{ name: agent.name, why: 'it is unreachable' }])
  })

  it('the agent sets its outdated directory aside, and lists it with the directory of a newer volume', async () => {
    await cluster.lab.powerOn(agent)
    await agent.startDaemon()
    await serversOf(cluster, [server, agent])
    await expect.poll(listed, SOON).toMatchObject({
      copies: [{ machine: agent.name, claim: 'default/till' }],
      unclaimed: [{ machine: agent.name, claim: 'default/newer', path: pathOf('newer') }],
    })
  })

  it('`volume get` and `volume restore` read those directories from the agent', async () => {
    await sh(agent, `head -c 3M /dev/urandom >${pathOf('newer')}/large`)
    await muster(`volume get newer . --from ${agent.name}:${pathOf('newer')} --output ${DISK_PATH}/newer`)
    expect(await sh(server, `cd ${DISK_PATH}/newer; sha256sum *`)).toBe(
      await sh(agent, `cd ${pathOf('newer')}; sha256sum *`),
    )

    await muster(`volume restore till --from ${agent.name}:${(await listed()).copies[0].path} --yes`)
    expect(await sh(server, `cat ${pathOf('till')}/books ${pathOf('till')}.aside-*/books`)).toBe(
      'unsaved\ntuesday',
    )
  })

  it('the newer volume returns to its claim', async () => {
    await callApi(server, 'POST', CLAIMS, { body: localClaim('newer') })
    expect(await listedOn(server, 'default/newer')).toMatchObject({
      machine: agent.name,
      path: pathOf('newer'),
    })
    expect((await listed()).unclaimed).toEqual([])
  })
})
