/** Tests bindings in a LUKS2 file with the real cryptsetup, clevis and tang. */

import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { freePort } from '../../lab/machines/free-port.ts'
import { until } from '../../lab/machines/until.ts'
import { Binder } from '../../src/features/disk-encryption/binder.ts'
import { diskProblems } from '../../src/features/disk-encryption/core/lock-out.ts'
import type { UnlockServer } from '../../src/features/disk-encryption/core/unlock-servers.ts'
import { Luks } from '../../src/features/disk-encryption/luks.ts'
import { TangKeys } from '../../src/features/disk-encryption/tang-keys.ts'
import {
  checkDisk,
  formatDisk,
  unlockWithRecoveryKey,
  unlockWithServers,
} from '../../src/features/disk-encryption/unlock.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { type EncryptedDiskPaths, encryptedDiskPaths } from '../../src/host/os/encrypted-layout/paths.ts'
import { deriveRecoveryKeyPair, newRecoveryKey } from '../../src/host/os/encrypted-layout/recovery-key.ts'
import { run } from '../cli/run.ts'
import { testDirectory } from '../directories.ts'

/** The power fails after this many changes to the LUKS header. */
const power = vi.hoisted(() => ({ changes: Number.POSITIVE_INFINITY }))
vi.mock(import('../../src/features/disk-encryption/tools.ts'), async (original) => {
  const real = await original()
  const runTool: typeof real.runTool = async (program, args, options) => {
    if (args.some((word) => /^(luksAddKey|luksKillSlot|token)$/.test(word))) power.changes -= 1
    if (power.changes < 0) throw new Error('no power')
    return real.runTool(program, args, options)
  }
  return { ...real, runTool }
})

const KEY = newRecoveryKey()
const { signal } = new AbortController()
let root: string
let places: EncryptedDiskPaths

beforeEach(async () => {
  root = testDirectory()
  places = encryptedDiskPaths(root)
  for (const file of [places.device, places.passphrase]) mkdirSync(dirname(file), { recursive: true })
  await execa('truncate', ['--size=17M', places.device])
  await new Luks(places.device).format(deriveRecoveryKeyPair(KEY).publicHalf, places.passphrase)
})
afterEach(() => {
  vi.restoreAllMocks()
})

async function startTang() {
  const [keys, address] = [mkdtempSync(join(root, 'tang-')), `127.0.0.1:${await freePort()}`]
  const server = execa(
    'systemd-socket-activate',
    ['-l', address, '-a', '--inetd', '/usr/libexec/tangd', keys],
    { reject: false },
  )
  onTestFinished(() => void server.kill('SIGKILL'))
  await until('tang', () => execa('curl', ['-sf', '--noproxy', '*', `http://${address}/adv`]))
  return { id: `http://${address}`, name: address, keys, hang: () => server.kill('SIGSTOP') }
}

const binderFor = (tang: UnlockServer[] | null) =>
  new Binder({
    ...{ paths: places, signal, clock: SYSTEM_CLOCK, log: () => undefined, tang: () => tang },
    clusterView: () => ({ self: 'a', otherMembers: [], departedMembers: [] }),
    requestOffer: () => Promise.reject(new Error('there are no machines')),
  })
const unlocks = () => unlockWithServers(places, null, AbortSignal.timeout(25_000))
const errors = async () => (await checkDisk(places, signal)).keepers.map(({ fault }) => fault)
const slots = async () =>
  (await execa('cryptsetup', ['luksDump', places.device])).stdout.match(/: luks2/g)?.length

async function damage(slot: number) {
  const { keyslots } = JSON.parse(
    (await execa('cryptsetup', ['luksDump', '--dump-json-metadata', places.device])).stdout,
  )
  const at = Number(keyslots[slot].area.offset)
  writeFileSync(places.device, readFileSync(places.device).fill(0, at, at + 512))
}

it('an encrypted disk still unlocks after a power cut at each step of binding the disk to an unlock server', async () => {
  for (const server of [await startTang(), await startTang()]) {
    const before = readFileSync(places.device)
    for (const changes of [1, 2, 3]) {
      writeFileSync(places.device, before)
      power.changes = changes
      await expect(binderFor([server]).reconcile()).rejects.toThrow('no power')
      power.changes = Number.POSITIVE_INFINITY
      expect(await unlocks()).toBe(true)
      expect(await binderFor([server]).reconcile()).toMatchObject({
        hasClearKey: false,
        keepers: [{ id: server.id, opens: true }],
      })
      expect(await slots()).toBe(2)
    }
  }
  await unlockWithRecoveryKey(places.device, KEY, null)
})

it('an encrypted disk that is bound to two Tang servers unlocks even if one Tang server hangs', async () => {
  const [first, second] = [await startTang(), await startTang()]
  await binderFor([first, second]).reconcile()
  expect((await binderFor(null).reconcile()).keepers).toHaveLength(2)
  first.hang()
  expect(await unlocks()).toBe(true)
})

