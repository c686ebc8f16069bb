/** Brings the boot configuration and the recovery slot up to the running image, once per image and daemon start. */

import type { WriteLog } from '../../base/log/log.ts'
import type { SlotEngine, SlotStatus } from '../slot-engine.ts'

export class RecoveryRenewal {
  readonly #engine: SlotEngine
  readonly #log: WriteLog
  #renewedDigest: string | null = null

  constructor({ engine, log }: { engine: SlotEngine; log: WriteLog }) {
    this.#engine = engine
    this.#log = log
  }

  /** Updates what the engine supports. A failure is only logged, because the older version remains usable. */
  async renew({ booted }: SlotStatus): Promise<void> {
    if (this.#renewedDigest === booted.digest) return
    this.#renewedDigest = booted.digest

    const digest = booted.digest ?? ''
    try {
      if (await this.#engine.renewBootConfig?.()) this.#log('info', 'slots.boot-config-scheduled', { digest })
    } catch (error) {
      this.#log('warn', 'slots.boot-config-not-scheduled', { message: String(error) })
    }

    try {
      if (await this.#engine.renewRecovery?.()) this.#log('info', 'slots.recovery-renewed', { digest })
    } catch (error) {
      this.#log('warn', 'slots.recovery-not-renewed', { message: String(error) })
    }
  }
}
