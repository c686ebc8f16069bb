import { describe, expect, it } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import {
  BACKUP_OVERDUE_GRACE_MS,
  BACKUP_WINDOW_MS,
  type BackupSummary,
  dueSince,
  isLocalBackupWindow,
  lastDueTime,
  outdatedBackups,
  overdueMs,
} from '../../../src/features/backups/core/schedule.ts'

const HOUR = 3_600_000
const NIGHTLY = { everyMs: 24 * HOUR, atMs: 3 * HOUR }
const at = (text: string): number => Date.parse(`2026-12-${text}:00Z`)
const backup = (time: string, more: Partial<BackupSummary> = {}): BackupSummary => ({
  id: time,
  at: at(time),
  isScheduled: true,
  isVerified: true,
  ...more,
})

describe('a scheduled datastore backup', () => {
  it('is due at the configured time of day, and then repeats at the configured interval', () => {
    expect(lastDueTime(NIGHTLY, at('20T02:59'))).toBe(at('19T03:00'))
    expect(lastDueTime(NIGHTLY, at('20T03:00'))).toBe(at('20T03:00'))
    const sixHourly = { everyMs: 6 * HOUR, atMs: 21 * HOUR }
    expect(lastDueTime(sixHourly, at('20T14:00'))).toBe(at('20T09:00'))
    expect(lastDueTime({ everyMs: 48 * HOUR, atMs: 3 * HOUR }, at('20T14:00'))).toBeLessThanOrEqual(
      at('20T03:00'),
    )
  })

  it('is skipped if a verified backup, even a manual backup, was made since the scheduled time', () => {
    const now = at('20T10:00')
    expect(dueSince(NIGHTLY, [backup('20T03:00')], now)).toBeNull()
    expect(dueSince(NIGHTLY, [backup('20T09:00', { isScheduled: false })], now)).toBeNull()
    for (const seen of [[], [backup('19T23:00')], [backup('20T04:00', { isVerified: false })]])
      expect(dueSince(NIGHTLY, seen, now)).toBe(at('20T03:00'))
  })

  it('may start on only one server at first, and on the other servers after staggered delays; the first server changes daily', () => {
    const servers = ['c', 'a', 'b'].map(nodeId)
    const windowsOn = (due: number, since: number, afterMs: number): string[] =>
      servers.filter((self) =>
        isLocalBackupWindow(NIGHTLY, due, since, self, servers, Math.max(due, since) + afterMs),
      )
    const days = ['18T03:00', '19T03:00', '20T03:00'].map(at)
    const first = days.map((due) => windowsOn(due, 0, 0))
    expect(first.map(({ length }) => length)).toEqual([1, 1, 1])
    expect(new Set(first.flat()).size).toBe(3)
    expect(windowsOn(at('20T03:00'), 0, BACKUP_WINDOW_MS)).toHaveLength(2)
    expect(windowsOn(at('20T03:00'), 0, 2 * BACKUP_WINDOW_MS)).toHaveLength(3)
    // All servers have just started, long after the backup was due.
    expect(windowsOn(at('20T03:00'), at('20T12:00'), 0)).toEqual(first[2])
    expect(isLocalBackupWindow(NIGHTLY, 0, 0, nodeId('d'), servers, at('20T03:00'))).toBe(false)
  })

  it('is reported as overdue only after a grace period has passed since the scheduled time', () => {
    const old = [backup('19T03:01')]
    const due = at('20T03:00')
    expect(overdueMs(NIGHTLY, old, 0, due + BACKUP_OVERDUE_GRACE_MS - 1)).toBeNull()
    expect(overdueMs(NIGHTLY, old, 0, due + BACKUP_OVERDUE_GRACE_MS)).toBe(
      due + BACKUP_OVERDUE_GRACE_MS - at('19T03:01'),
    )
    expect(overdueMs(NIGHTLY, old, due + HOUR, due + HOUR)).toBeNull()
    expect(overdueMs(NIGHTLY, [], 0, due + BACKUP_OVERDUE_GRACE_MS)).toBe(Number.POSITIVE_INFINITY)
  })

  it('that was missed is still reported as overdue when the next scheduled time arrives', () => {
    const now = at('20T03:00')
    expect(overdueMs(NIGHTLY, [backup('18T03:01')], 0, now)).toBe(now - at('18T03:01'))
    const often = { everyMs: 10 * 60_000, atMs: 0 }
    expect(overdueMs(often, [backup('20T02:00')], 0, now)).toBe(HOUR)
    expect(overdueMs(often, [backup('20T02:41')], 0, now)).toBeNull()
  })

  it('is due even if a backup with a future date exists', () => {
    const future = backup('25T03:00')
    const now = at('20T10:00')
    expect(dueSince(NIGHTLY, [future], now)).toBe(at('20T03:00'))
    expect(overdueMs(NIGHTLY, [future], 0, now)).toBe(Number.POSITIVE_INFINITY)
  })
})

describe('backup retention', () => {
  const days = ['17T03:00', '18T03:00', '19T03:00', '20T03:00']
  const now = at('20T10:00')

  it('deletes a backup only if the configured number of newer, verified backups exist', () => {
    expect(
      outdatedBackups(
        days.map((day) => backup(day)),
        2,
        now,
      ),
    ).toEqual(['17T03:00', '18T03:00'])
    expect(
      outdatedBackups(
        days.map((day) => backup(day)),
        0,
        now,
      ),
    ).toEqual(['17T03:00', '18T03:00', '19T03:00'])
    const unread = days.map((day) => backup(day, { isVerified: day === '17T03:00' }))
    expect(outdatedBackups(unread, 1, now)).toEqual([])
    expect(outdatedBackups([], 3, now)).toEqual([])
  })

  it('counts neither duplicate copies nor future-dated backups towards the number of backups to keep', () => {
    const copies = days.flatMap((day) => [backup(day), backup(day, { isVerified: false }), backup(day)])
    expect(outdatedBackups(copies, 3, now)).toEqual(['17T03:00'])
    expect(outdatedBackups([...copies, backup('25T03:00')], 4, now)).toEqual([])
  })

  it('keeps the three newest backups made before rollouts, and does not count them towards the limit for scheduled backups', () => {
    const changes = ['01', '02', '03', '04'].map((hour) =>
      backup(`20T${hour}:30`, { occasion: 'before-change' }),
    )
    expect(outdatedBackups([...changes, ...days.map((day) => backup(day))], 4, now)).toEqual(['20T01:30'])
  })

  it('keeps all daily datastore backups even if the creation of volumes has triggered several newer backups', () => {
    const extra = ['01', '02', '03', '04'].map((hour) => backup(`20T${hour}:30`, { occasion: 'new-volume' }))
    expect(outdatedBackups([...extra, ...days.map((day) => backup(day))], 4, now)).toEqual(['20T01:30'])
  })

  it('counts manual backups separately from scheduled ones', () => {
    const own = backup('01T12:00', { isScheduled: false })
    expect(outdatedBackups([own, ...days.map((day) => backup(day))], 1, now)).not.toContain(own.id)
  })
})
