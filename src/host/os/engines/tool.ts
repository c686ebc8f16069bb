/** An operating system's update tool, for {@link ToolEngine}. */
import type { ImageOrigin } from '../../../core/plan/os.ts'
import type { EngineTraits, Fallback, SlotStatus, StageTarget } from '../slot-engine.ts'

/** A partition, deployment, snapshot or revision. */
export interface ToolSlot {
  readonly slot: string
  readonly digest: string | null
  readonly version: string | null
  readonly state: SlotStatus['slots'][number]['state']
}

export interface ToolFacts {
  readonly booted: string | null
  readonly next: { readonly slot: string | null; readonly once: boolean }
  readonly slots: readonly ToolSlot[]
}

export type FallbackCause = Pick<Fallback, 'reason' | 'evidence'>

export interface ArmedSlot {
  readonly attempt: number
  readonly digest: string
  readonly slot: string
  /** What ran when this was armed. */
  readonly from: string | null
}

export interface SlotTool {
  readonly name: string
  readonly declares: EngineTraits
  facts(): Promise<ToolFacts>
  /** Before this machine's turn: downloads without staging, or reports problems. */
  prefetch?(target: StageTarget): Promise<void>
  /** @returns null if the target runs already */
  stage(target: StageTarget): Promise<string | null>
  /** The repositories behind a reference that moves; null for fixed ones, or if unknown. */
  origin?(target: StageTarget): Promise<ImageOrigin | null>
  /** A directory, device or file to inspect; null if not accessible, or muster is no part of it. */
  rootOf?(slot: string): Promise<string | null>
  /** Makes the slot boot next, as the last step. */
  arm(armed: ArmedSlot): Promise<void>
  confirm(armed: ArmedSlot): Promise<void>
  why(armed: ArmedSlot): Promise<FallbackCause | null>
  /** Makes `armed.from` the default again. */
  rollback(armed: ArmedSlot, reason: string): Promise<void>
  /** Only if nothing else can reboot the machine. */
  reboot?(): Promise<void>
}
