/**
 * Fails over a pod with two claims, on three servers with the fake k3s. test/pods/volume-failover.test.ts measures the
 * same with the real k3s. The tests build on each other.
 */
import { readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { SHELL_IMAGE, STORAGE_CLASS } from '../../lab/kubernetes/workloads/schemas.ts'
import { type LabHost, pathOn } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { FENCES_DIRECTORY } from '../../src/features/volumes/standby/fence.ts'
import { readTextOrNull } from '../../src/host/base/files/read.ts'
import { defined } from '../defined.ts'
import { type Cluster, startAll } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { describeNeeds } from './tested-program.ts'
import { listedOn, SOON, succeeds } from './volume-checks.ts'

const MOUNTS = { sales: '/mnt', journal: '/srv' }
const LOG = '/run/till.log'
/** OpenRC creates this file when the system shuts down. The pod then ends, as systemd would make it. */
const STOPPING = '/run/openrc/rc.stopping'

/** Writes the next number to both volumes, and then acknowledges it in the log, after the last numbers that it found. */
const SCRIPT = `[ ! -e ${STOPPING} ] || exit
touch /mnt/rows /srv/rows; sync /mnt /srv
n=$(wc -l </mnt/rows)
echo "found $n $(wc -l </srv/rows)" >>${LOG}
seq $n >/srv/rows
while sleep 0.2 && [ ! -e ${STOPPING} ]; do
  n=$((n + 1))
  for rows in /mnt/rows /srv/rows; do echo $n >>$rows && sync $rows || exit; done
  echo "wrote $n" >>${LOG}
done`

const claim = (name: string) => ({
  apiVersion: 'v1',
  kind: 'PersistentVolumeClaim',
  metadata: { name, annotations: { 'muster.dev/failover': 'true', 'muster.dev/backup-pause': '10s' } },
  spec: {
    accessModes: ['ReadWriteOnce'],
    storageClassName: STORAGE_CLASS,
    resources: { requests: { storage: '1Gi' } },
  },
})

const DEPLOYMENT = {
  apiVersion: 'apps/v1',
  kind: 'Deployment',
  metadata: { name: 'till' },
  spec: {
    selector: { matchLabels: { app: 'till' } },
    template: {
      metadata: { labels: { app: 'till' } },
      spec: {
        containers: [
          {
            name: 'till',
            image: SHELL_IMAGE,
            command: ['bash', '-c', SCRIPT],
            volumeMounts: Object.entries(MOUNTS).map(([name, mountPath]) => ({ name, mountPath })),
          },
        ],
        volumes: Object.keys(MOUNTS).map((name) => ({ name, persistentVolumeClaim: { claimName: name } })),
      },
    },
  },
}

const RECEIVER = `require('node:http').createServer(async (request, response) => {
  for await (const piece of request) require('node:fs').appendFileSync('/run/alerts', piece)
  response.end()
}).listen(8080)`

const logOf = (host: LabHost): string => readTextOrNull(pathOn(host, LOG)) ?? ''
const lastWritten = (host: LabHost): number =>
  Number([...logOf(host).matchAll(/^wrote (\d+)\n/gm)].at(-1)?.[1] ?? 0)
const fencesOn = (host: LabHost): string[] => readdirSync(join(host.access.stateDirectory, FENCES_DIRECTORY))
/** Lists the rows that each start of the pod on this machine has found, since the machine's boot. */
const startsOn = (host: LabHost) =>
  [...logOf(host).matchAll(/^found (\d+) (\d+)\n/gm)].map(([, sales, journal]) => ({
    sales: Number(sales),
    journal: Number(journal),
  }))

describeNeeds(['fake', 'node'], 'a pod with two annotated claims', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]

  const hostNamed = (name?: string | null): LabHost => defined(hosts.find((host) => host.name === name))
  const muster = (host: LabHost, line: string) =>
    succeeds(host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
  const statusText = async (host: LabHost) => (await muster(host, 'status')).replaceAll(/\s+/g, ' ')
  const eventually = <T>(what: string, look: () => T | Promise<T>) =>
    until(what, look, {
      timeoutMs: TIMEOUT_MS,
      everyMs: 2_000,
      describe: () => statusText(defined(hosts.find(({ running }) => running))),
    })

  async function untilProtected() {
    const server = cluster.host(1)
    return await eventually('both claims are protected', async () => {
      const [sales, journal] = [
        await listedOn(server, 'default/sales'),
        await listedOn(server, 'default/journal'),
      ]
      if (sales.failover?.risk !== null || journal.failover?.risk !== null) return null

      expect([journal.machine, journal.failover.standby]).toEqual([sales.machine, sales.failover.standby])
      const [machine, standby] = [hostNamed(sales.machine), hostNamed(sales.failover.standby)]
      return lastWritten(machine) > 0 && { machine, standby, path: sales.path }
    })
  }

  async function untilWrites(host: LabHost): Promise<void> {
    const before = lastWritten(host)
    await eventually(`the pod writes on ${host.name}`, () => lastWritten(host) > before)
  }

  async function powerOn(...machines: LabHost[]): Promise<void> {
    for (const host of machines) {
      await cluster.lab.powerOn(host)
      await host.startDaemon()
    }
    await expectOneCluster(cluster, hosts, 3)
  }

  /** The fake k3s on the etcd leader holds the controllers' lease, and so exits with its kubelet when the quorum is lost. */
  async function moveEtcdLeader(from: LabHost, to: LabHost): Promise<void> {
    const keys = '/var/lib/rancher/k3s/server/tls/etcd'
    const etcdctl = (host: LabHost, ...args: string[]) =>
      host.exec([
        ...['etcdctl', '--endpoints=https://127.0.0.1:2379', `--cacert=${keys}/server-ca.crt`],
        ...[`--cert=${keys}/client.crt`, `--key=${keys}/client.key`, ...args],
      ])
    const status = async (host: LabHost) => (await succeeds(etcdctl(host, 'endpoint', 'status'))).split(', ')

    const [, , , , isLeader] = await status(from)
    if (isLeader !== 'true') return
    const [, id] = await status(to)
    await succeeds(etcdctl(from, 'move-leader', defined(id)))

    // The fake checks every two seconds whether it leads.
    const movedAt = performance.now()
    await eventually('a copy is made after that check', async () => {
      const { failover } = await listedOn(from, 'default/sales')
      return (failover?.copyAgeMs ?? Number.POSITIVE_INFINITY) < performance.now() - movedAt - 2_000
    })
  }

  beforeAll(async () => {
    const more = { events: { webhook: 'http://10.77.0.4:8080/', key_file: 'webhook-key' } }
    cluster = await createK3sCluster({ name: 'k3s-volume-failover', hosts: 4, expect: 3, more })
    cluster.lab.share('webhook-key', 'a key of sixteen characters or more')
    cluster.host(4).spawn([process.execPath, '-e', RECEIVER])
    hosts = cluster.lab.hosts.slice(0, 3)
    await startAll(hosts)
    await expectOneCluster(cluster, hosts, 3)

    for (const name of Object.keys(MOUNTS)) {
      await callApi(cluster.host(1), 'POST', '/api/v1/namespaces/default/persistentvolumeclaims', {
        body: claim(name),
      })
    }
    await callApi(cluster.host(1), 'POST', '/apis/apps/v1/namespaces/default/deployments', {
      body: DEPLOYMENT,
    })
  })
  afterAll(() => cluster?.lab.destroy())

  it('gets a standby, which the status and the volume list show', async () => {
    const { standby } = await untilProtected()

    await expect.poll(() => statusText(standby), SOON).toContain(`default/sales: ${standby.name}, copy`)
    expect(await muster(standby, 'volume list')).toContain(`${standby.name}, copy`)
    expect(JSON.parse(await muster(standby, 'volume list --json')).volumes).toMatchObject([
      { claim: 'default/journal', failover: { standby: standby.name } },
      { claim: 'default/sales', failover: { standby: standby.name } },
    ])
  })

  it('starts on the standby after a power cut, with both volumes from the same moment, and the newer rows are kept', async () => {
    const { machine, standby, path } = await untilProtected()
    const acknowledged = lastWritten(machine)

    await cluster.lab.powerOff(machine)
    const { sales, journal } = await eventually('the pod starts on the standby', () => startsOn(standby)[0])
    expect([journal, journal + 1]).toContain(sales)
    expect(sales).toBeGreaterThan(0)

    await powerOn(machine)
    expect((await untilProtected()).machine).toBe(standby)
    await expect.poll(() => statusText(standby), SOON).toContain(`${path}.aside-`)
    const keptRows = await succeeds(machine.exec(['sh', '-c', `cat ${path}.aside-*/rows | wc -l`]))
    expect(Number(keptRows)).toBeGreaterThanOrEqual(acknowledged)
    expect(startsOn(machine)).toEqual([])

    const failover = new RegExp(
      `default/journal, default/sales failed over to ${standby.name}; the writes from .* may be only on ${machine.name}`,
    )
    for (const host of hosts)
      await expect
        .poll(async () => (await muster(host, 'history --json')).match(/"volume-failover"/g), SOON)
        .toHaveLength(1)
    expect(await muster(machine, 'history --json')).toMatch(failover)
    const alerts = () =>
      readTextOrNull(pathOn(cluster.host(4), '/run/alerts'))?.match(/"event":"volume\.failover"/g)
    await expect.poll(alerts, SOON).toHaveLength(1)
    expect(JSON.parse(await muster(standby, 'volume list --set-aside --json')).copies).toMatchObject(
      Array(2).fill({ isHarmless: false, origin: { reason: 'failover', lostWrites: {} } }),
    )
  })

  it('moves with its last row when its machine is drained', async () => {
    const { machine, standby } = await untilProtected()

    await muster(machine, 'run --drain --yes -- true')

    const { sales, journal } = await eventually('the pod starts on the standby', () => startsOn(standby)[0])
    expect(Math.min(sales, journal)).toBeGreaterThanOrEqual(lastWritten(machine))
  })

  it('stays down with an alert if the standby’s copy is outdated, and returns with its machine', async () => {
    const { machine, standby, path } = await untilProtected()
    const earlierStarts = startsOn(standby)
    // This mount exists only on the standby.
    await succeeds(standby.exec(['mount', '--bind', '-o', 'ro', dirname(path), dirname(path)]))
    await expect.poll(() => statusText(standby), SOON).toContain('default/sales would not fail over now')
    await eventually('the standby knows that its copy is outdated', async () => {
      const { failover } = await listedOn(standby, 'default/sales')
      return (failover?.copyAgeMs ?? 0) > 35_000
    })
    const acknowledged = lastWritten(machine)

    await cluster.lab.powerOff(machine)
    await succeeds(standby.exec(['umount', '--lazy', dirname(path)]))
    const alerts = () => readTextOrNull(pathOn(cluster.host(4), '/run/alerts'))
    await expect.poll(alerts, SOON).toMatch(/cannot fail default\/sales over: the copy on \S+ is outdated/)
    expect(startsOn(standby)).toEqual(earlierStarts)

    await powerOn(machine)
    const { sales } = await eventually('the pod starts on its own machine', () => startsOn(machine)[0])
    expect(sales).toBeGreaterThanOrEqual(acknowledged)
  })

  it('stops without a quorum until `muster volume run`, and is protected again afterwards', async () => {
    const { machine } = await untilProtected()
    const others = hosts.filter((host) => host !== machine)
    await moveEtcdLeader(machine, defined(others[0]))

    await Promise.all(others.map((host) => cluster.lab.powerOff(host)))
    await expect.poll(() => statusText(machine), SOON).toContain('muster volume run default/sales')
    const stoppedAt = lastWritten(machine)
    await statusText(machine)
    expect(lastWritten(machine)).toBe(stoppedAt)

    await muster(machine, 'volume run default/sales --yes')
    await untilWrites(machine)

    await powerOn(...others)
    expect((await untilProtected()).machine).toBe(machine)
    await untilWrites(machine)
  })

  it('needs no lease any more when muster stops cleanly', async () => {
    const { machine } = await untilProtected()
    const starts = startsOn(machine)
    expect(fencesOn(machine)).toHaveLength(1)

    await machine.stop()
    expect(fencesOn(machine)).toEqual([])
    await untilWrites(machine)

    await machine.startDaemon()
    await expectOneCluster(cluster, hosts, 3)
    expect([(await untilProtected()).machine, startsOn(machine)]).toEqual([machine, starts])
  })

  it('fails over with its last row after a clean power-off, and leaves nothing to clean up', async () => {
    const { machine, standby, path } = await untilProtected()
    const listSetAside = () => succeeds(machine.exec(['find', dirname(path), '-name', '*.aside-*']))
    const [earlierStarts, setAside] = [startsOn(standby).length, await listSetAside()]

    await succeeds(machine.exec(['install', '-D', '/dev/null', STOPPING]))
    await machine.stop()
    const acknowledged = lastWritten(machine)
    await cluster.lab.powerOff(machine)
    const found = await eventually('the pod starts on the standby', () => startsOn(standby)[earlierStarts])
    expect(found).toEqual({ sales: acknowledged, journal: acknowledged })

    await powerOn(machine)
    await eventually('the former primary has removed its fence', () => fencesOn(machine).length === 0)
    expect(await listSetAside()).toBe(setAside)
  })
})
