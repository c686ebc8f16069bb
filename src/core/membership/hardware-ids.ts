/**
 * Compares hashed hardware IDs to distinguish a machine from its clone. They are needed because /etc/machine-id is
 * copied with the disk, and small boards have no DMI. Replacing only a disk or a network interface is tolerated.
 */
import * as z from 'zod'
import type { Digest } from '../base/ids.ts'
import { digestSchema } from '../base/record.ts'

export const HARDWARE_IDS_MAX = 32

export const hardwareIdsSchema = z.strictObject({
  /** The hash of the board's serial number, or null if the number is missing or not unique. */
  board: digestSchema.nullable(),
  /** The sorted hashes of the MAC addresses of the physical network interfaces. */
  networks: z.array(digestSchema).max(HARDWARE_IDS_MAX).readonly(),
  /** The sorted hashes of the disks' serial numbers. */
  disks: z.array(digestSchema).max(HARDWARE_IDS_MAX).readonly(),
})
export type HardwareIds = z.infer<typeof hardwareIdsSchema>

export const NO_HARDWARE_IDS: HardwareIds = { board: null, networks: [], disks: [] }

/**
 * Decides whether the state was written on another machine.
 * @param hasNewFingerprint whether the DMI UUID or the machine ID has changed. An upgrade can change both, so matching
 *   hardware overrules them.
 */
export function isOtherMachine(
  stored: HardwareIds,
  detected: HardwareIds,
  hasNewFingerprint = false,
): boolean {
  const hasOtherDisks = areDisjoint(stored.disks, detected.disks)
  const hasOtherNetworks = areDisjoint(stored.networks, detected.networks)
  const hasKnownNetwork = isAnyFound(stored.networks, detected.networks)

  if (stored.board !== null && detected.board !== null) {
    // Some boards of one model share a serial number, so it does not outweigh all other evidence.
    if (stored.board === detected.board) {
      const hasKnownPart = hasKnownNetwork || isAnyFound(stored.disks, detected.disks)
      return hasNewFingerprint && !hasKnownPart && (hasOtherNetworks || hasOtherDisks)
    }
    // A firmware update can change the board's ID, but leaves every part in place.
    return !areAllFound(stored.networks, detected.networks) || !areAllFound(stored.disks, detected.disks)
  }

  if (!hasNewFingerprint) return hasOtherDisks && hasOtherNetworks
  // A matching disk alone proves nothing, because hypervisors copy its serial number.
  return hasOtherDisks || !hasKnownNetwork
}

const areAllFound = (stored: readonly Digest[], detected: readonly Digest[]): boolean =>
  stored.length > 0 && stored.every((id) => detected.includes(id))

const isAnyFound = (stored: readonly Digest[], detected: readonly Digest[]): boolean =>
  stored.some((id) => detected.includes(id))

const areDisjoint = (stored: readonly Digest[], detected: readonly Digest[]): boolean =>
  stored.length > 0 && detected.length > 0 && !isAnyFound(stored, detected)

/**
 * Updates the stored hardware IDs. If no board, network or disk ID is found now, the stored IDs of that kind are kept,
 * because a driver may load late or an adapter may be unplugged.
 */
export const renewedHardwareIds = (stored: HardwareIds, detected: HardwareIds): HardwareIds => ({
  board: detected.board ?? stored.board,
  networks: detected.networks.length > 0 ? detected.networks : stored.networks,
  disks: detected.disks.length > 0 ? detected.disks : stored.disks,
})

export const sameHardwareIds = (a: HardwareIds, b: HardwareIds): boolean =>
  a.board === b.board && a.networks.join() === b.networks.join() && a.disks.join() === b.disks.join()
