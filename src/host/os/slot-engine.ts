/**
 * Defines the interface to an A/B update mechanism. To stage an image is to write it to a slot, and to arm it is to
 * schedule its trial boot. Every method is idempotent and interruptible: the machine always boots a system that has
 * worked (rule 7 of docs/protocol.md). All decisions are made in src/core. An engine stores the state that must survive
 * while muster is down or cannot write: the image on trial, the fallback image, and the reason for a rollback.
 */
import * as z from 'zod'
import { HintedError } from '../../core/base/hinted-error.ts'

/** An image digest: a SHA-256 in lower-case hex. */
export const imageDigestSchema = z.string().regex(/^[0-9a-f]{64}$/)

const slotSchema = z.object({
  slot: z.string().min(1).max(64),
  digest: z.string().max(256).nullable(),
  version: z.string().max(256).nullable(),
  /** `trial` means that the slot is scheduled to boot or has booted, but is not confirmed yet. */
  state: z.enum(['good', 'trial', 'bad', 'empty', 'unknown']),
})

export const fallbackSchema = z.object({
  /** The digest of the new OS image whose upgrade failed, leaving the machine on another image. */
  from: z.string().max(256),
  attempt: z.number().int().min(0),
  /**
   * - never-armed: the power was cut before the boot loader was switched.
   * - died: the image started to boot, but did not finish.
   * - unreadable: the boot loader could not load the image.
   * - unhealthy: the image booted, and muster rolled it back.
   * - unknown: another slot is running, perhaps because an operator selected it.
   */
  reason: z.enum(['never-armed', 'died', 'unreadable', 'unhealthy', 'unknown']),
  evidence: z.string().max(1_024),
})
export type Fallback = z.infer<typeof fallbackSchema>

export const slotStatusSchema = z.object({
  booted: z.object({
    slot: z.string().max(64).nullable(),
    digest: z.string().max(256).nullable(),
    version: z.string().max(256).nullable(),
  }),
  /** The slot that boots next. `once` means that the selection applies to a single boot. */
  next: z.object({ slot: z.string().max(64).nullable(), once: z.boolean() }),
  slots: z.array(slotSchema).max(16),
  bootId: z.string().max(64).nullable(),
  /** The image that is written to disk but not yet scheduled to boot. */
  staged: z.object({ digest: z.string().max(256) }).nullable(),
  /** The pending or running trial boot, until it is confirmed or rolled back. */
  trial: z
    .object({
      attempt: z.number().int().min(0),
      digest: z.string().max(256),
      /** The remaining boot attempts, or null if the boot loader does not count them. */
      triesLeft: z.number().int().min(0).nullable(),
      /** Whether the machine has already rebooted into the new image. */
      isBooted: z.boolean(),
    })
    .nullable(),
  fallback: fallbackSchema.nullable(),
  /** The number of the upgrade attempt that installed the running image, or null if it cannot be rolled back. */
  reversible: z.number().int().min(0).nullable(),
})
export type SlotStatus = z.infer<typeof slotStatusSchema>

export interface StageTarget {
  /** The identifier of the image, which is the same on all machines. */
  readonly digest: string
  readonly version: string | null
  /** The path of the verified image file, or null if the update tool downloads the image itself. */
  readonly path: string | null
  readonly size: number | null
  /** The target in the update tool's own notation, such as an image reference, a commit or a revision. */
  readonly ref: string | null
}

export interface PreparedImage extends StageTarget {
  readonly path: string
  readonly digest: string
  readonly size: number
  /** The ID of the container image that was converted to this image without additions. */
  readonly container?: string | undefined
}

export interface EngineTraits {
  /** Whether staging also sets the image to boot next. If so, staging must wait for the machine's rollout step. */
  readonly stageArms: boolean
  /** Whether the OS confirms a boot by itself. If so, muster must explicitly roll back an unhealthy image. */
  readonly confirmsItself: boolean
  /** Whether scheduling the trial boot also reboots the machine. */
  readonly armReboots: boolean
  /** Whether a rollback also reboots the machine. */
  readonly rollbackReboots: boolean
}

