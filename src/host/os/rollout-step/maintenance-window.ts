/** Matches the maintenance window in which a machine may reboot, in local time. `22:30-05:00` spans midnight. */
import { statSync } from 'node:fs'
import type { ObservedOsState, OsSpec } from '../../../core/plan/os.ts'
import { runProgram } from '../../base/run-program.ts'

const WINDOW_PATTERN = /^((?:[01]\d|2[0-3]):[0-5]\d)-((?:[01]\d|2[0-3]):[0-5]\d)$/
const DATE_OUTPUT = /^(\d\d:\d\d) (\S{1,16}) ([+-]\d\d)(\d\d)$/
const DATE_TIMEOUT_MS = 10_000

/** Returns whether a time such as `04:30` is inside the maintenance window. A malformed window is never open. */
export function isWindowOpen(window: string, time: string): boolean {
  const [, from, to] = WINDOW_PATTERN.exec(window) ?? []
  if (from === undefined || to === undefined) return false
  return from <= to ? time >= from && time < to : time >= from || time < to
}

/** Returns whether the machine may reboot now. While the window keeps a rollout waiting, it adds the local time. */
export async function observeMaintenanceWindow(
  spec: OsSpec | null,
): Promise<Pick<ObservedOsState, 'isInWindow' | 'localTime'>> {
  if (spec === null) return { isInWindow: false }
  if (spec.window === null) return { isInWindow: true }

  const now = await readLocalTime()
  const isInWindow = now !== null && isWindowOpen(spec.window, now.time)
  // The time changes every minute, and the leader sends every change to all members.
  if (isInWindow || spec.step.kind === 'rest') return { isInWindow }
  return {
    isInWindow,
    localTime: now === null ? 'unknown, because `date` fails' : `${now.time} ${now.zone}`,
  }
}

interface LocalTime {
  readonly time: string
  readonly zone: string
}

/** `date` runs again only if the minute or the zone has changed. */
let cachedTime: { readonly key: string; readonly local: LocalTime } | null = null

/** Asks `date`, because Node keeps the zone that it started with, and uses its own copy of the zones' rules. */
async function readLocalTime(): Promise<LocalTime | null> {
  const zoneFile = statSync('/etc/localtime', { throwIfNoEntry: false })
  const key = [Math.floor(Date.now() / 60_000), zoneFile?.ino, zoneFile?.ctimeMs, process.env.TZ].join()
  if (cachedTime?.key === key) return cachedTime.local

  const options = { env: { LC_ALL: 'C' }, timeoutMs: DATE_TIMEOUT_MS }
  const { stdout } = await runProgram('date', ['+%H:%M %Z %z'], options)
  const [, time, abbreviation, hours, minutes] = DATE_OUTPUT.exec(stdout) ?? []
  if (time === undefined) return null

  cachedTime = { key, local: { time, zone: `${abbreviation} (UTC${hours}:${minutes})` } }
  return cachedTime.local
}
