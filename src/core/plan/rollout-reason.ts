/**
 * Reads the reason of a halted rollout. The signed plan carries these details only in that text, at every format level,
 * so its writers must keep this wording. The results are used only for display.
 */

/** Returns why a rollout has stopped at this machine, or null if the plan's reason is about another machine. */
export const parseRolloutStopReason = (reason: string | null, name: string): string | null =>
  reason?.startsWith(`${name}: `) ? reason.slice(`${name}: `.length) : null

/** Returns the serving check that has halted a rollout. */
export const checkInRolloutReason = (reason: string | null): string | undefined =>
  /\bthe ([a-z-]+) check fails/.exec(reason ?? '')?.[1]