export const NO_TRAITS: EngineTraits = {
  stageArms: false,
  confirmsItself: false,
  armReboots: false,
  rollbackReboots: false,
}

export interface TrialBoot {
  /** The ID of the rollout step in which this machine upgrades. It increases across rollouts. */
  readonly attempt: number
  readonly digest: string
}

export interface StagedRoot {
  /** The staged root file system: a directory, block device, file system image or unified kernel image (`.efi`). */
  readonly path: string
  /**
   * The name of the update tool, such as `bootc`, that the new image must contain. After the reboot, muster asks this
   * tool which image is running.
   */
  readonly tool: string | null
}

export interface SlotEngine {
  readonly traits: EngineTraits
  /**
   * Keeps a new image marked as unconfirmed in the boot loader, even if the OS has marked the boot as successful. It is
   * called before any other method after a boot, and repeatedly during a trial boot.
   */
  begin(): Promise<void>
  status(): Promise<SlotStatus>
  /**
   * Writes an OS image to the inactive slot. On engines that declare `stageArms`, this also selects the image for the
   * next boot. Other engines may get a target without `path` and `ref`, which means that a slot already has the image.
   */
  stage(target: StageTarget): Promise<void>
  /**
   * Called if `stage` installed nothing. If the machine provably runs the target already, records the running image as
   * the target and returns true.
   */
  adoptRunning?: ((target: StageTarget) => Promise<boolean>) | undefined
  /** Throws if an image file is larger than a slot, so that it can be refused before it is transferred. */
  checkSize?(digest: string, size: number): Promise<void>
  /** Downloads the image in advance, without changing any slot. */
  prefetch?: ((target: StageTarget) => Promise<void>) | undefined
  stagedRoot?(): Promise<StagedRoot | null>
  /** Schedules a trial boot of the staged image. The image becomes permanent only when it is confirmed. */
  arm(trial: TrialBoot): Promise<void>
  /** Makes the image that is on trial permanent. */
  confirm(attempt: number): Promise<void>
  /** Replaces the recovery image with the confirmed running image. Returns whether it did. */
  renewRecovery?(): Promise<boolean>
  /** After a confirmed upgrade, schedules a trial of the new boot loader configuration. Returns whether it did. */
  renewBootConfig?(): Promise<boolean>
  /**
   * Makes the previous image the default. The caller reboots, unless the engine declares `rollbackReboots`. This must
   * work while the state directory's disk is full, because the bad image may have filled it.
   */
  rollback(attempt: number, reason: string): Promise<void>
  /** Cancels staging by selecting the running image for the next boot. Needed if staging changes the boot order. */
  unstage?: (() => Promise<void>) | undefined
  /** Reboots the machine. Defined only on systems where the service manager cannot do so. */
  reboot?: (() => Promise<void>) | undefined
}

export type SlotErrorCode =
  | 'MUSTER_E_SLOT_DIGEST'
  | 'MUSTER_E_SLOT_SPACE'
  | 'MUSTER_E_SLOT_IMAGE'
  | 'MUSTER_E_SLOT_KERNEL'
  | 'MUSTER_E_SLOT_ARCHITECTURE'
  | 'MUSTER_E_SLOT_SIGNATURE'
  | 'MUSTER_E_SLOT_SOURCE'
  | 'MUSTER_E_SLOT_TRIAL'
  | 'MUSTER_E_SLOT_NOT_STAGED'
  | 'MUSTER_E_SLOT_NOT_BOOTED'
  | 'MUSTER_E_SLOT_LAYOUT'
  | 'MUSTER_E_SLOT_IO'
  | 'MUSTER_E_SLOT_ADAPTER'
  | 'MUSTER_E_SLOT_UNSUPPORTED'
  | 'MUSTER_E_SLOT_LATER'

export class SlotError extends HintedError<SlotErrorCode> {
  override readonly name = 'SlotError'
}

export const notInAnySlot = (digest: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_NOT_STAGED',
    `the image ${digest} was not found in any inactive A/B slot`,
    'reinstall the previous image with `muster upgrade`',
  )