it('muster binds an encrypted disk to a Tang server’s new key after a key rotation, and an older copy of the disk stops unlocking once the old key is deleted', async () => {
  const server = await startTang()
  expect(await binderFor([{ ...server, thumbprint: 'A'.repeat(43) }]).reconcile()).toMatchObject({
    hasClearKey: true,
  })
  const isSigning = (name: string) =>
    !name.startsWith('.') && readFileSync(join(server.keys, name), 'utf8').includes('"sign"')
  const thumbprint = readdirSync(server.keys).find(isSigning)?.replace('.jwk', '')
  expect(await binderFor([{ ...server, thumbprint }]).reconcile()).toMatchObject({ hasClearKey: false })
  const binder = binderFor([server])
  await binder.reconcile()
  const stolen = readFileSync(places.device)
  await execa('/usr/libexec/tangd-rotate-keys', ['-d', server.keys])
  expect(await errors()).toEqual([expect.stringContaining('retired')])
  await binder.reconcile()
  for (const name of readdirSync(server.keys)) if (name.startsWith('.')) rmSync(join(server.keys, name))
  expect(await errors()).toEqual([null])
  writeFileSync(places.device, stolen)
  expect(await errors()).toEqual([expect.stringContaining('Error communicating')])
})

it('muster repairs the damaged LUKS key slot of a Tang binding within a day, and the user’s own passphrase still works', async () => {
  const own = ['--pbkdf=pbkdf2', '--pbkdf-force-iterations=1000', '--key-file', places.passphrase]
  await execa('cryptsetup', ['luksAddKey', ...own, places.device, '-'], { input: 'mine' })
  const binder = binderFor([await startTang()])
  await binder.reconcile()
  await damage(9)
  expect(await errors()).toEqual([expect.stringContaining('No key available')])
  vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 24 * 3_600_000)
  await binder.reconcile()
  expect(await errors()).toEqual([null])
  await new Luks(places.device).open(1, 'mine', null)
})

it('if the LUKS key slot of the recovery key is damaged, muster reports a problem within a day and the disk still unlocks through its Tang server', async () => {
  const binder = binderFor([await startTang()])
  const problems = async () => diskProblems('a', await binder.reconcile(), new Set())
  expect(await problems()).toEqual([])
  await damage(0)
  await expect(unlockWithRecoveryKey(places.device, KEY, null)).rejects.toThrow('No key available')
  vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 24 * 3_600_000)
  expect(await problems()).toMatchObject([{ code: 'disk.recovery-fails.a' }])
  expect(await unlocks()).toBe(true)
})

it('a LUKS header written by an earlier muster release still unlocks with its recovery key', async () => {
  const fixture = join(import.meta.dirname, '../fixtures/encrypted-disk')
  cpSync(join(fixture, 'header.gz'), `${places.device}.gz`)
  await execa('gunzip', ['--force', `${places.device}.gz`])
  const type = (stdin: string) => run(['disk', 'open', '--test', places.device], { stdin })
  expect(await type(readFileSync(join(fixture, 'recovery-key'), 'utf8'))).toMatchObject({ code: 0 })
  expect((await new Luks(places.device).read()).bindings).toMatchObject([
    { keeper: { name: 'b' }, owner: 'me' },
  ])
  expect(await type(KEY)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('this disk needs 1210ca'),
  })
  expect(await type(KEY.slice(1))).toMatchObject({ code: 1, stderr: expect.stringContaining('typing error') })
})

it('an unlock server replaces a member’s key pair only if it is incomplete, and deletes only a revoked member’s keys', async () => {
  mkdirSync(places.tang, { recursive: true })
  const keys = new TangKeys(places)
  const [first, other] = [await keys.offerFor('a'), await keys.offerFor('ab')]
  expect((await keys.offerFor('a')).key).toBe(first.key)

  const exchange = join(places.tang, `${first.key}.exchange.jwk`)
  rmSync(exchange)
  mkdirSync(exchange)
  await expect(keys.offerFor('a')).rejects.toThrow('EISDIR')
  rmSync(exchange, { recursive: true })
  const second = await keys.offerFor('a')
  writeFileSync(join(places.tang, `${second.key}.exchange.jwk`), '{"trunc')
  expect([first.key, second.key]).not.toContain((await keys.offerFor('a')).key)
  expect(second.key).not.toBe(first.key)

  await keys.deleteKeysOf('a')
  expect(readdirSync(places.tang).sort()).toEqual([`${other.key}.exchange.jwk`, `${other.key}.sign.jwk`])
  expect(readdirSync(places.run).filter((name) => name.startsWith('work-'))).toEqual([])
})

it('a new disk is not formatted while its recovery key cannot be used, and afterwards opens with that key', async () => {
  const before = readFileSync(places.device)
  mkdirSync(dirname(places.recovery), { recursive: true })
  writeFileSync(places.recovery, '{"trunc')
  await expect(formatDisk(places)).rejects.toThrow('jose failed')
  expect(readFileSync(places.device).equals(before)).toBe(true)

  const key = newRecoveryKey()
  writeFileSync(places.recovery, deriveRecoveryKeyPair(key).publicHalf)
  await formatDisk(places)
  await unlockWithRecoveryKey(places.device, key, null)
  expect(await unlocks()).toBe(true)
})
