/**
 * Enforces one rule for all slot engines (rule 7 of docs/protocol.md): a machine counts as upgraded only if it has
 * booted the staged image, or if its engine proves that it ran the target already. An update tool's exit code proves
 * nothing, and some tools report a new release as running as soon as it is staged.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { writeDurably } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { type SlotEngine, SlotError, type SlotStatus, type StageTarget } from '../slot-engine.ts'

/** The image that was running in this boot, before muster changed any slot. */
const pinSchema = z.object({
  bootId: z.string(),
  digest: z.string().nullable(),
  version: z.string().nullable(),
})

export class BootedImage {
  readonly #engine: SlotEngine
  readonly #path: string
  #pinned: z.infer<typeof pinSchema> | null

  constructor(engine: SlotEngine, directory: string) {
    this.#engine = engine
    this.#path = join(directory, 'booted.json')
    this.#pinned = readJsonFile(this.#path, pinSchema)
  }

  /** Returns the engine's status, but ignores a claim that the running image has changed without a reboot. */
  async status(): Promise<SlotStatus> {
    const status = await this.#engine.status()
    const pinned = this.#pinned
    if (pinned?.bootId !== status.bootId || pinned.digest === status.booted.digest) return status

    return {
      ...status,
      booted: { ...status.booted, digest: pinned.digest, version: pinned.version },
      trial: status.trial === null ? null : { ...status.trial, isBooted: false },
    }
  }

  /** Fixes the running image until the next reboot or `releaseIfSettled`. Call this before any change to the slots. */
  async pin({ bootId, booted: { digest, version } }: SlotStatus): Promise<void> {
    if (bootId === null || (this.#pinned?.bootId === bootId && this.#pinned.digest === digest)) return

    this.#pinned = { bootId, digest, version }
    // A full disk must not block a rollback, so a failed write leaves the pin in memory only.
    await writeDurably(this.#path, JSON.stringify(this.#pinned)).catch(() => undefined)
  }

  /**
   * Trusts the engine again if it names the pinned image, and no change to the slots awaits a reboot. A soft reboot
   * changes the running image but not the boot ID, so a pin that outlived its rollout step would hide that change.
   */
  async releaseIfSettled(): Promise<void> {
    const pinned = this.#pinned
    if (pinned === null) return

    const { bootId, booted, next, trial } = await this.#engine.status()
    const isSettled = booted.digest === pinned.digest && trial === null && next.slot === booted.slot
    if (bootId === pinned.bootId && !isSettled) return

    await rm(this.#path, { force: true }).catch(() => undefined)
    this.#pinned = null
  }

  /**
   * Stages the target, and returns whether it now waits for a reboot or was running already.
   * @throws SlotError if the update tool reported success, but neither is true
   */
  async stage(target: StageTarget): Promise<'staged' | 'running'> {
    await this.pin(await this.status())
    await this.#engine.stage(target)

    const { staged, trial } = await this.#engine.status()
    if (staged?.digest === target.digest || trial?.digest === target.digest) return 'staged'

    if ((await this.#engine.adoptRunning?.(target)) !== true) {
      throw new SlotError(
        'MUSTER_E_SLOT_ADAPTER',
        'the OS update tool reported success, but installed nothing, and the machine is not known to run the target',
        'check the log of the update tool, and that it can reach its repositories',
      )
    }
    await this.pin(await this.#engine.status())
    return 'running'
  }
}
