/** Tests the table in docs/protocol.md. boot-counting.slow.test.ts runs it with the real GRUB. */
import { expect, it } from 'vitest'
import {
  afterBoot,
  fallbackTriggerOf,
  triesLeft,
} from '../../../../../src/host/os/engines/kairos/boot-counting.ts'

const STANDS_IN = { muster_active: '2', muster_passive: null, muster_stood_in: 'passive' }

it.each([
  [
    'resets GRUB’s boot counters and does not reboot once the active slot boots again',
    { slot: 'active' },
    'passive',
    false,
    { muster_active: null, muster_passive: null, muster_stood_in: null },
  ],
  [
    'reboots to retry the active slot the first time that GRUB falls back to the passive slot after failed boots',
    { slot: 'passive', fell: 'boots' },
    null,
    true,
    STANDS_IN,
  ],
  [
    'stays on the passive slot, without retrying the active slot, if an earlier boot fell back to the recovery system',
    { slot: 'passive', fell: 'boots' },
    'recovery',
    false,
    STANDS_IN,
  ],
  [
    'stays on the passive slot, without a reboot, if GRUB could not read the active slot',
    { slot: 'passive', fell: 'unreadable' },
    null,
    false,
    { muster_passive: null, muster_stood_in: null },
  ],
  [
    'reboots to retry the OS slots the first time that GRUB falls back to the recovery system after failed boots',
    { slot: 'recovery', fell: 'boots' },
    'passive',
    true,
    { muster_stood_in: 'recovery' },
  ],
  [
    'does not reboot after a second fallback to the recovery system',
    { slot: 'recovery', fell: 'boots' },
    'recovery',
    false,
    { muster_stood_in: 'recovery' },
  ],
  ['keeps GRUB’s boot counters after a manual recovery boot', { slot: 'recovery' }, null, false, {}],
  ['keeps GRUB’s counters if the slot is unknown', { slot: null, fell: 'boots' }, null, false, {}],
] as const)('at boot, muster %s', (_, booted, stoodIn, isAgain, changes) => {
  const env = new Map(stoodIn === null ? [] : [['muster_stood_in', stoodIn]])
  expect(afterBoot(booted, env)).toEqual({ changes, isAgain })
})

it.each([
  ['2 if GRUB’s counter is 2 before the new image boots', '2', false, 2],
  ['1 if GRUB’s counter is 1 while the new image runs', '1', true, 1],
  ['unknown if the new image runs but GRUB has not decremented its counter', '2', true, null],
  ['unknown if GRUB’s counter is not a number', 'x', false, null],
])('the number of remaining trial boots is %s', (_, count, isBooted, left) => {
  expect(triesLeft(new Map([['muster_tries', count]]), isBooted)).toBe(left)
})

it('a boot of the recovery system does not count as a fallback merely because a GRUB variable says that an image was unreadable', () => {
  expect(fallbackTriggerOf({ slot: 'recovery' }, new Map([['muster_why', 'unreadable']]))).toBeUndefined()
})
