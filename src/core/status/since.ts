/**
 * The one clock for "since": when each problem and each wait began. The core and the host each say what they
 * see, and a thing lasts while either of them does. Nothing is decided by these times.
 */
import type { Millis } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'

type Observer = 'core' | 'host'

/** By the code of a problem, or the key of a thing waited for. */
export type SinceClock = Map<string, { readonly at: Millis; readonly seenBy: Set<Observer> }>

/** What nobody has noted yet begins now. */
export const sinceOf = (clock: SinceClock, key: string, now: Millis): Millis => clock.get(key)?.at ?? now

/**
 * @param keys all that the observer sees now
 * @returns what it did not see the last time, and what it no longer sees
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

/** This is no event, because the core gets none while the disk refuses its state, and that is a problem too. */
export function noteHostProblems(clock: SinceClock, problems: readonly HostProblem[], now: Millis): void {
  noteSeen(clock, 'host', new Set(problems.map(({ code }) => code)), () => now)
}
