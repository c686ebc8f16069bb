/** Defines the interface for draining a machine before it reboots. */
import type { WriteLog } from '../base/log/log.ts'

export interface NodeDrainer {
  /**
   * Resolves when nothing new is scheduled here and everything that can move has moved. Idempotent.
   * @returns whether {@link uncordon} is needed afterwards
   */
  drain(signal: AbortSignal): Promise<boolean>
  /** Removes muster's cordon, but not an operator's. It is idempotent, so retry if the API rejects the request. */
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

/** A drain that timed out with pods remaining. This is the only drain error that a caller may ignore to reboot. */
export class PodsRemainError extends DrainError {}

/** Returns a drainer that does nothing, for machines that run no pods. */
export function noDrainer(why: string, log: WriteLog): NodeDrainer {
  return {
    drain: async () => {
      log('info', 'drain.nothing', { why })
      return false
    },
    uncordon: async () => undefined,
  }
}
