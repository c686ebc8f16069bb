/** Matches the maintenance window in which a machine may reboot, in local time. `22:30-05:00` spans midnight. */

const WINDOW = /^([01][0-9]|2[0-3]):([0-5][0-9])-([01][0-9]|2[0-3]):([0-5][0-9])$/

/** Returns whether `now` is inside the maintenance window. Null is always open, and a malformed window never is. */
export function isWindowOpen(window: string | null, now: Date): boolean {
  if (window === null) return true
  const [, ...parts] = WINDOW.exec(window) ?? []
  const [fromHour = 0, fromMinute = 0, toHour = 0, toMinute = 0] = parts.map(Number)
  if (parts.length !== 4) return false
  const minute = now.getHours() * 60 + now.getMinutes()
  const [from, to] = [fromHour * 60 + fromMinute, toHour * 60 + toMinute]
  return from <= to ? minute >= from && minute < to : minute >= from || minute < to
}
