/**
 * Tracks when each problem and each wait began, for display only. The core and the host layer each report what they
 * observe, and an entry lasts as long as either of them reports it.
 */
import type { Millis } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'

type Observer = 'core' | 'host'

/** Records when each current problem or wait began, so that the status can show its age. */
export type SinceClock = Map<string, { readonly at: Millis; readonly seenBy: Set<Observer> }>

/** Returns when the condition began, or `now` if it has not been recorded yet. */
export const sinceOf = (clock: SinceClock, key: string, now: Millis): Millis => clock.get(key)?.at ?? now

/**
 * Records the problems and waits (`keys`) that `observer` currently sees, and returns which are new and which ended.
 */
export function noteSeen(
  clock: SinceClock,
  observer: Observer,
  keys: ReadonlySet<string>,
  beganAt: (key: string) => Millis,
): { readonly appeared: readonly string[]; readonly gone: readonly string[] } {
  const appeared = [...keys].filter((key) => !clock.get(key)?.seenBy.has(observer))
  for (const key of appeared) {
    const entry = clock.get(key) ?? { at: beganAt(key), seenBy: new Set() }
    entry.seenBy.add(observer)
    clock.set(key, entry)
  }
  const gone: string[] = []
  for (const [key, { seenBy }] of clock) {
    if (!keys.has(key) && seenBy.delete(observer)) gone.push(key)
    if (seenBy.size === 0) clock.delete(key)
  }
  return { appeared, gone }
}

/**
 * Records when the problems found by the daemon's I/O code began. It is called directly, because the event queue is
 * paused while the disk is full, and that problem would otherwise get no start time.
 */
export function noteHostProblems(clock: SinceClock, problems: readonly HostProblem[], now: Millis): void {
  noteSeen(clock, 'host', new Set(problems.map(({ code }) => code)), () => now)
}
