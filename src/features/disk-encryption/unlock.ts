/** Unlocks an encrypted disk without the daemon, using an unlock server or the recovery key. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../core/base/error-text.ts'
import { EncryptionError } from '../../host/os/encrypted-layout/errors.ts'
import type { EncryptedDiskPaths } from '../../host/os/encrypted-layout/paths.ts'
import { deriveRecoveryKeyPair, recoveryKeyFingerprint } from '../../host/os/encrypted-layout/recovery-key.ts'
import { Clevis } from './clevis.ts'
import { isTang } from './core/unlock-servers.ts'
import { lanAddresses } from './find-unlock-server.ts'
import { Luks, RECOVERY_SLOT } from './luks.ts'
import { runTool } from './tools.ts'

const RETRY_DELAY_MS = 2_000

export const formatDisk = async ({
  device,
  recovery,
  run: runDirectory,
}: EncryptedDiskPaths): Promise<void> =>
  new Luks(device).format(await readFile(recovery, 'utf8'), join(runDirectory, 'passphrase'))

/**
 * Unlocks the disk as /dev/mapper/NAME, or only tests it if `name` is null. All unlock servers are retried in parallel,
 * so that a dead server causes no delay. Returns false if the signal aborts first, or if the disk has no key to try.
 */
export async function unlockWithServers(
  { device, run: runDirectory }: EncryptedDiskPaths,
  name: string | null,
  signal: AbortSignal,
): Promise<boolean> {
  const luks = new Luks(device)
  const { clearKey, bindings } = await luks.read()
  const unlocked = new AbortController()
  const stopSignal = AbortSignal.any([signal, unlocked.signal])
  const clevis = new Clevis(runDirectory, stopSignal)

  const attempts = [
    ...(clearKey ? [async () => luks.open(clearKey.slot, clearKey.passphrase, name)] : []),
    ...bindings.map((binding) => async () => luks.open(binding.slot, await clevis.decrypt(binding), name)),
  ]

  const retry = async (attempt: () => Promise<void>): Promise<void> => {
    do
      await attempt().then(
        () => unlocked.abort(),
        () => sleep(RETRY_DELAY_MS, null, { signal: stopSignal }).catch(() => null),
      )
    while (!stopSignal.aborted)
  }

  // Return as soon as one server has unlocked the disk. Aborting the requests to the other servers can take seconds.
  await Promise.race(attempts.length === 0 ? [null] : attempts.map(retry))
  return unlocked.signal.aborted
}

/** Unlocks the disk as /dev/mapper/NAME, or only tests the key if `name` is null. @throws EncryptionError */
export async function unlockWithRecoveryKey(
  device: string,
  enteredKey: string,
  name: string | null,
): Promise<void> {
  const luks = new Luks(device)
  const { recovery } = await luks.read()
  if (recovery === undefined) {
    throw new EncryptionError(
      `${device} was not encrypted by muster`,
      'specify the device of the partition named "persistent"',
    )
  }

  const { publicHalf: publicKey, privateHalf: privateKey } = deriveRecoveryKeyPair(enteredKey)
  if (recoveryKeyFingerprint(publicKey) !== recovery.name) {
    throw new EncryptionError(
      `you entered the recovery key ${recoveryKeyFingerprint(publicKey)}, but this disk needs ${recovery.name}`,
      'use the recovery key of the image that this machine was installed from',
    )
  }

  const passphrase = await runTool('jose', ['jwe', 'dec', '-k', '-', '-i', '-'], {
    input: privateKey + recovery.jwe,
  })
  await luks.open(RECOVERY_SLOT, passphrase, name)
}

/** Tests each of the disk's unlock servers once, in the same way as during boot. */
export async function checkDisk({ device, run: runDirectory }: EncryptedDiskPaths, signal: AbortSignal) {
  const luks = new Luks(device)
  const clevis = new Clevis(runDirectory, signal)
  const { clearKey, bindings, recovery } = await luks.read()

  const serverChecks = bindings.map(async (binding) => {
    const { slot, keeper: unlockServer, key } = binding
    try {
      await luks.open(slot, await clevis.decrypt(binding), null)
      const isRetired = isTang(unlockServer) && (await clevis.fetchOffer(unlockServer)).key !== key
      return {
        name: unlockServer.name,
        fault: isRetired ? 'the disk is still bound to a key that this server has retired' : null,
      }
    } catch (error) {
      return { name: unlockServer.name, fault: errorText(error) }
    }
  })

  return {
    isProtected: clearKey === undefined,
    recoveryKey: recovery?.name ?? null,
    keepers: await Promise.all(serverChecks),
  }
}

/**
 * Returns what the console shows while the disk is locked. `keepers` names the unlock servers, and `recoveryKey` is
 * only the key's fingerprint.
 */
export async function lockedDiskInfo({ device }: EncryptedDiskPaths) {
  const { bindings, recovery } = await new Luks(device).read()
  return {
    keepers: [...new Set(bindings.map(({ keeper: unlockServer }) => unlockServer.name))],
    recoveryKey: recovery?.name ?? '',
    addresses: () => lanAddresses().map(({ address }) => address),
  }
}
