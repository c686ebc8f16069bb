import { describe, expect, test } from 'vitest'
import {
  advanceShutdownRecord,
  mergeShutdownRequest,
  SHUTDOWN_OVERDUE_AFTER_MS,
  SHUTDOWN_RETURN_TIMEOUT_MS,
  type ShutdownRecord,
  type ShutdownRequestMessage,
  shutdownHoldOf,
} from '../../../src/core/shutdown/request.ts'
import { ORDER, SHUTTING_DOWN, TIMEOUT_MS } from './fixtures.ts'

const at = (now: number, boot = ORDER.boot) => ({ boot, now })
const take = (record: ShutdownRecord | null, changes: Partial<ShutdownRequestMessage> = {}, uptime = at(0)) =>
  mergeShutdownRequest(record, { ...ORDER, ...changes }, uptime, ['a'])

describe('a cluster shutdown request to a machine', () => {
  test('is ignored if the machine has rebooted since the request was issued, or if the request’s deadline has passed', () => {
    expect(take(null, {}, at(TIMEOUT_MS - 1))).toEqual(SHUTTING_DOWN)
    expect(take(null, {}, at(TIMEOUT_MS))).toBeNull()
    expect(take(null, {}, at(0, 'boot 2'))).toBeNull()
  })

  test('can neither return an ongoing shutdown to an earlier phase nor skip from the backup phase to powering off', () => {
    const backingUp = { ...SHUTTING_DOWN, stage: 'backup' } as const
    expect(take(backingUp, { stage: 'apps' })?.stage).toBe('backup')
    expect(take(backingUp, { stage: 'off' })?.stage).toBe('servers')
  })

  test('can make the deadline of an ongoing shutdown earlier, but never later', () => {
    expect(take(SHUTTING_DOWN, { until: 50_000 })).toEqual(SHUTTING_DOWN)
    expect(take(SHUTTING_DOWN, { ids: ['new'], until: 50_000 })).toMatchObject({
      ids: ['old', 'new'],
      until: 50_000,
    })
    expect(take(SHUTTING_DOWN, { ids: ['new'], until: 500_000 })?.until).toBe(TIMEOUT_MS)
  })

  test.each([
    [
      'causes no second shutdown if sent again after the machine has powered off and booted',
      'off',
      'returning',
    ],
    ['resumes the shutdown if sent again after the machine has rebooted midway', 'servers', 'going'],
  ] as const)('%s', (_, stage, phase) => {
    const again = at(0, 'boot 2')
    expect(
      take(advanceShutdownRecord({ ...SHUTTING_DOWN, stage }, again), { boot: 'boot 2' }, again)?.phase,
    ).toBe(phase)
  })
})

test('failover is suspended for ten minutes after the first boot that follows a cluster shutdown, but not after later boots', () => {
  const back = advanceShutdownRecord(SHUTTING_DOWN, at(0, 'boot 2'))
  const over = advanceShutdownRecord(back, at(SHUTDOWN_RETURN_TIMEOUT_MS, 'boot 2'))
  const records = [
    null,
    SHUTTING_DOWN,
    advanceShutdownRecord(back, at(SHUTDOWN_RETURN_TIMEOUT_MS - 1, 'boot 2')),
    over,
    advanceShutdownRecord(over, at(0, 'boot 3')),
  ]
  expect(records.map(shutdownHoldOf)).toEqual([null, 'going', 'returning', null, null])
})

test.each([
  ['trying to power off', 'off', 'kept running'],
  ['stopping its apps', 'apps', 'was frozen'],
] as const)(
  'a machine abandons a cluster shutdown and records the reason if the machine is still %s well after the shutdown’s deadline',
  (_, stage, why) => {
    const record = { ...SHUTTING_DOWN, stage }
    expect(advanceShutdownRecord(record, at(TIMEOUT_MS + SHUTDOWN_OVERDUE_AFTER_MS - 1))).toEqual(record)
    expect(advanceShutdownRecord(record, at(TIMEOUT_MS + SHUTDOWN_OVERDUE_AFTER_MS))).toMatchObject({
      phase: 'returning',
      failure: expect.stringContaining(why),
    })
  },
)
