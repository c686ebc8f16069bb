/** A Helm chart with a volume on three real k3s servers, one of which loses power. */
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { supplyAddOns, WITH_ADD_ONS, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { eventually, outputOf } from '../../lab/recovery/site.ts'
import { LOST_NODE_TAINT } from '../../src/core/kubernetes/tolerations.ts'
import type { VolumeListing } from '../../src/features/volumes/core/listing.ts'
import { createCluster, statusOf } from '../e2e/cluster.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { TILL_FILES, writeChart } from '../k3s/till-chart.ts'
import { UpgradeSite } from '../k3s/upgrade-site.ts'

const CLAIM = 'ledger/books'
let site: UpgradeSite
/** The server that runs the app and the test's commands. */
const appServer = (): LabHost => site.cluster.host(1)
const kubectl = (line: string): Promise<string> =>
  outputOf(appServer().exec([testedK3s.binary ?? '', 'kubectl', ...line.split(' ')]))

/** Applies a version of a chart whose hook runs the command `migration`. */
async function applyChart(version: string, migration = 'exit 0'): Promise<void> {
  const shared = join(site.cluster.lab.directory, 'shared')
  const values = TILL_FILES['values.yaml'].replace('exit 0', migration)
  writeChart(join(shared, 'ledger'), 'ledger', version, { ...TILL_FILES, 'values.yaml': values })
  await execa('tar', ['-czf', 'ledger.tgz', 'ledger'], { cwd: shared })
  await site.muster('app', 'apply', `${SHARED_PATH}/ledger.tgz`, '--namespace', 'ledger', '--yes')
}

/** Waits until this version answers, and returns its generated password and the content of its volume. */
const dataOf = (version: string): Promise<string> =>
  eventually(`version ${version} answers`, async () => {
    const { stdout } = await appServer().exec(['curl', '-sm', '3', `http://${appServer().address}:30080`])
    return stdout.startsWith(version) && stdout.slice(version.length)
  })

async function scheduleOn(only: LabHost): Promise<void> {
  for (const host of site.hosts) await kubectl(`${host === only ? 'uncordon' : 'cordon'} ${host.name}`)
}

async function otherServer(): Promise<string | null | undefined> {
  const { volumes }: VolumeListing = JSON.parse(
    (await appServer().muster(['volume', 'list', '--json'])).stdout,
  )
  return volumes.find(({ claim }) => claim === CLAIM)?.otherServer
}

const hasSameMachineProblem = async (): Promise<boolean> =>
  (await statusOf(appServer())).problems.some(({ code }) => code === `volume.same-machine.${CLAIM}`)

async function expectWithin(limitMs: number, what: string, poll: () => Promise<boolean>): Promise<void> {
  const began = performance.now()
  await eventually(what, poll)
  const tookMs = Math.round(performance.now() - began)
  console.log(`${what} after ${tookMs} ms`)
  expect.soft(tookMs, what).toBeLessThan(limitMs)
}

/** Upgrades the chart, and cuts the power of the server while Helm and the hook run there. */
async function interruptUpgrade(server: LabHost): Promise<void> {
  const hookUid = () =>
    kubectl('get pods -n ledger -l !app --field-selector status.phase=Running -o jsonpath={..metadata.uid}')
  await scheduleOn(server)
  const upgrading = Promise.allSettled([applyChart('2.0.0', 'busybox sleep 15')])
  const firstHook = await eventually('the hook runs', async () => (await hookUid()) || null)
  await kubectl(`uncordon ${appServer().name}`)
  await site.machines.cutPower(server)
  await Promise.all([
    expectWithin(120_000, 'the hook runs again', async () => !['', firstHook].includes(await hookUid())),
    returnWithoutK3s(server),
  ])
  expect.soft(await upgrading).toEqual([{ status: 'fulfilled' }])
}

/**
 * Powers the server on after its failover, and occupies k3s' port, so that muster responds but the kubelet does not.
 */
async function returnWithoutK3s(server: LabHost): Promise<void> {
  await eventually('the server is failed over', async () =>
    (await kubectl(`get nodes -l ${LOST_NODE_TAINT} -o name`)).includes(server.name),
  )
  await site.machines.restorePower(server)
  server.spawn([process.execPath, '-e', 'net.createServer().listen(6443)'])
}

/** Backs up the volume while the other servers' daemons hang. Their k3s keeps etcd's quorum. */
async function saveOnOwnMachine(): Promise<void> {
  const others = site.hosts.filter((host) => host !== appServer())
  for (const host of others) host.pause()
  await appServer().untilStatus('it is alone', ({ nodes }) => nodes.filter(({ alive }) => alive).length === 1)
  expect.soft(await otherServer()).toBeNull()
  const { stderr } = await appServer().muster(['volume', 'save', CLAIM])
  for (const host of others) host.resume()
  expect.soft(stderr).toContain('no other server has the newest backup')
  expect.soft(await hasSameMachineProblem()).toBe(true)
}

describeNeeds(['containerd', 'images'], 'on three servers,', () => {
  beforeAll(async () => {
    const cluster = await createCluster({
      name: 'interrupted-chart',
      hosts: 3,
      expect: 3,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      settings: {
        bin: testedK3s.binary,
        args: [...WITH_ADD_ONS, '--disable=traefik'],
        agent: { args: WITH_ADD_ONS.filter((arg) => arg !== WITHOUT_METRICS) },
      },
    })
    site = new UpgradeSite(cluster)
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await site.start(cluster.lab.hosts)
    await site.useRouter(await cluster.lab.addHost())
  })
  afterAll(() => site?.stop())

  // This test also checks that muster copies a backup that is stored only on the volume's own machine. The two checks
  // run concurrently, because both spend most of their time waiting.
  it('a Helm release keeps its data if a server loses power during a chart upgrade', async () => {
    await scheduleOn(appServer())
    await applyChart('1.0.0')
    const data = await dataOf('1.0.0')
    await eventually('another server has a backup', otherServer)
    await saveOnOwnMachine()
    const copying = expectWithin(
      300_000,
      'another server has the backup',
      async () => !(await hasSameMachineProblem()),
    )
    await site.until(
      'all servers are back',
      ({ cluster, nodes }) => cluster.leader !== null && nodes.every(({ alive }) => alive),
    )

    await interruptUpgrade(site.cluster.host(2))
    expect(await dataOf('2.0.0')).toBe(data)
    await applyChart('3.0.0')
    expect(await dataOf('3.0.0')).toBe(data)
    expect(await kubectl(`get node ${site.cluster.host(2).name}`)).toContain('NotReady')

    await copying
    // The copy may have reached the second server before that server lost power.
    expect([2, 3].map((index) => site.cluster.host(index).name)).toContain(await otherServer())
  })
})
