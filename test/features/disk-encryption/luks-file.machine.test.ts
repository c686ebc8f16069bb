/** Tests the guards against overwriting a LUKS header or key slot, with the real cryptsetup and a file as the disk. */
import { readFileSync } from 'node:fs'
import { expect, it, vi } from 'vitest'
import { Luks } from '../../../src/features/disk-encryption/luks.ts'
import { encryptedDiskPaths } from '../../../src/host/os/encrypted-layout/paths.ts'
import { deriveRecoveryKeyPair, newRecoveryKey } from '../../../src/host/os/encrypted-layout/recovery-key.ts'
import { run } from '../../cli/run.ts'
import { putFile, testDirectory } from '../../directories.ts'

// The CLI gets the test's directory as its root, and maps no device.
const machine = vi.hoisted(() => ({ root: '' }))
vi.mock(import('../../../src/host/os/encrypted-layout/paths.ts'), async (original) => {
  const real = await original()
  return {
    ...real,
    encryptedDiskPaths: () => real.encryptedDiskPaths(machine.root),
    isEncrypted: () => real.isEncrypted(machine.root),
  }
})
vi.mock(import('../../../src/features/disk-encryption/unlock.ts'), async (original) => ({
  ...(await original()),
  unlockWithServers: async () => false,
}))

async function encryptedDisk() {
  machine.root = testDirectory()
  const places = encryptedDiskPaths(machine.root)
  const { publicHalf } = deriveRecoveryKeyPair(newRecoveryKey())
  putFile(places.recovery, publicHalf)
  const luks = new Luks(putFile(places.device, new Uint8Array(17 * 2 ** 20)))
  await luks.format(publicHalf, putFile(places.passphrase, ''))
  return { places, luks }
}

it('`disk wait` formats a disk only if it is marked as new and is not in use yet', async () => {
  const cases = [
    [[], false],
    [['shut'], false],
    [['isNew'], false],
    [['isNew', 'shut'], true],
  ] as const
  for (const [markers, isFormatted] of cases) {
    const { places, luks } = await encryptedDisk()
    const before = await luks.read()
    for (const marker of markers) putFile(places[marker], '')

    expect(await run(['disk', 'wait', '--seconds', '0'])).toMatchObject({ code: 0 })
    expect((await luks.read()).recovery?.jwe !== before.recovery?.jwe, markers.join()).toBe(isFormatted)
  }
})

it('a key is refused if all of muster’s key slots are in use, and the header stays unchanged', async () => {
  const { places, luks } = await encryptedDisk()
  const add = () => luks.add({ type: 'muster-clear', passphrase: 'key' }, 'key', places.passphrase)
  // The clear key of a new disk has the slot 8.
  for (let slot = 9; slot < 32; slot++) expect(await add()).toBe(slot)
  const before = readFileSync(places.device)

  await expect(add()).rejects.toThrow('all LUKS key slots of the disk are in use')
  expect(readFileSync(places.device).equals(before)).toBe(true)
})
