/** Tests the boot counting table in docs/protocol.md. boot-counting.slow.test.ts uses the real GRUB. */
import { expect, it } from 'vitest'
import {
  decideAfterBoot,
  findFallbackTrigger,
  triesLeft,
} from '../../../../../src/host/os/engines/kairos/boot-counting.ts'

const FELL_BACK = { muster_active: '2', muster_passive: null, muster_stood_in: 'passive' }

it.each([
  [
    'resets GRUB’s boot counters if the active slot has booted again after a fallback',
    { slot: 'active' },
    'passive',
    false,
    { muster_active: null, muster_passive: null, muster_stood_in: null },
  ],
  [
    'reboots once to retry the active slot if failed boots made GRUB fall back to the passive slot',
    { slot: 'passive', fallbackTrigger: 'boots' },
    null,
    true,
    FELL_BACK,
  ],
  [
    'stays on the passive slot, without retrying the active slot, if an earlier boot fell back to the recovery system',
    { slot: 'passive', fallbackTrigger: 'boots' },
    'recovery',
    false,
    FELL_BACK,
  ],
  [
    'stays on the passive slot, without a reboot, if GRUB could not read the active slot',
    { slot: 'passive', fallbackTrigger: 'unreadable' },
    null,
    false,
    { muster_passive: null, muster_stood_in: null },
  ],
  [
    'reboots once to retry the OS slots if failed boots made GRUB fall back to the recovery system',
    { slot: 'recovery', fallbackTrigger: 'boots' },
    'passive',
    true,
    { muster_stood_in: 'recovery' },
  ],
  [
    'does not reboot after a second fallback to the recovery system',
    { slot: 'recovery', fallbackTrigger: 'boots' },
    'recovery',
    false,
    { muster_stood_in: 'recovery' },
  ],
  [
    'leaves GRUB’s boot counters unchanged if an operator chose the recovery system',
    { slot: 'recovery' },
    null,
    false,
    {},
  ],
  [
    'leaves GRUB’s boot counters unchanged if the booted slot is unknown',
    { slot: null, fallbackTrigger: 'boots' },
    null,
    false,
    {},
  ],
] as const)('at boot, muster %s', (_, booted, previousFallback, isAgain, changes) => {
  const env = new Map(previousFallback === null ? [] : [['muster_stood_in', previousFallback]])
  expect(decideAfterBoot(booted, env)).toEqual({ changes, shouldReboot: isAgain })
})

it.each([
  ['2 if the GRUB variable muster_tries is 2 and the image has not booted yet', '2', false, 2],
  ['1 if the GRUB variable muster_tries is 1 and the image is running', '1', true, 1],
  ['unknown if the image is running but GRUB has not decremented muster_tries', '2', true, null],
  ['unknown if the GRUB variable muster_tries is not a number', 'x', false, null],
])('the number of boot attempts left for a new OS image is %s', (_, count, isBooted, left) => {
  expect(triesLeft(new Map([['muster_tries', count]]), isBooted)).toBe(left)
})

it('muster reports no fallback reason for a recovery boot if GRUB recorded only that an OS image was unreadable', () => {
  expect(findFallbackTrigger({ slot: 'recovery' }, new Map([['muster_why', 'unreadable']]))).toBeUndefined()
})
