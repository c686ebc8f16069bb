/** Removes two of three servers while a ledger app writes, on the fake k3s or the real one. The tests build on each other. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { backupsSchema } from '../../src/features/volumes/core/listing.ts'
import { defined } from '../defined.ts'
import { type Cluster, startAll, statusOf } from '../e2e/cluster.ts'
import { serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { listedOn, SOON, succeeds } from './volume-checks.ts'

const CLAIM = 'default/ledger'

export interface LedgerSetUp {
  /** Creates three machines, without starting their daemons. */
  createCluster(): Promise<Cluster>
  /** An app that appends rows to the file `rows` in the volume of default/ledger. */
  readonly manifest: string
  /** Returns the rows that the app has acknowledged on a machine. */
  acknowledgedOn(host: LabHost): Promise<string[]>
}

export function checkDepartingData({ createCluster, manifest, acknowledgedOn }: LedgerSetUp): void {
  let cluster: Cluster
  let machine: LabHost
  let backupServer: LabHost
  /** The server that stays until the end, and runs the commands. */
  let server: LabHost
  let firstBackupAt: number
  let history: number[]

  const tryMuster = (line: string) => server.muster(line.split(' '), { timeoutMs: TIMEOUT_MS })
  const muster = (line: string) => succeeds(tryMuster(line))
  const hostNamed = (name?: string) => defined(cluster.lab.hosts.find((host) => host.name === name))

  async function backupTimesOn({ name }: LabHost): Promise<number[]> {
    const { backups } = backupsSchema.parse(JSON.parse(await muster(`volume list ${CLAIM} --json`)))
    return backups.flatMap(({ place, at }) => (place === name ? at : [])).sort()
  }

  async function writesOn(host: LabHost): Promise<void> {
    const before = (await acknowledgedOn(host)).length
    await expect.poll(async () => (await acknowledgedOn(host)).length, SOON).toBeGreaterThan(before)
  }

  async function hasLeft({ name }: LabHost): Promise<void> {
    const memberNames = async () => (await statusOf(server)).nodes.map((node) => node.name)
    await expect.poll(memberNames, SOON).not.toContain(name)
  }

  beforeAll(async () => {
    cluster = await createCluster()
    await startAll(cluster.lab.hosts)
    await serversOf(cluster, cluster.lab.hosts)
    server = cluster.host(1)
  })
  afterAll(() => cluster?.lab.destroy())

  it('two servers other than the volume’s machine keep every backup', async () => {
    await muster(`app apply ${cluster.lab.share('ledger.yaml', manifest)} --yes`)
    const machineName = () => listedOn(server, CLAIM).then((volume) => volume.machine)
    await expect.poll(machineName, SOON).toBeDefined()
    machine = hostNamed(await machineName())
    await writesOn(machine)

    await muster(`volume save ${CLAIM}`)
    firstBackupAt = defined((await listedOn(server, CLAIM)).backup).at
    await muster(`volume save ${CLAIM}`)

    const { places } = await listedOn(server, CLAIM)
    expect(places).toHaveLength(2)
    expect(places).not.toContain(machine.name)
    backupServer = hostNamed(places[0])
    server = hostNamed(places[1])
    history = await backupTimesOn(backupServer)
    expect(history).toContain(firstBackupAt)
    expect(await backupTimesOn(server)).toEqual(history)
  })

  it('`node remove` of the backup server hands the history over, and the earliest backup can still be read', async () => {
    expect(await muster(`node remove ${backupServer.name} --yes`)).toContain(
      `the backups of ${CLAIM} were handed over`,
    )
    await hasLeft(backupServer)

    expect([await backupTimesOn(server), await backupTimesOn(machine)]).toEqual([history, history])
    expect((await listedOn(server, CLAIM)).places.toSorted()).toEqual([server.name, machine.name].sort())
    await muster(
      `volume get ${CLAIM} rows --at ${new Date(firstBackupAt).toISOString()} --output ${DISK_PATH}/first`,
    )
    expect(await succeeds(server.exec(['cat', `${DISK_PATH}/first`]))).toContain(
      defined((await acknowledgedOn(machine))[0]),
    )
  })

  it('`node remove --skip-drain --yes` of the volume’s machine stops, because the app is still writing', async () => {
    expect(await tryMuster(`node remove ${machine.name} --yes --skip-drain --allow-unchecked`)).toMatchObject(
      {
        exitCode: 1,
        stderr: expect.stringMatching(
          /has the newest data of default\/ledger.*can still write.*--accept-data-loss/s,
        ),
      },
    )
    await writesOn(machine)
  })

  it('`node remove` of the volume’s machine backs up the last rows, so that a restore loses none', async () => {
    expect(await muster(`node remove ${machine.name} --yes`)).toContain(
      `the last backup of ${CLAIM} is on ${server.name}`,
    )
    // The machine is still leaving, and must not be the target.
    await muster(`volume restore ${CLAIM} --yes`)
    await hasLeft(machine)
    await writesOn(server)

    const { path } = await listedOn(server, CLAIM)
    const rows = (await succeeds(server.exec(['cat', `${path}/rows`]))).split('\n')
    expect(rows).toEqual(expect.arrayContaining(await acknowledgedOn(machine)))
  })

  it('`muster reset` of the only machine, which has no off-site backups, needs --accept-data-loss', async () => {
    expect(await tryMuster('reset --yes')).toMatchObject({
      exitCode: 1,
      stderr: expect.stringContaining(`only ${server.name} has the newest data of ${CLAIM}`),
    })
    await muster('reset --yes --accept-data-loss')
  })
}
