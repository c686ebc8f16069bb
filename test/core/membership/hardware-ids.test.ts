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
  ['all interfaces and all disks', { networks: [part('d')], disks: [part('e')] }, true],
  ['all interfaces and no disk', { networks: [part('d')] }, false],
  ['all disks and no interface', { disks: [part('e')] }, false],
  ['all disks and one of two interfaces', { networks: [part('d'), part('b')], disks: [part('e')] }, false],
  ['all disks, while no interface is found', { networks: [], disks: [part('e')] }, false],
])(
  'a disk counts as moved to another machine only if all NIC and disk IDs changed (changed: %s)',
  (_, changes, isOther) => {
    expect(isOtherMachine(KNOWN, { ...KNOWN, ...changes })).toBe(isOther)
  },
)

test('hardware does not count as a different machine if no hardware IDs were stored', () => {
  expect(isOtherMachine(NO_HARDWARE_IDS, KNOWN)).toBe(false)
})

test.each<Partial<HardwareIds>>([{ board: part('f') }, { networks: [] }, { disks: [] }])(
  'hardware IDs compare as different if any one field changes: %o',
  (changes) => {
    expect(sameHardwareIds(KNOWN, { ...KNOWN })).toBe(true)
    expect(sameHardwareIds(KNOWN, { ...KNOWN, ...changes })).toBe(false)
  },
)
