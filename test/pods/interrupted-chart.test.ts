/** A Helm chart with a volume on three real k3s servers, one of which loses power and stays off. */
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import type { Listing } from '../../src/features/volumes/core/listing.ts'
import { statusOf } from '../e2e/cluster.ts'
import { eventually, kubectl, site, useSite } from '../k3s/serving-site.ts'
import { describeNeeds } from '../k3s/tested-program.ts'
import { TILL_FILES, writeChart } from '../k3s/till-chart.ts'

const CLAIM = 'ledger/books'
/** The server that runs the app and the test's commands. */
const home = (): LabHost => site.cluster.host(1)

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
    const { stdout } = await home().exec(['curl', '-sm', '3', `http://${home().address}:30080`])
    return stdout.startsWith(version) && stdout.slice(version.length)
  })

async function scheduleOn(...hosts: LabHost[]): Promise<void> {
  for (const host of site.hosts) await kubectl(`${hosts.includes(host) ? 'uncordon' : 'cordon'} ${host.name}`)
}

async function otherServer(): Promise<string | null | undefined> {
  const { volumes }: Listing = JSON.parse((await home().muster(['volume', 'list', '--json'])).stdout)
  return volumes.find(({ claim }) => claim === CLAIM)?.otherServer
}

const hasSameMachineProblem = async (): Promise<boolean> =>
  (await statusOf(home())).problems.some(({ code }) => code === `volume.same-machine.${CLAIM}`)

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
  await scheduleOn(...site.hosts)
  await site.machines.cutPower(server)
  await expectWithin(120_000, 'the hook runs again', async () => !['', firstHook].includes(await hookUid()))
  expect.soft(await upgrading).toEqual([{ status: 'fulfilled' }])
}

/** Backs up the volume while the daemon of the only other server hangs. Its k3s keeps etcd's quorum. */
async function saveWithout(server: LabHost): Promise<void> {
  server.pause()
  await home().untilStatus('it is alone', ({ nodes }) => nodes.filter(({ alive }) => alive).length === 1)
  const { stderr } = await home().muster(['volume', 'save', CLAIM])
  server.resume()
  expect.soft(stderr).toContain('no other server has the newest backup')
}

describeNeeds(['containerd', 'images'], 'after the power cut of one of three servers,', () => {
  useSite(3, 0)

  it('a chart upgrade continues with its data, and a backup leaves the volume’s own machine', async () => {
    await scheduleOn(home())
    await applyChart('1.0.0')
    const data = await dataOf('1.0.0')
    const backupServer = await eventually('another server has a backup', otherServer)
    const lost = site.hosts.find(({ name }) => name === backupServer) ?? expect.unreachable()
    const third = site.hosts.find((host) => host !== home() && host !== lost) ?? expect.unreachable()

    await interruptUpgrade(lost)
    expect(await dataOf('2.0.0')).toBe(data)
    expect.soft(await otherServer()).toBeNull()

    await saveWithout(third)
    expect.soft(await hasSameMachineProblem()).toBe(true)
    await Promise.all([
      expectWithin(300_000, 'the backup is repeated', async () => !(await hasSameMachineProblem())),
      home()
        .untilStatus('there is a leader', ({ cluster }) => cluster.leader !== null)
        .then(() => applyChart('3.0.0')),
    ])
    expect(await otherServer()).toBe(third.name)
    expect(await dataOf('3.0.0')).toBe(data)
  })
})
