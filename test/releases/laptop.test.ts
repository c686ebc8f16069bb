/** Tests remote commands from a laptop while one of three servers still runs 0.2.0, at format level 15. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { installRelease, LEVEL_15_RELEASE, type Released, release } from '../../lab/machines/released.ts'
import { SLOTS_SETTINGS, type SlotMachines, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import {
  type Cluster,
  cachedProgram,
  createCluster,
  statusOf,
  TIMEOUT_MS,
  untilReady,
  untilSeen,
} from '../e2e/cluster.ts'

const IMAGE = `${SHARED_PATH}/v2.img`
let released: Released
let cluster: Cluster
let members: readonly LabHost[]
let machines: SlotMachines

const onLaptop = (...args: string[]): Promise<ExecResult> =>
  cluster.host(4).muster(args, { env: { MUSTER_CONTEXTS: '/run/contexts.yaml' }, timeoutMs: TIMEOUT_MS })
/** Runs a remote command through the member with this index. Member 1 runs 0.2.0. */
const at = (index: number, ...args: string[]): Promise<ExecResult> =>
  onLaptop('--cluster', `node-${index}`, ...args)

beforeAll(async () => {
  released = await release(LEVEL_15_RELEASE)
  cluster = await createCluster({
    name: 'sent',
    hosts: 4,
    expect: 3,
    more: { remote: {}, os: SLOTS_SETTINGS },
  })
  const { lab } = cluster
  members = lab.hosts.slice(0, 3)
  cluster.host(1).install(installRelease(lab, released))
  makeSystem(join(lab.directory, 'shared/v2.img'), { version: 'v2', diesOn: [] }, 9 * 2 ** 20)
  machines = slotMachines({
    lab,
    system: makeSystem(join(lab.directory, 'v1.img'), { version: 'v1', diesOn: [] }),
  })
  for (const host of members) await machines.start(host)
  await untilReady(members)
  const { stdout: key } = await succeeded(onLaptop('operator', 'new', '/run/me.pem'))
  await succeeded(cluster.host(2).muster(['operator', 'add', key.trim(), '--yes']))
  for (const { name, address } of members)
    await untilSeen(members, `${name} knows the key`, async () => {
      const { exitCode } = await onLaptop('context', 'add', name, address, '--key', '/run/me.pem', '--yes')
      return exitCode === 0
    })
}, 6 * TIMEOUT_MS)
afterAll(async () => {
  await machines?.stop()
  await cluster?.lab.destroy()
  if (released !== undefined) rmSync(released.directory, { recursive: true })
})

it('servers of muster 0.2.0 and of the current release both accept a remote `config set`, and refuse `level raise` while 0.2.0 is in the cluster', async () => {
  for (const index of [1, 2]) {
    await succeeded(at(index, 'config', 'set', 'max_nodes', `1${index}`, '--yes'))
    expect((await at(index, 'level', 'raise', '--yes')).stderr).toContain('muster on node-1 is too old')
  }
})

it('a remote OS upgrade uploads the image file only once and upgrades every member, including a server that runs muster 0.2.0', {
  timeout: 6 * TIMEOUT_MS,
}, async () => {
  expect((await succeeded(at(2, 'upgrade', IMAGE, '--dry-run'))).stderr).toContain('sent 9 MiB of 9 MiB')
  expect((await succeeded(at(3, 'upgrade', IMAGE, '--yes'))).stderr).toContain(
    'the cluster has this file already',
  )
  for (const host of members)
    await untilSeen(members, `${host.name} runs it`, () => machines.running(host) === 'v2')
})

it('`muster level raise` warns if a machine’s previous OS image may not support the new format level, and a later rollback to that image is refused', async () => {
  const old = cluster.host(1)
  await untilSeen(members, 'the upgrade is over', async () => (await statusOf(old)).rollout?.state === 'done')
  await old.stop()
  old.install(await cachedProgram())
  await old.startDaemon()
  await untilReady(members)
  await untilSeen(members, 'all have reported their slots', async () =>
    (await statusOf(cluster.host(2))).nodes.every(({ os }) => os.levels !== undefined),
  )
  expect((await succeeded(at(2, 'level', 'raise', '--yes'))).stderr).toContain(
    'The other slot of node-1 may have',
  )
  expect((await at(2, 'rollout', 'rollback', '--os', '--yes')).stderr).toContain(
    'the previous image of node-1 is not',
  )
})
