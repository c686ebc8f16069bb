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
    'reboots to retry the active slot after failed boots first cause a fallback to the passive slot',
    { slot: 'passive', fell: 'boots' },
    null,
    true,
    STANDS_IN,
  ],
  [
    'does not reboot from the passive slot if the machine had already fallen back to the recovery system',
    { slot: 'passive', fell: 'boots' },
    'recovery',
    false,
    STANDS_IN,
  ],
  [
    'does not reboot from the passive slot if GRUB could not read the active slot',
    { slot: 'passive', fell: 'unreadable' },
    null,
    false,
    { muster_passive: null, muster_stood_in: null },
  ],
  [
    'reboots to retry the OS slots after failed boots first cause a fallback to the recovery system',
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
  ['leaves GRUB’s counters alone after a manual recovery boot', { slot: 'recovery' }, null, false, {}],
  ['leaves GRUB’s counters alone in an unknown slot', { slot: null, fell: 'boots' }, null, false, {}],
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

it('muster_why=unreadable in grubenv is not reported as the reason why a machine booted its recovery system', () => {
  expect(fallbackTriggerOf({ slot: 'recovery' }, new Map([['muster_why', 'unreadable']]))).toBeUndefined()
})
