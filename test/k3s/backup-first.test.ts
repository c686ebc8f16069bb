/** A step that cannot be undone has a backup that opens (rule 35 of docs/protocol.md). */
import { mkdirSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { installK3s } from '../../lab/k3s/install.ts'
import { type LabHost, succeeded } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { SLOTS_SETTINGS, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { parseToken } from '../../src/core/base/token.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { backupListSchema } from '../../src/features/backups/api.ts'
import { checkBackup, isEncryptedWith } from '../../src/features/backups/backup-file.ts'
import { logged, startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { FIRST_VERSION, NEXT_VERSION, TIMEOUT_MS } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const BACKUPS = `${STATE_PATH}/backups`
const FOLDER = `${SHARED_PATH}/off-site`

const run = (host: LabHost, line: string) => host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS })
const outputOf = async (host: LabHost, line: string): Promise<string> =>
  (await succeeded(run(host, line))).stdout

const backupsOf = async (host: LabHost) =>
  backupListSchema.parse(JSON.parse(await outputOf(host, 'snapshot list --json'))).backups

const breakBackups = (host: LabHost) =>
  succeeded(host.exec(['sh', '-c', `mkdir -p ${BACKUPS} && mount -t tmpfs -o ro tmpfs ${BACKUPS}`]))
const repairBackups = (host: LabHost) => succeeded(host.exec(['umount', '--lazy', BACKUPS]))

const untilRollout = (host: LabHost, state: string): Promise<StatusDocument> =>
  host.untilStatus(`the rollout is ${state}`, ({ rollout }) => rollout?.state === state, 3 * TIMEOUT_MS)

itNeeds(
  [],
  'an only server starts no OS upgrade, token rotation or k3s upgrade while its backups fail',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({
      name: 'k3s-first',
      hosts: 1,
      expect: 1,
      more: { os: SLOTS_SETTINGS },
    })
    const { lab } = cluster
    const host = cluster.host(1)
    onTestFinished(() => lab.destroy())
    const make = (version: string) =>
      makeSystem(join(lab.directory, `shared/${version}.img`), { version, diesOn: [] })
    const machines = slotMachines({ lab, system: make('v1') })
    onTestFinished(() => machines.stop())
    await machines.start(host)
    await serversOf(cluster, [host])
    await breakBackups(host)

    const rotation = await run(host, 'token rotate --accept-downtime --yes')
    expect(rotation.stderr).toMatch(/not rotated.*cannot back up/s)
    expect((await statusOf(host))?.rollout).toBeNull()

    make('v2')
    await outputOf(host, `upgrade ${SHARED_PATH}/v2.img --named v2 --accept-downtime --yes`)
    const halted = await untilRollout(host, 'halted')
    expect(halted.rollout?.reason).toMatch(
      /did not reboot: the datastore could not be backed up first: .*read-only/,
    )
    expect(logged(host, 'slots.emptied')).toEqual([])

    // The image is not to blame, so the command needs no --retry.
    await repairBackups(host)
    await outputOf(host, `upgrade ${SHARED_PATH}/v2.img --named v2 --accept-downtime --yes`)
    await untilRollout(host, 'done')
    expect((await backupsOf(host)).filter(({ name }) => name.startsWith('before-change-'))).toHaveLength(1)
    await outputOf(host, 'rollout rollback --restore-snapshot --accept-downtime')
    await host.untilStatus(
      'the rollback is done',
      ({ rollout }) => rollout?.isBack === true && rollout.state === 'done',
      3 * TIMEOUT_MS,
    )
    if (testedK3s.binary !== null) return

    await serversOf(cluster, [host])
    await breakBackups(host)
    await installK3s(join(lab.directory, 'shared/k3s-next'), { version: NEXT_VERSION })
    await outputOf(host, `k3s upgrade ${SHARED_PATH}/k3s-next --accept-downtime --yes`)
    const stopped = await untilRollout(host, 'halted')
    expect(stopped.rollout?.reason).toContain('the datastore could not be backed up first')
    expect(stopped.distribution.version).toBe(FIRST_VERSION)

    await repairBackups(host)
    await outputOf(host, 'rollout resume')
    await host.untilStatus(
      'k3s is upgraded',
      ({ distribution }) => distribution.version === NEXT_VERSION,
      TIMEOUT_MS,
    )
    expect((await backupsOf(host)).filter(({ name }) => name.startsWith('before-change-'))).toHaveLength(2)
  },
)

