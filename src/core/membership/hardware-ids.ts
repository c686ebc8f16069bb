/**
 * Hashed hardware IDs that tell a machine from its clone: a copied disk brings /etc/machine-id along, and
 * small boards have no DMI. One replaced part alone proves nothing.
 */
import * as z from 'zod'
import type { Digest } from '../base/ids.ts'
import { digestSchema } from '../base/record.ts'

export const HARDWARE_IDS_MAX = 32

export const hardwareIdsSchema = z.strictObject({
  /** Serial number; null also if other boards have the same. */
  board: digestSchema.nullable(),
  /** MAC addresses of physical interfaces, sorted. */
  networks: z.array(digestSchema).max(HARDWARE_IDS_MAX).readonly(),
  /** Serial numbers, sorted. */
  disks: z.array(digestSchema).max(HARDWARE_IDS_MAX).readonly(),
})
export type HardwareIds = z.infer<typeof hardwareIdsSchema>

export const NO_HARDWARE_IDS: HardwareIds = { board: null, networks: [], disks: [] }

export function isOtherMachine(known: HardwareIds, found: HardwareIds): boolean {
  if (known.board !== null && found.board !== null) return known.board !== found.board
  return areOthers(known.networks, found.networks) && areOthers(known.disks, found.disks)
}

const areOthers = (known: readonly Digest[], found: readonly Digest[]): boolean =>
  known.length > 0 && found.length > 0 && !found.some((sign) => known.includes(sign))

/** Missing kinds keep their old values: a driver may load late, or an adapter be unplugged. */
export const renewedHardwareIds = (known: HardwareIds, found: HardwareIds): HardwareIds => ({
  board: found.board ?? known.board,
  networks: found.networks.length > 0 ? found.networks : known.networks,
  disks: found.disks.length > 0 ? found.disks : known.disks,
})

export const sameHardwareIds = (a: HardwareIds, b: HardwareIds): boolean =>
  a.board === b.board && a.networks.join() === b.networks.join() && a.disks.join() === b.disks.join()
