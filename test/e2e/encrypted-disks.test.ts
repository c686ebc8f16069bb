/**
 * Runs daemons whose disks are LUKS2 files, with the real unlock server and tang. The test simulates
 * muster-disk.service, and test/boot/encrypted-peers.test.ts runs the real unit. The tests run in order.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { Luks } from '../../src/features/disk-encryption/luks.ts'
import { deriveRecoveryKeyPair, newRecoveryKey } from '../../src/host/os/encrypted-layout/recovery-key.ts'
import { type Cluster, createCluster, statusOf, TIMEOUT_MS, untilReady } from './cluster.ts'
import { makeImmutable } from './immutable.ts'

const UNLOCK_SERVER = join(import.meta.dirname, '../../config/debian/files/usr/lib/muster/keeper')
const KEYS = '/run/muster-disk/clear/encrypted/tang'
const INSTALL = `mkdir -p ${KEYS} /run/muster-cloud-config; truncate --size=17M ${DISK_PATH}/luks
ln -s ${DISK_PATH}/luks /run/muster-disk/device; echo 'disk_encryption: true' >>/oem/90_custom.yaml`

let cluster: Cluster
let a: LabHost
let b: LabHost
let c: LabHost

const onDisk = (host: LabHost, path: string): string => join(host.access.stateDirectory, '..', path)
const soon = <T>(poll: () => Promise<T>) => expect.poll(poll, { timeout: TIMEOUT_MS, interval: 500 })
const problemsOn = (host: LabHost) =>
  soon(async () =>
    (await statusOf(host)).problems.flatMap(({ code }) => (/^disk\.(?!small)/.test(code) ? code : [])),
  )
const unlockServersOf = (host: LabHost) =>
  soon(async () => {
    const { bindings, clearKey } = await new Luks(onDisk(host, 'luks')).read()
    return [...bindings.map(({ keeper }) => keeper.name).sort(), ...(clearKey ? ['itself'] : [])]
  })
/** Retries until there is a leader. A departing leader may no longer answer. */
const onA = (verb: string, name: string) =>
  soon(async () => {
    const { exitCode, stderr } = await a.muster(['node', verb, name, '--yes'])
    return exitCode === 0 ? 'done' : stderr
  }).toMatch(/^done$|already|not a server/)

beforeAll(async () => {
  cluster = await createCluster({
    name: 'luks',
    hosts: 4,
    expect: 3,
    hostName: (index) => 'abcd'.charAt(index - 1),
  })
  ;[a, b, c] = [cluster.host(1), cluster.host(2), cluster.host(3)]
  for (const host of cluster.lab.hosts) {
    await makeImmutable(host, true)
    expect(await host.exec(['sh', '-ec', INSTALL])).toMatchObject({ exitCode: 0 })
    await new Luks(onDisk(host, 'luks')).format(
      deriveRecoveryKeyPair(newRecoveryKey()).publicHalf,
      onDisk(host, 'local/.disk-passphrase'),
    )
    host.spawn(['python3', cluster.lab.share('keeper', readFileSync(UNLOCK_SERVER, 'utf8')), KEYS])
    host.spawn(['systemd-socket-activate', '-l', '7945', '-a', '--inetd', '/usr/libexec/tangd', KEYS])
  }
})
afterAll(() => cluster?.lab.destroy())

it('the first machine of a cluster reports disk.unprotected for its encrypted disk until other machines join and act as unlock servers', async () => {
  await a.startDaemon({ upArguments: [] })
  await problemsOn(a).toEqual(['disk.unprotected.a'])
  for (const host of [b, c]) await host.startDaemon({ upArguments: [] })
  await untilReady([a, b, c])
  await unlockServersOf(a).toEqual(['b', 'c'])
  await unlockServersOf(b).toEqual(['a', 'c'])
  await unlockServersOf(c).toEqual(['a', 'b'])
  await problemsOn(a).toEqual([])
})

it('a machine that joins after bootstrap gets three unlock servers, and its encrypted disk still unlocks after `muster node remove` removes the machine', async () => {
  const d = cluster.host(4)
  await d.startDaemon({ upArguments: [] })
  await unlockServersOf(d).toEqual(['a', 'b', 'c'])
  await unlockServersOf(c).toEqual(['a', 'b', 'd'])
  expect(await a.muster(['node', 'remove', 'd', '--yes'])).toMatchObject({
    exitCode: 0,
    stderr: expect.not.stringContaining('disk'),
  })
  await unlockServersOf(a).toEqual(['b', 'c'])
  await unlockServersOf(c).toEqual(['a', 'b'])
  expect(await d.muster(['disk', 'check'])).toMatchObject({ exitCode: 0 })
  await d.stop()
})

it('an encrypted disk can still be unlocked over the network after its machine gets a new IP address and disables IPv6', async () => {
  await c.kill9()
  const move = `echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6; ip address flush dev eth0
    ip address add ${c.address.replace(/\d+$/, '99')}/16 dev eth0`
  expect(await c.exec(['sh', '-ec', move])).toMatchObject({ exitCode: 0 })
  for (const host of [a, c]) expect(await host.muster(['disk', 'check'])).toMatchObject({ exitCode: 0 })
})

it('after a machine is revoked, the other machines no longer unlock its encrypted disk or use that machine as an unlock server', async () => {
  await onA('revoke', 'c')
  await unlockServersOf(a).toEqual(['b'])
  await unlockServersOf(b).toEqual(['a'])
  // An unlock server deletes its key for c and its own binding to c independently, in either order.
  await soon(async () => (await c.muster(['disk', 'check'])).stdout).toMatch(
    /(\n[ab]: the unlock server does not answer on this LAN){2}/,
  )
})

it('`muster node remove` and `muster reset` are refused for a machine that is the only unlock server of another machine’s encrypted disk', async () => {
  for (const { stderr } of [
    await a.muster(['node', 'remove', 'b', '--yes']),
    await b.muster(['reset', '--yes']),
  ])
    expect(stderr).toContain('could unlock the disk of a')
})

it('a machine’s status reports disk.locked-out if another machine would be unable to unlock its encrypted disk at the next boot', async () => {
  for (const pid of await b.processes('python3')) process.kill(pid)
  await problemsOn(b).toEqual(['disk.locked-out.a'])
})

it('`muster node revoke` warns that another machine’s encrypted disk becomes unprotected if the revoked machine is that disk’s only unlock server', async () => {
  // Demote b first, because a cluster of two servers needs both for a majority.
  await onA('demote', 'b')
  await a.untilStatus(
    'b is an agent',
    ({ nodes, act }) => act === null && nodes.some(({ name, role }) => name === 'b' && role === 'agent'),
    TIMEOUT_MS,
  )
  expect(await a.muster(['node', 'revoke', 'b', '--yes'])).toMatchObject({
    exitCode: 0,
    stderr: expect.stringContaining('leaves the disk of a UNPROTECTED'),
  })
  await unlockServersOf(a).toEqual(['itself'])
  await problemsOn(a).toEqual(['disk.unprotected.a'])
})
