import { expect, test } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import {
  type HardwareIds,
  isOtherMachine,
  NO_HARDWARE_IDS,
  sameHardwareIds,
} from '../../../src/core/membership/hardware-ids.ts'

const part = (name: string) => digest(name.repeat(64))
const KNOWN: HardwareIds = { board: null, networks: [part('a'), part('b')], disks: [part('c')] }

test.each<[string, Partial<HardwareIds>, boolean]>([
  [
    'a different machine if the hardware IDs of all NICs and all disks have changed',
    { networks: [part('d')], disks: [part('e')] },
    true,
  ],
  [
    'the same machine if the hardware IDs of all NICs have changed but the disks are the same',
    { networks: [part('d')] },
    false,
  ],
  [
    'the same machine if the hardware IDs of all disks have changed but the NICs are the same',
    { disks: [part('e')] },
    false,
  ],
  [
    'the same machine if one NIC is unchanged, even though the other NIC and all disks are new',
    { networks: [part('d'), part('b')], disks: [part('e')] },
    false,
  ],
  [
    'the same machine if the hardware IDs of all disks have changed and no NIC is found',
    { networks: [], disks: [part('e')] },
    false,
  ],
])('muster concludes that it runs on %s', (_, changes, isOther) => {
  expect(isOtherMachine(KNOWN, { ...KNOWN, ...changes })).toBe(isOther)
})

test('muster does not conclude that its disk was moved to another machine if it has no stored hardware IDs to compare', () => {
  expect(isOtherMachine(NO_HARDWARE_IDS, KNOWN)).toBe(false)
})

test.each<[string, Partial<HardwareIds>]>([
  ['mainboard', { board: part('f') }],
  ['NIC', { networks: [] }],
  ['disk', { disks: [] }],
])('muster detects a change in a machine’s hardware IDs even if only the %s IDs differ', (_, changes) => {
  expect(sameHardwareIds(KNOWN, { ...KNOWN })).toBe(true)
  expect(sameHardwareIds(KNOWN, { ...KNOWN, ...changes })).toBe(false)
})
