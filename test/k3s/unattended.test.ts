/** Failures that an unattended cluster must survive: expired certificates, a hung API server and a stalled disk. */
import { globSync, readFileSync } from 'node:fs'
import { afterAll, beforeAll, expect } from 'vitest'
import { redateAll, redatedBase64 } from '../../lab/kubernetes/redate.ts'
import { type LabHost, pathOn } from '../../lab/machines/host.ts'
import { signal } from '../../lab/machines/lab-machine.ts'
import { type PowerButtons, powerButtons } from '../../lab/machines/power-button.ts'
import { isOutsideValidity } from '../../src/host/distribution/kubernetes/certificates/expiry.ts'
import { HUNG_AFTER_MS } from '../../src/host/distribution/kubernetes/hang-watch.ts'
import { type Cluster, historyOf, logged, statusOf, untilAddressHolder, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const ADDRESS = '10.77.9.9'
const DATA = '/var/lib/rancher/k3s'
const MAPS = '/api/v1/namespaces/default/configmaps'
/** The disk stall lasts longer than the shared address's lease and the election timeouts of muster and etcd. */
const STALL_S = 15
const HOUR_MS = 3_600_000
const LONG_AGO_MS = -400 * 24 * HOUR_MS
const SWITCHES_SERVER = 'it connects through another server now'
const KEEPS_EXPIRED = 'it has renewed its certificate, but still serves the expired certificate'

let cluster: Cluster
let buttons: PowerButtons
let hosts: readonly LabHost[]
let servers: readonly LabHost[]
let first: LabHost

const start = () => Promise.all(hosts.map((host) => host.startDaemon({ env: buttons.env })))

beforeAll(async () => {
  // An agent needs a kubelet.
  const count = testedK3s.has.includes('node') ? 4 : 3
  cluster = await createK3sCluster({ name: 'k3s-unattended', hosts: count, more: { address: ADDRESS } })
  hosts = cluster.lab.hosts
  buttons = powerButtons(cluster.lab)
  await start()
  servers = (await expectOneCluster(cluster, hosts, 3)).map(({ host }) => host)
  first = servers[0] ?? expect.fail('there are three')
})
afterAll(async () => {
  await buttons?.stop()
  await cluster?.lab.destroy()
})

const caDirectory = (): string => pathOn(first, `${DATA}/server/tls`)

/** Redates the copy of the serving certificate that the real k3s keeps in the datastore. */
async function redateInDatastore(offsetMs: number): Promise<void> {
  if (!testedK3s.has.includes('real')) return
  const path = '/api/v1/namespaces/kube-system/secrets/k3s-serving'
  const server = machineOf(cluster, first)
  const { data } = JSON.parse((await server.call('GET', path)).text)
  const crt = await redatedBase64(data['tls.crt'], caDirectory(), offsetMs)
  expect((await server.call('PATCH', path, { data: { 'tls.crt': crt } })).status).toBe(200)
}

async function redateOnDisks(offsetMs: number): Promise<string[]> {
  const all = await Promise.all(hosts.map((host) => redateAll(pathOn(host, DATA), caDirectory(), offsetMs)))
  for (const paths of all) expect(paths.length).toBeGreaterThan(0)
  return all.flat()
}

/** Returns a function that creates a ConfigMap through the shared address, using a fresh kubeconfig. */
async function clientOn(host: LabHost): Promise<(name: string) => Promise<unknown>> {
  const { stdout, stderr } = await host.muster(['kubeconfig'])
  expect(stdout, stderr).toContain(`https://${ADDRESS}:6443`)
  const kubeconfig = cluster.lab.share('kubeconfig', stdout)
  return (name) =>
    untilSeen(hosts, `the shared address accepts ${name}`, async () => {
      const { status } = await callApi(host, 'POST', MAPS, { kubeconfig, body: { metadata: { name } } })
      return status === 201 || status === 409
    })
}

async function expectRenewed(paths: readonly string[]): Promise<void> {
  const isInvalid = (path: string) => isOutsideValidity(readFileSync(path, 'utf8'), Date.now())
  await expect.poll(() => paths.filter(isInvalid), { timeout: TIMEOUT_MS, interval: 1_000 }).toEqual([])
  await expectOneCluster(cluster, hosts, 3)
}

const k3sStopsSince = (since: string, machines = hosts) =>
  machines.flatMap((host) => logged(host, 'datastore.ending').filter(({ at }) => at > since))

itNeeds(
  [],
  'a k3s cluster whose certificates all expired while it was off comes back with its data',
  async () => {
    await (await clientOn(first))('before')
    await redateInDatastore(LONG_AGO_MS)
    const { exitCode, stdout } = await first.muster(['shutdown', '--yes'], { timeoutMs: TIMEOUT_MS })
    expect(exitCode, stdout).toBe(0)
    console.log(stdout)
    await untilSeen(hosts, 'all are off', () => buttons.off.length === hosts.length)
    for (const host of hosts) await cluster.lab.powerOn(host)
    const paths = await redateOnDisks(LONG_AGO_MS)
    const since = new Date().toISOString()
    await start()
    await expectRenewed(paths)
    console.log(`${paths.length} certificates renewed, all ready after ${Date.now() - Date.parse(since)} ms`)
    await (await clientOn(first))('after')
    expect((await machineOf(cluster, first).call('GET', `${MAPS}/before`)).status).toBe(200)
    expect(k3sStopsSince(since, servers).filter(({ why }) => why !== KEEPS_EXPIRED)).toEqual([])
    // If an agent starts before its server, muster may restart the agent's k3s to switch to another server.
    expect(
      k3sStopsSince(since).filter(({ why }) => why !== KEEPS_EXPIRED && why !== SWITCHES_SERVER),
    ).toEqual([])
  },
)

// The real k3s 1.36.3 fails in this way in about one of six starts with expired certificates.
itNeeds(
  ['fake'],
  'muster restarts k3s if k3s cannot connect to its own API because of an expired certificate',
  async () => {
    const since = new Date().toISOString()
    const words =
      'Failed to validate connection to cluster at https://127.0.0.1:6443: CA cert validation failed: x509: certificate has expired or is not yet valid: current time 2026-12-26T11:38:40Z is after 2026-11-21T11:38:14Z'
    await machineOf(cluster, first).injectFailures({
      stages: { listening: { do: 'retry', words, times: 1 } },
    })
    await cluster.lab.powerOff(first)
    await cluster.lab.powerOn(first)
    await first.startDaemon({ env: buttons.env })
    await expectOneCluster(cluster, hosts, 3)
    expect(k3sStopsSince(since).filter(({ why }) => why === KEEPS_EXPIRED)).toHaveLength(1)
  },
)

itNeeds(
  [],
  'the shared address moves away from a server whose Kubernetes API server hangs, and every server’s status says why',
  async () => {
    const holder = await untilAddressHolder(servers)
    const write = await clientOn(servers.find((host) => host !== holder) ?? first)
    const pids = await machineOf(cluster, holder).pids()
    expect(pids).not.toEqual([])
    const began = Date.now()
    for (const pid of pids) signal(pid, 'SIGSTOP')
    try {
      await untilAddressHolder(
        servers,
        servers.filter((host) => host !== holder),
      )
      console.log(`hung API: the address moved after ${Date.now() - began} ms`)
      await write('beside-a-hung-api')
      for (const host of servers)
        await expect
          .poll(async () => (await statusOf(host)).nodes, { timeout: TIMEOUT_MS })
          .toContainEqual(
            expect.objectContaining({ name: holder.name, stage: 'distributing', unready: 'api' }),
          )
    } finally {
      for (const pid of pids) signal(pid, 'SIGCONT')
    }
    await expectOneCluster(cluster, hosts, 3)
  },
)

itNeeds([], 'muster restarts k3s if both k3s and etcd are frozen with SIGSTOP', async () => {
  const since = new Date().toISOString()
  // The fake k3s runs etcd as a separate process.
  const pids = [...(await machineOf(cluster, first).pids()), ...(await first.processes('etcd'))]
  for (const pid of pids) signal(pid, 'SIGSTOP')
  await expect
    .poll(() => k3sStopsSince(since, servers), { timeout: HUNG_AFTER_MS + TIMEOUT_MS, interval: 1_000 })
    .toMatchObject([{ why: expect.stringContaining('it hangs') }])
  await expectOneCluster(cluster, hosts, 3)
  // An agent that connects through the frozen server may switch to another server.
  expect(k3sStopsSince(since).filter(({ why }) => why !== SWITCHES_SERVER)).toHaveLength(1)
})

itNeeds([], 'a temporary disk I/O stall on the leader causes no k3s restart or failover', async () => {
  const { cluster: seen, nodes } = await statusOf(first)
  const name = nodes.find(({ id }) => id === seen.leader)?.name
  const leader = servers.find((host) => host.name === name) ?? expect.fail('a server leads')
  const other = servers.find((host) => host !== leader) ?? first
  const write = await clientOn(other)
  const before = (await historyOf(other)).at(-1)?.index ?? 0
  const since = new Date().toISOString()
  // Change the plan during the stall, so that the leader's consensus loop also blocks on the disk.
  const [, changed] = await Promise.all([
    cluster.lab.stallDisk(leader, STALL_S),
    other.muster(['config', 'set', 'failover_after', '7s', '--yes']),
    write('during-a-stall'),
  ])
  console.log(`stalled disk: ${changed.stdout}${changed.stderr}`)
  await expectOneCluster(cluster, hosts, 3)
  await untilAddressHolder(servers)
  expect((await machineOf(cluster, leader).call('GET', `${MAPS}/during-a-stall`)).status).toBe(200)
  expect(k3sStopsSince(since)).toEqual([])
  const causes = (await historyOf(other)).flatMap(({ index, cause }) => (index > before ? cause : []))
  expect(causes.filter((cause) => cause !== 'lead' && cause !== 'configured')).toEqual([])
  // Without a kubelet, the other machines see only the unreachable daemon, and may start a failover.
  if (testedK3s.has.includes('node'))
    expect(hosts.flatMap((host) => logged(host, 'failover.begun')).filter(({ at }) => at > since)).toEqual([])
})

itNeeds(
  [],
  'muster renews certificates that expire while k3s is running, for example after a clock jump',
  async () => {
    await redateInDatastore(LONG_AGO_MS)
    const since = new Date().toISOString()
    await expectRenewed(await redateOnDisks(LONG_AGO_MS))
    console.log(`all ready after ${Date.now() - Date.parse(since)} ms`)
    expect(k3sStopsSince(since).filter(({ why }) => why !== KEEPS_EXPIRED)).toHaveLength(hosts.length)
    await (await clientOn(first))('after-the-jump')
  },
)

itNeeds(
  [],
  'a cluster that formed with clocks eight hours ahead works after they are corrected',
  async () => {
    // A daemon waits ten minutes between restarts for invalid certificates, and the previous test caused one.
    for (const host of hosts) await host.stop()
    await start()
    await expectOneCluster(cluster, hosts, 3)
    const aheadMs = 8 * HOUR_MS
    const authorities = globSync(`${caDirectory()}/**/*-ca.crt`).map((path) => readFileSync(path, 'utf8'))
    expect(authorities.filter((pem) => !isOutsideValidity(pem, Date.now() - aheadMs))).toHaveLength(5)
    await redateInDatastore(aheadMs)
    const since = Date.now()
    await expectRenewed(await redateOnDisks(aheadMs))
    await (await clientOn(first))('after-the-correction')
    console.log(`all ready after ${Date.now() - since} ms`)
  },
)
