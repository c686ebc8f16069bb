/** An in-memory slot engine for tests of the slot controller. */
import {
  type EngineTraits,
  NO_TRAITS,
  type SlotEngine,
  type SlotStatus,
  type StageTarget,
} from '../../../src/host/os/slot-engine.ts'

export const NEW = 'b'.repeat(64)
export const OLD = 'a'.repeat(64)

/** Slot controller options that accept every staged image and reserve almost no disk space. */
export const NO_CHECKS = { stagedImageError: async () => null, reserveBytes: 1 } as const

/** A fake machine that never reboots by itself. The test triggers each reboot. */
export class TwoSlotMachine implements SlotEngine {
  readonly calls: string[] = []
  traits: EngineTraits = NO_TRAITS
  begin = async (): Promise<void> => undefined
  renewRecovery?: () => Promise<boolean>
  prefetch?: () => Promise<void>
  unstage?: () => Promise<void>
  adoptRunning?: (target: StageTarget) => Promise<boolean>
  booted = OLD
  other: string | null = null
  armed: { readonly attempt: number; readonly digest: string } | null = null
  isTried = false
  fallback: SlotStatus['fallback'] = null
  boots = 1
  status = async (): Promise<SlotStatus> => ({
    booted: { slot: 'active', digest: this.booted, version: null },
    next: { slot: 'active', once: false },
    slots: [
      { slot: 'active', digest: this.booted, version: null, state: this.isTried ? 'trial' : 'good' },
      { slot: 'passive', digest: this.other, version: null, state: this.other === null ? 'empty' : 'good' },
    ],
    bootId: `boot ${this.boots}`,
    staged: this.staged === null ? null : { digest: this.staged },
    trial: this.armed === null ? null : { ...this.armed, triesLeft: 1, isBooted: this.isTried },
    fallback: this.fallback,
    reversible: this.reversible,
  })
  reversible: number | null = null
  former = OLD
  staged: string | null = null
  stagedFrom: 'a slot' | 'a file' | null = null
  stage = async ({ digest, path }: StageTarget): Promise<void> => {
    this.stagedFrom = path === null ? 'a slot' : 'a file'
    this.calls.push(`stage ${digest.slice(0, 1)}`)
    this.staged = digest
  }
  arm = async ({ attempt, digest }: { attempt: number; digest: string }): Promise<void> => {
    this.calls.push(`arm ${attempt}`)
    this.armed = { attempt, digest }
    this.staged = null
    this.isTried = false
  }
  confirm = async (attempt: number): Promise<void> => {
    this.calls.push(`confirm ${attempt}`)
    this.armed = null
    this.isTried = false
  }
  rollback = async (attempt: number, reason: string): Promise<void> => {
    if (this.fallback?.attempt === attempt) return
    this.calls.push(`rollback ${attempt}`)
    this.armed = null
    this.fallback = { from: this.booted, attempt, reason: 'unhealthy', evidence: reason }
  }
  boot(): void {
    this.boots += 1
    if (this.fallback !== null && this.reversible !== null) {
      this.booted = this.former
      this.reversible = null
    }
    if (this.armed === null) return
    this.isTried = true
    this.booted = this.armed.digest
  }
}
