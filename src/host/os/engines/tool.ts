/** Defines the adapter interface through which {@link ToolEngine} uses an operating system's update tool. */
import type { ImageOrigin } from '../../../core/plan/os.ts'
import type { EngineTraits, Fallback, SlotStatus, StageTarget } from '../slot-engine.ts'

/** A bootable OS version as the update tool reports it: a partition, deployment, snapshot or revision. */
export type ToolSlot = Readonly<SlotStatus['slots'][number]>

export interface ObservedToolState {
  readonly booted: string | null
  readonly next: { readonly slot: string | null; readonly once: boolean }
  readonly slots: readonly ToolSlot[]
}

export type FallbackCause = Pick<Fallback, 'reason' | 'evidence'>

/** A slot that is selected for a trial boot. */
export interface ArmedSlot {
  /** The ID of the upgrade's rollout step. */
  readonly attempt: number
  readonly digest: string
  readonly slot: string
  /** The slot that was running when the trial boot was scheduled. */
  readonly from: string | null
}

export interface SlotTool {
  readonly name: string
  readonly traits: EngineTraits
  /** Reads the slots and the boot order from the update tool. */
  observe(): Promise<ObservedToolState>
  /** Downloads the image or checks preconditions before this machine's rollout step, without changing a slot. */
  prefetch?(target: StageTarget): Promise<void>
  /**
   * Installs an OS release and returns the name of its slot, or null if the tool installed nothing. The error code
   * MUSTER_E_SLOT_IMAGE ends the machine's rollout step. After other errors, staging is retried.
   */
  stage(target: StageTarget): Promise<string | null>
  /**
   * Returns whether the running system is provably the target. Called after `stage` has installed nothing, unless the
   * running slot has the target's digest. The exit code of the update is no proof.
   */
  isRunning?(target: StageTarget): Promise<boolean>
  /**
   * Returns whether a slot provably no longer holds the image that muster installed there. Needed if the system's own
   * updates can overwrite a slot without changing the slot's `digest`.
   */
  isOverwritten?(slot: ToolSlot, digest: string): boolean
  /**
   * Restores what `stage` changed outside the inactive slot, such as the owner's settings. Called after a failed or
   * cancelled staging, and when the daemon starts with no upgrade pending. It must do nothing if nothing was changed.
   */
  undoStage?(): Promise<void>
  /**
   * Hashes the state of the package repositories from which the target would be installed. Returns null if the target
   * is a fixed version, or the state is unknown.
   */
  origin?(target: StageTarget): Promise<ImageOrigin | null>
  /**
   * Returns the path of the slot's root file system, so that muster can check that it would start there. Returns null
   * if the slot is inaccessible, or if muster is installed outside the slots on this system.
   */
  rootOf?(slot: string): Promise<string | null>
  /**
   * Sets the slot to boot next. An implementation must change the boot loader's selection as its last step. Omitted if
   * `stage` already selects the next boot.
   */
  arm?(armed: ArmedSlot): Promise<void>
  /** Marks the running trial boot as successful. */
  confirm(armed: ArmedSlot): Promise<void>
  /** Explains why the armed slot did not boot, or returns null if the update tool cannot tell. */
  fallbackCause(armed: ArmedSlot): Promise<FallbackCause | null>
  /** Makes the previous slot, `armed.from`, the default boot entry again. */
  rollback(armed: ArmedSlot, reason: string): Promise<void>
  /** Reboots the machine through the OS update tool. Only needed on systems without another way, such as Talos. */
  reboot?(): Promise<void>
}
