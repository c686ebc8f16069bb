/** What a machine must be drained of before it reboots. */
import type { WriteLog } from '../base/log/log.ts'

export interface NodeDrainer {
  /**
   * Resolves when nothing new is scheduled here and everything that can move has moved. Idempotent.
   * @returns whether {@link uncordon} is needed afterwards
   */
  drain(signal: AbortSignal): Promise<boolean>
  /**
   * Leaves a person's own cordon. Idempotent.
   * @throws where the API refuses now, as when the Node changes meanwhile: retry
   */
  uncordon(): Promise<void>
}

/** The machine then does not reboot, and a person decides. */
export class DrainError extends Error {
  override readonly name = 'DrainError'
  readonly code = 'MUSTER_E_TENANT_STAYS'
  readonly hint: string

  constructor(message: string, hint: string, options?: ErrorOptions) {
    super(message, options)
    this.hint = hint
  }
}

/** The drain timed out. Other errors, such as a disk that would stay locked, forbid every reboot. */
export class PodsRemainError extends DrainError {}

/** etcd goes down with its machine: the plan has checked the quorum. */
export function noDrainer(why: string, log: WriteLog): NodeDrainer {
  return {
    drain: async () => {
      log('info', 'drain.nothing', { why })
      return false
    },
    uncordon: async () => undefined,
  }
}
