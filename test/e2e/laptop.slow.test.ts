/**
 * Tests remote commands against three servers with a real etcd. The machines have the directory layout of muster's
 * OS image. The test simulates their initrd, and test/boot/reset.test.ts uses the real one.
 */
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { outputOf } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { type Cluster, createCluster, statusOf, TIMEOUT_MS, untilReady, untilSeen } from './cluster.ts'
import { makeImmutable } from './immutable.ts'

vi.setConfig({ testTimeout: 4 * TIMEOUT_MS, hookTimeout: 4 * TIMEOUT_MS })

const OWN_IMAGE = `
mkdir -p /run/cos /etc/initramfs-tools/scripts /usr/local/sbin
touch /run/cos/active_mode /etc/initramfs-tools/scripts/reset
rm /etc/kairos-release
mkdir -p /run/dev/disk/by-partlabel
touch /run/dev/disk/by-partlabel/persistent
for device in null zero random urandom net; do
  if [ -d /dev/$device ]; then mkdir /run/dev/$device; else touch /run/dev/$device; fi
  mount --bind /dev/$device /run/dev/$device
done
ln -s /proc/self/fd /run/dev/fd
mount --rbind /run/dev /dev
printf '#!/bin/sh\\ntouch ${DISK_PATH}/rebooted\\n' >/usr/local/sbin/reboot
chmod +x /usr/local/sbin/reboot`

const directory = mkdtempSync(join(tmpdir(), 'muster-laptop-'))
const env = { MUSTER_CONTEXTS: join(directory, 'contexts.yaml'), MUSTER_CLUSTER: 'shop' }
let cluster: Cluster
let members: readonly LabHost[]

const type = (...words: string[]): Promise<ExecResult> =>
  cluster.host(4).muster(words, { env, timeoutMs: TIMEOUT_MS })
const onDisk = (host: LabHost, path: string): string => join(host.access.stateDirectory, '..', path)

async function boot(host: LabHost): Promise<void> {
  await makeImmutable(host, true)
  await outputOf(host.exec(['sh', '-ec', OWN_IMAGE]))
  await host.startDaemon({ upArguments: [] })
}

beforeAll(async () => {
  cluster = await createCluster({
    name: 'laptop',
    hosts: 4,
    expect: 3,
    distribution: 'etcd',
    more: { remote: {} },
  })
  members = cluster.lab.hosts.slice(0, 3)
  for (const host of members) await boot(host)
  await untilReady(members)
  const key = join(directory, 'me.pem')
  await outputOf(
    cluster.host(1).muster(['operator', 'add', await outputOf(type('operator', 'new', key)), '--yes']),
  )
  await outputOf(
    type('context', 'add', 'shop', ...members.map(({ address }) => address), '--key', key, '--yes'),
  )
})
afterAll(async () => {
  rmSync(directory, { recursive: true })
  await cluster?.lab.destroy()
})

it('a remote operator reads a guarded command’s output from each machine, with the network token redacted', async () => {
  await outputOf(
    type('run', '--all', '--yes', '--', 'sh', '-c', 'echo I am $(hostname); cat /oem/90_custom.yaml'),
  )
  await cluster.host(1).untilStatus('all have run it', ({ rollout }) => rollout?.state === 'done', TIMEOUT_MS)
  const output = await outputOf(type('rollout', 'output'))
  for (const { name } of members)
    expect(output).toMatch(new RegExp(`${name}: .*exit code 0.*\n  I am ${name}\n`))
  expect(output).toContain('token')
  expect(output).not.toContain(cluster.token)
})

it('a remote `muster config set` rejects a `max_nodes` below the member count, and --dry-run prints the same error', async () => {
  const [tried, real] = [
    await type('config', 'set', 'max_nodes', '2', '--dry-run'),
    await type('config', 'set', 'max_nodes', '2', '--yes'),
  ]
  expect([tried.exitCode, tried.stderr]).toEqual([1, real.stderr])
})

it('a remote `muster node reset` of a server is refused while another server is down, and succeeds once all servers are up', async () => {
  const [witness, away, target] = [cluster.host(1), cluster.host(2), cluster.host(3)]
  const before = await statusOf(target)
  await outputOf(type('token', 'rotate', '--yes'))
  await untilReady(members)

  await away.stop()
  // The leader decides whether to refuse the command, so wait until the leader notices the stopped server.
  await untilSeen(members, 'the leader sees a machine as unreachable', async () =>
    (await Promise.all([witness, target].map(statusOf))).some(
      ({ self, cluster, nodes }) => cluster.leader === self.id && nodes.some(({ alive }) => !alive),
    ),
  )
  expect((await type('node', 'reset', target.name, '--yes')).stderr).toContain(
    'cannot be taken out of service now',
  )
  expect(existsSync(onDisk(target, 'oem/factory-reset'))).toBe(false)
  await away.startDaemon({ upArguments: [] })
  await untilReady(members)

  await outputOf(type('node', 'reset', target.name, '--yes'))
  await untilSeen(members, 'it reboots', () => existsSync(onDisk(target, 'rebooted')))
  expect(existsSync(onDisk(target, 'oem/factory-reset'))).toBe(true)
  const without = await witness.untilStatus('it has left', ({ act }) => act === null, TIMEOUT_MS)
  expect(without.distribution.members).toHaveLength(2)

  await cluster.lab.powerOff(target)
  for (const path of ['local', 'oem/factory-reset']) rmSync(onDisk(target, path), { recursive: true })
  await cluster.lab.powerOn(target)
  await boot(target)
  const after = await target.untilStatus('it has joined', ({ self }) => self.stage === 'ready', TIMEOUT_MS)
  expect(after).toMatchObject({ self: { role: 'agent' }, cluster: { id: before.cluster.id } })
  expect(after.self.id).not.toBe(before.self.id)
  expect(readFileSync(onDisk(target, 'oem/90_custom.yaml'), 'utf8')).toContain(cluster.token)
})

it('`muster rollout output` and `muster node reset` are refused if they are run on an agent and target another machine', async () => {
  const agent = cluster.host(3)
  expect((await agent.muster(['rollout', 'output', 'node-1'])).stdout).toContain('only a server may ask')
  expect((await agent.muster(['node', 'reset', 'node-1', '--yes'])).stderr).toContain('only a server may ask')
})
