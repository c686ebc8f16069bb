/**
 * Backups of a volume between whole daemons, with the real restic. No pod uses it, so the double can play all of it;
 * volumes-with-app.test.ts has the pods and the bucket. Each test builds on those before it.
 */
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { type Cluster, startAll } from '../lab/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { callApi, PATIENCE_MS } from './machines.ts'
import { describeNeeds } from './tested-program.ts'
import { listedOn, SOON, succeeds } from './volume-checks.ts'

const PATH = localVolume('till', '', 'default').spec.local.path
const CLAIMS = '/api/v1/namespaces/default/persistentvolumeclaims'

describeNeeds(['double'], 'a volume on an agent', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost

  async function form(hosts: readonly LabHost[]): Promise<void> {
    await startAll(hosts)
    server = (await serversOf(cluster, hosts))[0]?.host ?? expect.fail('one is a server')
    agent = hosts.find((host) => host !== server) ?? expect.fail('one is an agent')
  }
  const sh = (host: LabHost, script: string) => succeeds(host.exec(['sh', '-ec', script]))
  const tries = (line: string) => server.muster(line.split(' '), { timeoutMs: PATIENCE_MS })
  const muster = (line: string) => succeeds(tries(line))
  const write = (host: LabHost, text: string) =>
    sh(host, `mkdir -p ${PATH}; echo ${text} > ${PATH}/books; sync -f ${PATH}`)
  const books = (host: LabHost) => sh(host, `cat ${PATH}/books || true`)
  const till = () => listedOn(server, 'default/till')
  async function comeBack(host: LabHost): Promise<void> {
    await cluster.lab.powerOn(host)
    await host.startDaemon()
    await serversOf(cluster, [server, agent])
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-volumes',
      hosts: 2,
      more: { backups: { folder: '/var/lib/usb' } },
    })
    for (const host of cluster.lab.hosts) await sh(host, 'mkdir /var/lib/usb; sync -f /var/lib/usb')
    await form(cluster.lab.hosts)
    for (const host of cluster.lab.hosts) await cluster.lab.sync(host)
  })
  afterAll(() => cluster.lab.destroy())

  it('is saved to the server and the folder without any setting, and the status says so', async () => {
    await write(agent, 'monday')
    await callApi(server, 'POST', CLAIMS, { body: { metadata: { name: 'till' } } })
    await callApi(server, 'POST', '/api/v1/persistentvolumes', {
      body: localVolume('till', agent.name, 'default'),
    })
    await expect.poll(till, SOON).toMatchObject({ places: [server.name, '/var/lib/usb'], problems: [] })
    expect(await muster('volume list')).toMatch(new RegExp(`default/till +${agent.name} .* ago +consistent`))
    await expect
      .poll(() => succeeds(agent.muster(['status'])), SOON)
      .toMatch(/volumes saved +default\/till .* ago/)
    expect((await agent.muster(['volume', 'list', 'till'])).stderr).toContain('run the command on a server')
  })

  it('goes back to an earlier time, and what it had is kept', async () => {
    const monday = new Date((await till()).backup?.at ?? 0).toISOString()
    await write(agent, 'tuesday')
    await muster('volume save till')
    expect((await tries('volume restore till --at 2d --yes')).stderr).toContain('is that old')
    expect((await tries('volume restore till --on nowhere --yes')).stderr).toContain('no machine is called')
    await muster(`volume restore default/till --at ${monday} --yes`)
    expect(await sh(agent, `cat ${PATH}/books ${PATH}.aside-*/books`)).toBe('monday\ntuesday')
  })

  it('comes back on another machine if its own is lost, whose old copy is put aside when it returns', async () => {
    await write(agent, 'wednesday')
    await muster('volume save till')
    await write(agent, 'stale')
    await cluster.lab.powerOff(agent)
    await expect.poll(till, SOON).toMatchObject({ isAlive: false })
    expect((await tries('volume move till --yes')).stderr).toContain('which is silent')
    await muster('volume restore till --yes')
    expect([await books(server), (await till()).machine]).toEqual(['wednesday', server.name])
    await comeBack(agent)
    await expect.poll(() => books(agent), SOON).toBe('')
    expect(await sh(agent, `cat ${PATH}.aside-*/books`)).toContain('stale')
  })
})
