/** The part of a node's state that belongs to guarded commands. */
import type { Millis, NodeId } from '../base/ids.ts'

/** The progress of `muster run` on this node. Each `attempt` is the ID of a disruption lock. */
export interface GuardedCommandState {
  /**
   * The pending request of `muster run` to start its command. The command's process waits until the servers approve.
   */
  pendingStart: (CommandStartRequest & { readonly until: Millis }) | null
  /** When a command last asked to use this node's disruption lock. A lock that stays unused is released. */
  lastUse: { readonly attempt: number; readonly at: Millis } | null
  /** When a command first asked to start under this lock. */
  waitsSince: { readonly attempt: number; readonly at: Millis } | null
  /** The last disruption lock that this node held as a rollout step of `muster run --all`. */
  rolloutLockId: number | null
  /** The last disruption lock whose command has ended without a reboot. */
  endedLockId: number | null
  /** When the `muster run` command exited, if it should reboot the machine and the reboot has not happened yet. */
  exitBeforeReboot: { readonly attempt: number; readonly at: Millis } | null
  /** Since when the machine has been continuously healthy after its command. */
  healthySince: Millis | null
  /** This daemon's requests for the disruption lock, if it must restart k3s (core/self-restart.ts). */
  restart: { readonly leader: NodeId; tries: number; askAt: Millis } | null
  /** The result of a `muster run --all` command. `fault` is the error, or null on success. */
  verdict: { readonly attempt: number; readonly fault: string | null } | null
}

export interface CommandStartRequest {
  readonly kind: 'errand.begin'
  readonly request: string
  readonly attempt: number
  /** The PID and start time of the command's process, which identify it even across a restart of the daemon. */
  readonly process: string
  readonly reboots: boolean
}

/** The waiting nodes, in the order of their first request. */
export type GuardedCommandQueue = Map<NodeId, { at: Millis; readonly acceptDowntime: boolean }>
