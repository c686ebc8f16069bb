/** Diagnoses why a new OS image failed its trial boot, from slots.json and GRUB's variables. */
import type { Fallback } from '../../slot-engine.ts'
import { ENTRY_ACTIVE, FALLBACK_REASON, SAVED_ENTRY, triesLeft } from './boot-counting.ts'
import type { BootedSlot } from './booted-slot.ts'
import type { GrubEnv } from './grub-env.ts'
import type { SlotRecord } from './record.ts'

export interface BootState {
  readonly record: SlotRecord
  readonly booted: BootedSlot
  readonly bootedUuid: string | null
  readonly activeUuid: string | null
  readonly assessment: GrubEnv
  readonly grubenv: GrubEnv
}

/** Explains why the new OS image failed. Returns null if its trial boot has not failed, or none was scheduled. */
export function diagnoseFallback({
  record,
  booted,
  bootedUuid,
  activeUuid,
  assessment,
  grubenv,
}: BootState): Fallback | null {
  const { armed, ended } = record
  if (armed === null) {
    if (ended?.how !== 'rolled-back') return null
    const { attempt, digest, reason } = ended
    return {
      from: digest,
      attempt,
      reason: 'unhealthy',
      evidence: reason ?? 'the image was marked as failed',
    }
  }

  // The trial has not failed if the machine has not rebooted yet, or if it runs the new image.
  if (armed.bootId === booted.bootId || (bootedUuid === armed.uuid && booted.slot === 'active')) return null

  const buildFallback = (reason: Fallback['reason'], evidence: string): Fallback => ({
    from: armed.digest,
    attempt: armed.attempt,
    reason,
    evidence,
  })

  if (activeUuid !== armed.uuid) {
    return buildFallback('never-armed', 'the power was cut before the new image took the active slot’s place')
  }

  const savedEntry = grubenv.get(SAVED_ENTRY)
  const isOtherSlotSelected = savedEntry != null && savedEntry !== ENTRY_ACTIVE
  if (isOtherSlotSelected) {
    return buildFallback(
      'unknown',
      'GRUB was told to boot another slot: the power was cut during an upgrade or rollback, or an operator chose that slot',
    )
  }

  const grubReason = assessment.get(FALLBACK_REASON)
  const tries = triesLeft(assessment)
  if (grubReason === 'unreadable') {
    return buildFallback('unreadable', 'GRUB could not load kernel or initrd of the active slot')
  }
  if (booted.isAfterFailure || grubReason === 'tries' || tries === 0) {
    return buildFallback('died', 'it booted, but never became healthy; GRUB booted the passive slot')
  }
  return buildFallback(
    'unknown',
    'it is in the active slot, which was not booted: GRUB could not load it, or an operator chose another entry',
  )
}
