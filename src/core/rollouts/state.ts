/** The part of a node's state that belongs to rollouts. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { ProgressClock } from './stall.ts'

export interface DegradedApps {
  /** The apps and volumes that lack replicas. */
  readonly short: readonly string[]
  /** The apps in `short` that have a ready replica, and another one that is starting. */
  readonly starting: readonly string[]
  /**
   * The volume replicas that are being rebuilt. A rollout waits for them without a timeout, because copying can take
   * hours. An operator can skip the wait by pausing and resuming the rollout between two machines.
   */
  readonly rebuilding: readonly string[]
  /** The PodDisruptionBudgets in `short` that have no pods. The wait has a time limit, because none may ever return. */
  readonly emptyBudgets?: readonly string[]
}

/** The leader's record of which apps one rollout is waiting for. */
export interface AppsWait {
  /** The number of the rollout. */
  readonly number: number
  /**
   * The apps that the rollout does not wait for, because they were not ready when it began or was resumed. `next` means
   * that they have not been queried yet, and null that the list was lost when the leader changed.
   */
  excused: readonly string[] | 'next' | null
  /** The apps that the rollout stopped waiting for after a timeout. */
  abandoned: readonly string[]
  /** Whether the rollout stopped waiting for the Kubernetes API, which has not answered since. */
  isApiAbandoned: boolean
  /** Set while a running rollout is between two machines, where it waits for the apps to become ready again. */
  gap: {
    /** How many machines had completed their step when this wait began. */
    readonly moved: number
    readonly since: Millis
    /** When the pending query for unready apps was sent, or null if no query is pending. */
    askedAt: Millis | null
    /** When to send the next query, or when the pending query times out. */
    askAt: Millis
    /** When Kubernetes last answered, or `since` if it has not answered yet. */
    answeredAt: Millis
    /** The apps and volumes that still lack replicas, or null until the first query is answered. */
    short: readonly string[] | null
    /**
     * The volume replicas that were last seen rebuilding. The rollout keeps waiting for them if the Kubernetes API
     * stops responding, because the disk load of a rebuild can stall the API.
     */
    rebuilding: readonly string[]
  } | null
}

/** The leader's record of when each machine's rollout step began, and when its current error first appeared. */
export interface RolloutStepTimes {
  readonly since: Map<NodeId, Millis>
  readonly errorSince: Map<NodeId, Millis>
}

export interface RolloutProgress {
  readonly sampledAt: Millis
  /** The clock of each running rollout, by its kind and number. */
  readonly clocks: ReadonlyMap<string, ProgressClock>
}
