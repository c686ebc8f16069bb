/** Tests the status output and the alerts for an app whose only machine loses power. */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { type Cluster, startAll, statusOf } from '../e2e/cluster.ts'
import { localVolume, pod, specWithClaim, workload } from '../host/observe/health/kubernetes.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { localClaim, SLEEPING_POD } from './objects.ts'
import { describeNeeds, testedK3s } from './tested-program.ts'
import { succeeds } from './volume-checks.ts'

const RECEIVER = `require('node:http').createServer(async (request, response) => {
  let body = ''
  for await (const piece of request) body += piece
  require('node:fs').appendFileSync('/run/lab/disk/told', body + '\\n')
  response.end()
}).listen(8080)`

describeNeeds(['node'], 'an app whose volume is on the leader', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]

  beforeAll(async () => {
    const more = { events: { webhook: 'http://10.77.0.4:8080/', key_file: 'webhook-key' } }
    cluster = await createK3sCluster({ name: 'k3s-outage', hosts: 4, expect: 3, more })
    cluster.lab.share('webhook-key', 'a key of sixteen characters or more')
    cluster.host(4).spawn([process.execPath, '-e', RECEIVER])
    hosts = cluster.lab.hosts.slice(0, 3)
    await startAll(hosts)
    await expectOneCluster(cluster, hosts, 3)
  })
  afterAll(() => cluster?.lab.destroy())

  const reported = (): string[] => {
    const path = join(cluster.host(4).access.stateDirectory, '../told')
    const lines = existsSync(path) ? readFileSync(path, 'utf8').trimEnd().split('\n') : []
    return lines
      .map((line) => JSON.parse(line))
      .flatMap(({ event, message }) => (event.startsWith('app.') ? [`${event}: ${message}`] : []))
  }
  const soon = { timeout: TIMEOUT_MS, interval: 2_000 }

  it('causes exactly one app.down alert when the volume’s machine fails, and one app.up alert when the machine returns', async () => {
    const { nodes, cluster: seen } = await statusOf(cluster.host(1))
    const leader = hosts.find(({ name }) => name === nodes.find(({ id }) => id === seen.leader)?.name)
    const other = hosts.find((host) => host !== leader)
    if (leader === undefined || other === undefined) throw new Error('there is no leader')
    const own = { namespace: 'default' }
    const isFake = testedK3s.has.includes('fake')
    const volume = localVolume('data', leader.name, 'default')
    const deployment = workload('till', 1, own)
    Object.assign(deployment.spec.template.spec, SLEEPING_POD, specWithClaim('data'))
    await succeeds(other.muster(['config', 'set', 'volume_backups', 'never', '--yes']))
    await succeeds(leader.exec(['mkdir', '-p', volume.spec.local.path]))
    await cluster.lab.sync(leader)
    // The fake has no controllers, so the test creates the Deployment's pod.
    const pods = isFake ? [pod('till', leader.name, { ...own, spec: specWithClaim('data') })] : []
    for (const [path, body] of [
      ['/api/v1/persistentvolumes', volume],
      ['/api/v1/namespaces/default/persistentvolumeclaims', localClaim('data')],
      ...pods.map((body) => ['/api/v1/namespaces/default/pods', body] as const),
      ['/apis/apps/v1/namespaces/default/deployments', deployment],
    ] as const)
      expect((await callApi(other, 'POST', path, { body })).status).toBe(201)
    const status = async () => (await other.muster(['status'])).stdout.replaceAll(/\s+/g, ' ')
    await expect
      .poll(status, soon)
      .toContain(`at risk ${leader.name} alone runs default/till with its volume`)
    expect(await status()).toContain('not in the backup 1 volume')
    expect((await other.muster(['status', '--wait', 'ready'])).exitCode).toBe(0)

    await cluster.lab.powerOff(leader)
    const why = `its volume is on ${leader.name}, which is unreachable; if it is lost, use \`muster volume restore\``
    await expect.poll(status, soon).toContain(`not up default/till, 0 of 1: ${why}`)
    const down = `app.down: default/till is down: ${why}`
    await expect.poll(reported, soon).toEqual([down])

    await cluster.lab.powerOn(leader)
    await leader.startDaemon()
    await expectOneCluster(cluster, hosts, 3)
    // Mark the pods as ready again, as a real kubelet would.
    for (const { metadata, status: ready } of pods)
      await callApi(other, 'PATCH', `/api/v1/namespaces/default/pods/${metadata.name}/status`, {
        body: { status: ready },
      })
    await expect.poll(reported, soon).toEqual([down, 'app.up: default/till is up again'])
    const recorded = async () => (await leader.muster(['events', '--json'])).stdout
    await expect.poll(recorded, soon).toContain('"app.up"')
    expect(reported()).toHaveLength(2)
  })
})
