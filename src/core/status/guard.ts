/**
 * What only describes must not kill. Each part of a status, a page or the metrics is made under a guard: an
 * exception there costs that part, and is reported as a bug. Nothing that decides may run under a guard,
 * because the state cannot be trusted after its exception.
 */

/** @param part such as `status.rollout` or `page.machines`; it ends up in the code of a problem */
export type OnBug = (part: string, error: unknown) => void

/** For all but the daemon: tests and the simulator fail at a bug, wherever it is. */
export const rethrow: OnBug = (_part, error) => {
  throw error
}

export function guarded<T>(onBug: OnBug, part: string, make: () => T, instead: T): T {
  try {
    return make()
  } catch (error) {
    onBug(part, error)
    return instead
  }
}
