/** Defines the interface for draining a machine before it reboots. */
import type { EvictionHold } from '../../core/rollouts/drain-pass.ts'
import type { Observation } from '../../core/status/apps/workloads.ts'
import type { WriteLog } from '../base/log/log.ts'

/** Connects a drain to the rest of the cluster, because a kubelet's credentials show only its own pods. */
export interface DrainGuard {
  /** Moves the volumes that can follow their pods. Returns what the evictions wait for, or null once they may begin. */
  prepare(): Promise<string | null>
  evictionHolds(signal: AbortSignal): Promise<Observation<readonly EvictionHold[]>>
  /** Shows in the status what the drain waits for or warns about. */
  setStatusNote(note: string | null): void
}

/** Receives what a drain is waiting for. The text completes a sentence that starts with "the drain". */
export type OnDrainProgress = (waiting: string) => void

export interface NodeDrainer {
  /**
   * Cordons this machine and evicts the pods that can run elsewhere. The call is idempotent.
   * @returns whether {@link uncordon} is needed afterwards
   */
  drain(signal: AbortSignal, onProgress?: OnDrainProgress): Promise<boolean>
  /** Uncordons the Node, unless an operator cordoned it. The call is idempotent, and can be retried after an error. */
  uncordon(): Promise<void>
}

/** A failed drain. The machine does not reboot, and an operator must decide how to proceed. */
export class DrainError extends Error {
  override readonly name = 'DrainError'
  readonly code = 'MUSTER_E_TENANT_STAYS'
  readonly hint: string

  constructor(message: string, hint: string, options?: ErrorOptions) {
    super(message, options)
    this.hint = hint
  }
}

/** Thrown when a drain times out with pods remaining. A caller may still reboot, unlike after other drain errors. */
export class PodsRemainError extends DrainError {}

/** Returns a drainer that does nothing, for machines that run no pods. */
export function noDrainer(reason: string, log: WriteLog): NodeDrainer {
  return {
    drain: async () => {
      log('info', 'drain.nothing', { why: reason })
      return false
    },
    uncordon: async () => undefined,
  }
}
