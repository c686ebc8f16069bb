/**
 * Tracks the start time of each problem and pending condition, so that the status can show its age. Both src/core and
 * src/host report conditions, and a start time is kept until neither reports the condition any more.
 */
import type { Millis } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'

type Observer = 'core' | 'host'

/** Records when each current problem or wait began, so that the status can show its age. */
export type SinceClock = Map<string, { readonly at: Millis; readonly seenBy: Set<Observer> }>

/** Returns when the condition began, or `now` if it has not been recorded yet. */
export const conditionStartTime = (clock: SinceClock, key: string, now: Millis): Millis =>
  clock.get(key)?.at ?? now

/** Records the set of conditions (`keys`) that one observer currently reports, and returns which began and ended. */
export function recordConditions(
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
 * Records the start times of problems found by the daemon's I/O layer. The daemon calls this outside its event queue,
 * because the queue stops while the disk is full, and the "disk full" problem needs a start time too.
 */
export function recordHostProblems(clock: SinceClock, problems: readonly HostProblem[], now: Millis): void {
  recordConditions(clock, 'host', new Set(problems.map(({ code }) => code)), () => now)
}
