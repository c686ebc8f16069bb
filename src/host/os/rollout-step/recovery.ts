/** Copies the running image to the recovery slot if the engine supports it, once per image and daemon start. */

import type { WriteLog } from '../../base/log/log.ts'
import type { SlotEngine, SlotStatus } from '../slot-engine.ts'

export class RecoveryRenewal {
  readonly #engine: SlotEngine
  readonly #log: WriteLog
  #renewedFor: string | null = null

  constructor({ engine, log }: { engine: SlotEngine; log: WriteLog }) {
    this.#engine = engine
    this.#log = log
  }

  /** Updates the recovery slot. A failure is only logged, because the older recovery image remains usable. */
  async renew({ booted }: SlotStatus): Promise<void> {
    if (this.#engine.renewRecovery === undefined) return
    if (this.#renewedFor === booted.digest) return
    this.#renewedFor = booted.digest
    try {
      if (await this.#engine.renewRecovery())
        this.#log('info', 'slots.recovery-renewed', { digest: booted.digest ?? '' })
    } catch (error) {
      this.#log('warn', 'slots.recovery-not-renewed', { message: String(error) })
    }
  }
}
