/**
 * Tracks when each problem and each wait began, for display only. The core and the host layer each report what they
 * observe, and an entry lasts as long as either of them reports it.
 */
import type { Millis } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'

type Observer = 'core' | 'host'

/** Start times, by problem code or by the key of a pending condition. */
export type SinceClock = Map<string, { readonly at: Millis; readonly seenBy: Set<Observer> }>

/** Returns when the condition began, or `now` if it has not been recorded yet. */
export const sinceOf = (clock: SinceClock, key: string, now: Millis): Millis => clock.get(key)?.at ?? now

/** Records all keys that an observer sees now, and returns those that appeared or disappeared since its last call. */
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
 * Records when the host layer's problems began. This bypasses the event queue, which is paused while the disk rejects
 * writes.
 */
export function noteHostProblems(clock: SinceClock, problems: readonly HostProblem[], now: Millis): void {
  noteSeen(clock, 'host', new Set(problems.map(({ code }) => code)), () => now)
}
