/**
 * What muster needs of an operating system with A/B updates. Every method is idempotent and may be
 * interrupted anywhere: the machine always boots something that worked (rule 7). Engines decide nothing; the
 * core says when.
 * An engine remembers what must hold while muster does not run or cannot write: which image is on trial, what
 * to fall back to, and why an image was given up.
 */
import * as z from 'zod'
import { HintedError } from '../../core/base/hinted-error.ts'

/** SHA-256 in lower-case hex. */
export const imageDigestSchema = z.string().regex(/^[0-9a-f]{64}$/)

const slotSchema = z.object({
  slot: z.string().min(1).max(64),
  digest: z.string().max(256).nullable(),
  version: z.string().max(256).nullable(),
  /** trial: armed or booted, and not confirmed. */
  state: z.enum(['good', 'trial', 'bad', 'empty', 'unknown']),
})

export const fallbackSchema = z.object({
  /** What should have booted. */
  from: z.string().max(256),
  attempt: z.number().int().min(0),
  /**
   * - never-armed: the power was cut before the boot loader was switched.
   * - died: it started to boot, and did not get far enough.
   * - unreadable: the boot loader could not load it.
   * - unhealthy: it ran, and was given up.
   * - unknown: something else runs, perhaps by a person's choice.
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
  /** `once`: only for one boot. */
  next: z.object({ slot: z.string().max(64).nullable(), once: z.boolean() }),
  slots: z.array(slotSchema).max(16),
  bootId: z.string().max(64).nullable(),
  /** In its slot, not armed. */
  staged: z.object({ digest: z.string().max(256) }).nullable(),
  /** Neither confirmed nor given up. */
  trial: z
    .object({
      attempt: z.number().int().min(0),
      digest: z.string().max(256),
      /** Null if the boot loader does not count. */
      triesLeft: z.number().int().min(0).nullable(),
      /** False before the reboot. */
      isBooted: z.boolean(),
    })
    .nullable(),
  fallback: fallbackSchema.nullable(),
  /** The attempt that installed the running image, while a rollback finds the previous one. */
  reversible: z.number().int().min(0).nullable(),
})
export type SlotStatus = z.infer<typeof slotStatusSchema>

export interface StageTarget {
  /** The image's name in the whole cluster. */
  readonly digest: string
  readonly version: string | null
  /** Verified; null if the system downloads by itself. */
  readonly path: string | null
  readonly size: number | null
  /** In the system's notation: a reference, a commit, a revision. */
  readonly ref: string | null
}

export interface PreparedImage extends StageTarget {
  readonly path: string
  readonly digest: string
  readonly size: number
}

export interface EngineTraits {
  /** Staging also arms, so it belongs into the machine's turn. */
  readonly stageArms: boolean
  /** muster must roll back what it then finds unhealthy. */
  readonly confirmsItself: boolean
  readonly armReboots: boolean
  readonly rollbackReboots: boolean
}

export const NO_TRAITS: EngineTraits = {
  stageArms: false,
  confirmsItself: false,
  armReboots: false,
  rollbackReboots: false,
}

export interface TrialBoot {
  /** Over all rollouts of a machine. */
  readonly attempt: number
  readonly digest: string
}

export interface StagedRoot {
  /** A directory, device, file system image, or UEFI image (`.efi`). */
  readonly path: string
  /** Without this tool muster could not identify the image. */
  readonly tool: string | null
}

export interface SlotEngine {
  readonly declares: EngineTraits
  /** After every boot before anything else, and repeatedly during a trial. */
  begin(): Promise<void>
  status(): Promise<SlotStatus>
  /**
   * Writes the target into the slot that does not run. What boots next stays, unless the engine declares
   * otherwise.
   * A target with neither file nor reference is in another slot. Engines whose staging arms never get one.
   */
  stage(target: StageTarget): Promise<void>
  /** Downloads ahead, without touching a slot. */
  prefetch?: ((target: StageTarget) => Promise<void>) | undefined
  stagedRoot?(): Promise<StagedRoot | null>
  /** The staged image boots next, and stays only if confirmed. */
  arm(trial: TrialBoot): Promise<void>
  confirm(attempt: number): Promise<void>
  renewRecovery?(): Promise<boolean>
  /**
   * Makes the previous image the default. The caller reboots, unless the engine declares that it does. Must
   * work while the state's disk is full: the bad image may have filled it.
   */
  rollback(attempt: number, reason: string): Promise<void>
  /**
   * If staging arms: makes the running image boot next. The tool may have completed an interrupted staging.
   */
  unstage?: (() => Promise<void>) | undefined
  /** Only if the service manager cannot do it. */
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
    `no other slot has the image ${digest}`,
    'run `muster upgrade` with the former image',
  )
