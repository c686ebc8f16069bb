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
  test('is ignored if the machine has rebooted since the request was issued, or if the request’s deadline has passed', () => {
    expect(take(null, {}, at(TIMEOUT_MS - 1))).toEqual(GOING)
    expect(take(null, {}, at(TIMEOUT_MS))).toBeNull()
    expect(take(null, {}, at(0, 'boot 2'))).toBeNull()
  })

  test('cannot move a shutdown in progress back to an earlier phase, or skip straight to powering off', () => {
    const backingUp = { ...GOING, stage: 'backup' } as const
    expect(take(backingUp, { stage: 'apps' })?.stage).toBe('backup')
    expect(take(backingUp, { stage: 'off' })?.stage).toBe('servers')
  })

  test('can bring forward the deadline of a shutdown in progress, but never postpone it', () => {
    expect(take(GOING, { until: 50_000 })).toEqual(GOING)
    expect(take(GOING, { ids: ['new'], until: 50_000 })).toMatchObject({ ids: ['old', 'new'], until: 50_000 })
    expect(take(GOING, { ids: ['new'], until: 500_000 })?.until).toBe(TIMEOUT_MS)
  })

  test.each([
    ['causes no second shutdown if the machine has powered off and booted', 'off', 'returning'],
    ['resumes the shutdown if a reboot interrupts the shutdown', 'servers', 'going'],
  ] as const)('%s and the request is then repeated', (_, stage, phase) => {
    const again = at(0, 'boot 2')
    expect(take(recordAt({ ...GOING, stage }, again), { boot: 'boot 2' }, again)?.phase).toBe(phase)
  })
})

test('after a cluster shutdown, failover stays suspended for the first ten minutes of the next boot, but not after later boots', () => {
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
  ['trying to power off', 'off', 'kept running'],
  ['stopping its apps', 'apps', 'was frozen'],
] as const)(
  'a machine that is still %s after the deadline of a cluster shutdown stays on, and reports why',
  (_, stage, why) => {
    const record = { ...GOING, stage }
    expect(recordAt(record, at(TIMEOUT_MS + OVERDUE_MS - 1))).toEqual(record)
    expect(recordAt(record, at(TIMEOUT_MS + OVERDUE_MS))).toMatchObject({
      phase: 'returning',
      failure: expect.stringContaining(why),
    })
  },
)
