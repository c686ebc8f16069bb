/** Declares what all faults have in common. */

/** When and where a fault occurs: a time in milliseconds, and a machine's index in the schedule. */
export interface Target {
  readonly at: number
  readonly machine: number
}
