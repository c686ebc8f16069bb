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
    { slot: 'active' },
    'passive',
    false,
    { muster_active: null, muster_passive: null, muster_stood_in: null },
  ],
  [{ slot: 'passive', fell: 'boots' }, null, true, STANDS_IN],
  [{ slot: 'passive', fell: 'boots' }, 'recovery', false, STANDS_IN],
  [{ slot: 'passive', fell: 'unreadable' }, null, false, { muster_passive: null, muster_stood_in: null }],
  [{ slot: 'recovery', fell: 'boots' }, 'passive', true, { muster_stood_in: 'recovery' }],
  [{ slot: 'recovery', fell: 'boots' }, 'recovery', false, { muster_stood_in: 'recovery' }],
  [{ slot: 'recovery' }, null, false, {}],
  [{ slot: null, fell: 'boots' }, null, false, {}],
] as const)(
  'muster updates GRUB’s boot counters, and reboots to retry the active slot only when failed boots first cause a fallback to an image (this boot: %j, earlier fallback: %s, reboots: %s)',
  (booted, stoodIn, isAgain, changes) => {
    const env = new Map(stoodIn === null ? [] : [['muster_stood_in', stoodIn]])
    expect(afterBoot(booted, env)).toEqual({ changes, isAgain })
  },
)

it.each([
  ['2', false, 2],
  ['1', true, 1],
  ['2', true, null],
  ['x', false, null],
])(
  'the number of remaining trial boots is read from GRUB’s counter, or is null if the counter is implausible (counter: %s, new image running: %s, expected: %s)',
  (count, isBooted, left) => {
    expect(triesLeft(new Map([['muster_tries', count]]), isBooted)).toBe(left)
  },
)

it('an old GRUB’s "unreadable" flag is not reported as the reason for booting the recovery system', () => {
  expect(fallbackTriggerOf({ slot: 'recovery' }, new Map([['muster_why', 'unreadable']]))).toBeUndefined()
})
