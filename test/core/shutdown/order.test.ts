import { describe, expect, test } from 'vitest'
import {
  holdOf,
  OVERDUE_MS,
  RETURN_MS,
  recordAt,
  type ShutdownOrder,
  type ShutdownRecord,
  takeOrder,
} from '../../../src/core/shutdown/order.ts'
import { GOING, ORDER, TIMEOUT_MS } from './fixtures.ts'

const at = (now: number, boot = ORDER.boot) => ({ boot, now })
const take = (record: ShutdownRecord | null, changes: Partial<ShutdownOrder> = {}, uptime = at(0)) =>
  takeOrder(record, { ...ORDER, ...changes }, uptime, ['a'])

describe('a cluster shutdown request to a machine', () => {
  test('is valid for one boot only, and until its deadline', () => {
    expect(take(null, {}, at(TIMEOUT_MS - 1))).toEqual(GOING)
    expect(take(null, {}, at(TIMEOUT_MS))).toBeNull()
    expect(take(null, {}, at(0, 'boot 2'))).toBeNull()
  })

  test('can only move the shutdown to a later stage, and never directly to power-off', () => {
    const backingUp = { ...GOING, stage: 'backup' } as const
    expect(take(backingUp, { stage: 'apps' })?.stage).toBe('backup')
    expect(take(backingUp, { stage: 'off' })?.stage).toBe('servers')
  })

  test('can shorten the deadline if it is a new request, but never extend it', () => {
    expect(take(GOING, { until: 50_000 })).toEqual(GOING)
    expect(take(GOING, { ids: ['new'], until: 50_000 })).toMatchObject({ ids: ['old', 'new'], until: 50_000 })
    expect(take(GOING, { ids: ['new'], until: 500_000 })?.until).toBe(TIMEOUT_MS)
  })

  test.each([
    ['off', 'returning'],
    ['servers', 'going'],
  ] as const)(
    'that is repeated after a reboot resumes the shutdown only if it had not reached power-off (stage "%s")',
    (stage, phase) => {
      const again = at(0, 'boot 2')
      expect(take(recordAt({ ...GOING, stage }, again), { boot: 'boot 2' }, again)?.phase).toBe(phase)
    },
  )
})

test('failover stays suspended until ten minutes after the boot that follows a shutdown, and not on later boots', () => {
  const back = recordAt(GOING, at(0, 'boot 2'))
  const over = recordAt(back, at(RETURN_MS, 'boot 2'))
  const records = [
    null,
    GOING,
    recordAt(back, at(RETURN_MS - 1, 'boot 2')),
    over,
    recordAt(over, at(0, 'boot 3')),
  ]
  expect(records.map(holdOf)).toEqual([null, 'going', 'returning', null, null])
})

test.each([
  ['off', 'kept running'],
  ['apps', 'was frozen'],
] as const)(
  'a machine that misses the shutdown deadline in the stage "%s" stays on, and reports that it %s',
  (stage, why) => {
    const record = { ...GOING, stage }
    expect(recordAt(record, at(TIMEOUT_MS + OVERDUE_MS - 1))).toEqual(record)
    expect(recordAt(record, at(TIMEOUT_MS + OVERDUE_MS))).toMatchObject({
      phase: 'returning',
      failure: expect.stringContaining(why),
    })
  },
)
