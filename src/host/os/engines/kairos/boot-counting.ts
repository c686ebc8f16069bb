/**
 * The GRUB variables by which muster and the boot loader track a trial. The first two are Kairos' boot
 * assessment: a GRUB without muster's configuration falls back after one unconfirmed boot. config/grub.cfg
 * counts boots in `muster_tries`.
 */
import type { GrubEnv } from './grub-env.ts'

const ENABLE = 'enable_boot_assessment'
const TENTATIVE = 'boot_assessment_tentative'
const TRIES = 'muster_tries'
export const WHY = 'muster_why'
export const SAVED_ENTRY = 'saved_entry'
export const NEXT_ENTRY = 'next_entry'
export const ENTRY_ACTIVE = 'cos'
export const ENTRY_PASSIVE = 'fallback'
export const ENTRY_RECOVERY = 'recovery'

/** One power cut must not condemn the image. */
const TRIES_MAX = 2

/** Only arming resets counters, never booting. */
export const armed = (): Record<string, string | null> => ({
  [ENABLE]: 'yes',
  [TENTATIVE]: null,
  [TRIES]: String(TRIES_MAX),
  [WHY]: null,
})

export const settled = (): Record<string, string | null> => ({
  [ENABLE]: null,
  [TENTATIVE]: null,
  [TRIES]: null,
  [WHY]: null,
})

/** Kairos clears the assessment as soon as userspace starts, but only muster says when a boot was good. */
export const held = (): Record<string, string | null> => ({ [ENABLE]: 'yes', [TENTATIVE]: 'yes' })

/** Null if GRUB does not count. */
export function triesLeft(env: GrubEnv, isBooted = false): number | null {
  const text = env.get(TRIES)
  const left = text !== undefined && /^\d{1,3}$/.test(text) ? Number(text) : null
  // Kairos' own GRUB never changes it.
  return isBooted && left === TRIES_MAX ? null : left
}
