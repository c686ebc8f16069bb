/**
 * Upgrades the OS with bootc (bootc: docs/src), which stages an image and finalises it at shutdown. `bootc rollback`
 * swaps the boot order and discards the staged image. bootc-fetch-apply-updates.timer must be disabled, because it
 * would undo a rollback and could boot a staged image at any time.
 * The composefs backend has no /run/ostree-booted and no command that only discards a staged image. Deleting the staged
 * deployment's file in /run has that effect (bootc: bootc_composefs/finalize.rs).
 */
import * as z from 'zod'
import { rejectAutoRebooters } from '../rebooters/rebooters.ts'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { withOciLayout } from './oci-layout.ts'
import { findDeployment } from './ostree.ts'
import { refusePendingChange, selectingNextBoot } from './pending-change.ts'
import { deploymentFailure, GREENBOOT_PATH } from './rpm-ostree.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'
import { parseToolOutput } from './tool-output.ts'

export const OSTREE_BOOTED = '/run/ostree-booted'
const COMPOSEFS_STAGED = '/run/composefs/staged-deployment'

const deploymentSchema = z
  .object({
    image: z.object({ imageDigest: z.string(), version: z.string().nullish() }).nullable(),
    /** The OSTree commit of the deployment. Absent with bootc's composefs backend. */
    ostree: z.object({ checksum: z.string() }).nullish(),
    /** Set by `bootc upgrade --download-only`. Such a deployment is not finalised at shutdown. */
    downloadOnly: z.boolean().nullish(),
  })
  .nullable()
const statusSchema = z.object({
  status: z.object({
    staged: deploymentSchema,
    booted: deploymentSchema,
    rollback: deploymentSchema,
    rollbackQueued: z.boolean().nullish(),
  }),
})

export class BootcTool implements SlotTool {
  readonly name = 'bootc'
  readonly traits: EngineTraits
  readonly #shell: Shell

  private constructor(shell: Shell, confirmsItself: boolean) {
    this.#shell = shell
    this.traits = { ...NO_TRAITS, stageArms: true, confirmsItself }
  }

  static async start(shell: Shell): Promise<BootcTool> {
    return new BootcTool(shell, await shell.has(GREENBOOT_PATH))
  }

  async observe(): Promise<ObservedToolState> {
    const { staged, booted, rollback, rollbackQueued } = await this.#status()

    // A staged image comes first in the boot order, even if a rollback was queued earlier.
    const bootOrder = rollbackQueued === true ? [staged, rollback, booted] : [staged, booted, rollback]
    const bootableDigests = bootOrder.filter((deployment) => deployment?.downloadOnly !== true).map(digestOf)

    return {
      booted: digestOf(booted),
      next: { slot: bootableDigests.find((digest) => digest !== null) ?? null, once: false },
      slots: bootOrder.flatMap((deployment) => {
        const digest = digestOf(deployment)
        if (digest === null) return []
        return [
          { slot: digest, digest, version: deployment?.image?.version ?? null, state: 'unknown' as const },
        ]
      }),
    }
  }

  prefetch(): Promise<void> {
    return this.#requireNoOtherUpdater()
  }

  async stage(target: StageTarget): Promise<string | null> {
    const { ref, path } = target
    if (ref === null && path === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'bootc requires a container image reference for an upgrade',
        'for example: REGISTRY/NAME@DIGEST',
      )
    }

    await this.#requireNoOtherUpdater()
    await selectingNextBoot(this.#shell, this, () =>
      ref === null
        ? withOciLayout(this.#shell, target, (layout) => this.#switch('--transport', 'oci', layout))
        : this.#switch(ref),
    )

    const { booted, next } = await this.observe()
    return next.slot === booted ? null : next.slot
  }

  /** Returns whether bootc has staged the running image again, as it does for the same image from another source. */
  async isRunning(): Promise<boolean> {
    const { staged, booted } = await this.#status()
    return digestOf(staged) !== null && digestOf(staged) === digestOf(booted)
  }

  async rootOf(slot: string): Promise<string | null> {
    const { staged, booted, rollback } = await this.#status()
    const commit = [staged, booted, rollback].find((deployment) => digestOf(deployment) === slot)?.ostree
      ?.checksum
    return commit === undefined ? null : await findDeployment(this.#shell, commit)
  }

  async confirm(): Promise<void> {
    // bootc has no step that marks a boot as successful. greenboot, if installed, does that after its own checks.
  }

  async fallbackCause({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    return deploymentFailure(this.#shell, slot, await this.observe())
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    const { booted, next } = await this.observe()
    if (from !== null && next.slot === from) return

    const { staged, rollbackQueued } = await this.#status()
    // `bootc rollback` swaps the boot order of the two installed deployments. If the rollback target already comes
    // first, a swap would select the wrong deployment, so only the staged image is discarded.
    const isOrderRight = (rollbackQueued === true) === (booted !== from)
    if (!isOrderRight) {
      await runOrThrow(this.#shell, 'bootc', ['rollback'])
    } else if (staged !== null) {
      const [program, ...args] = await this.#discardCommand()
      await runOrThrow(this.#shell, program, args)
    }
  }

  /** Throws if another program would reboot the machine, or has staged an image that `bootc switch` would discard. */
  async #requireNoOtherUpdater(): Promise<void> {
    await rejectAutoRebooters(this.#shell)

    const { staged, booted } = await this.#status()
    const slot = digestOf(staged)
    if (slot === null || slot === digestOf(booted) || staged?.downloadOnly === true) return
    const discardCommand = (await this.#discardCommand()).join(' ')
    await refusePendingChange(this.#shell, { slot, noun: 'image', discardCommand })
  }

  async #discardCommand(): Promise<[string, ...string[]]> {
    const isComposefs = (await this.#shell.read(OSTREE_BOOTED)) === null
    return isComposefs ? ['rm', '-f', COMPOSEFS_STAGED] : ['ostree', 'admin', 'undeploy', '0']
  }

  async #switch(...image: readonly string[]): Promise<void> {
    await runOrThrow(this.#shell, 'bootc', ['switch', '--retain', ...image], { timeoutMs: STAGE_TIMEOUT_MS })
  }

  async #status(): Promise<z.infer<typeof statusSchema>['status']> {
    const text = await runOrThrow(this.#shell, 'bootc', ['status', '--json'])
    return parseToolOutput('bootc', text, statusSchema).status
  }
}

const digestOf = (deployment: z.infer<typeof deploymentSchema>): string | null =>
  deployment?.image?.imageDigest.replace(/^sha256:/, '') ?? null