itNeeds([], 'while backups fail, a server runs no command with --drain', async ({ onTestFinished }) => {
  const cluster = await createK3sCluster({ name: 'k3s-run-first', hosts: 1, expect: 1 })
  const host = cluster.host(1)
  onTestFinished(() => cluster.lab.destroy())
  await startAll([host])
  await serversOf(cluster, [host])
  await breakBackups(host)
  const hasRun = async () => (await host.exec(['test', '-e', '/run/upgraded'])).exitCode === 0

  await outputOf(host, 'run --all --accept-downtime --yes -- true')
  await untilRollout(host, 'done')

  await outputOf(host, 'run --all --drain --accept-downtime --yes -- touch /run/upgraded')
  const halted = await untilRollout(host, 'halted')
  expect(halted.rollout?.reason).toMatch(/could not be backed up first: .*read-only.*without --drain/)
  expect(await hasRun()).toBe(false)

  await repairBackups(host)
  await outputOf(host, 'rollout resume')
  await untilRollout(host, 'done')
  expect(await hasRun()).toBe(true)
  expect((await backupsOf(host)).filter(({ name }) => name.startsWith('before-change-'))).toHaveLength(1)
})

itNeeds(
  [],
  'three servers give their backups different names, and have a backup for the new token right after a rotation',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({
      name: 'k3s-names',
      hosts: 3,
      more: { backups: { folder: FOLDER } },
    })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    const folder = join(lab.directory, 'shared/off-site')
    mkdirSync(folder)
    for (const host of lab.hosts) await succeeded(host.exec(['mount', '-o', 'remount,bind,rw', SHARED_PATH]))
    await startAll(lab.hosts)
    await serversOf(cluster, lab.hosts)
    const [first, second] = [cluster.host(1), cluster.host(2)]

    await Promise.all([first, second].map((host) => outputOf(host, 'snapshot save')))
    const rivals = await Promise.all([first, second].map((host) => run(host, 'snapshot save old')))
    expect(rivals.map(({ stderr }) => stderr.includes('already a backup called old')).sort()).toEqual([
      false,
      true,
    ])
    const manual = (await backupsOf(first)).filter(({ scheduled }) => !scheduled)
    expect(new Set(manual.map(({ name }) => name)).size).toBe(3)
    expect(manual.map(({ places }) => places.length)).toEqual([4, 4, 4])

    const { token, message } = JSON.parse(await outputOf(first, 'token rotate --yes --json'))
    expect(message).toMatch(/The new token opens a backup on \S+, \S+, \S+, \S+off-site$/)
    const files = readdirSync(folder).filter((file) => file.endsWith('.backup'))
    const stored = await Promise.all(files.map((file) => checkBackup(join(folder, file))))
    const [newBackup] = stored.filter(({ about }) => isEncryptedWith(parseToken(token), about))
    expect(newBackup).toBeDefined()

    // That backup predates the change of k3s' own token, which a restore must bridge.
    await untilRollout(first, 'done')
    await serversOf(cluster, lab.hosts)
    await outputOf(first, `snapshot restore ${newBackup?.about.name} --yes`)
    await untilSeen(lab.hosts, 'the restore has ended with a backup', async () =>
      (await backupsOf(first)).some(({ name }) => name.startsWith('after-restore-')),
    )
    await serversOf(cluster, lab.hosts)
  },
)
