/**
 * Catches exceptions in display code. An exception in one part of the status, dashboard or metrics loses only that
 * part, and is reported as a bug. Never wrap decision logic: the state cannot be trusted after it throws.
 */

/** A callback that reports a caught exception as a bug. `part` names the code that threw, such as `status.rollout`. */
export type OnBug = (part: string, error: unknown) => void

/** The bug handler outside the daemon. It rethrows, so that tests and the simulator fail on any exception. */
export const rethrow: OnBug = (_part, error) => {
  throw error
}

export function guarded<T>(onBug: OnBug, part: string, compute: () => T, fallback: T): T {
  try {
    return compute()
  } catch (error) {
    onBug(part, error)
    return fallback
  }
}
