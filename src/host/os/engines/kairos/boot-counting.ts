/**
 * Manages the GRUB variables that count boots. ENABLE and TENTATIVE belong to Kairos' boot assessment, in which Kairos'
 * own GRUB configuration falls back after one unconfirmed boot. config/grub.cfg counts trial boots in `muster_tries`,
 * and all other boots in `muster_active` and `muster_passive`.
 */
import type { BootedSlot, FallbackTrigger } from './booted-slot.ts'
import type { GrubEnv } from './grub-env.ts'

const ENABLE = 'enable_boot_assessment'
const TENTATIVE = 'boot_assessment_tentative'
const TRIES = 'muster_tries'
export const FALLBACK_REASON = 'muster_why'
export const SAVED_ENTRY = 'saved_entry'
export const NEXT_ENTRY = 'next_entry'
export const ENTRY_ACTIVE = 'cos'
export const ENTRY_PASSIVE = 'fallback'
export const ENTRY_RECOVERY = 'recovery'

/** A new image gets two boot attempts, so that a single power cut does not mark it as failed. */
const TRIES_MAX = 2

/** Returns the GRUB variables that schedule the trial boot of a new image and reset its counter of boot attempts. */
export const armedVariables = (): Record<string, string | null> => ({
  [ENABLE]: 'yes',
  [TENTATIVE]: null,
  [TRIES]: String(TRIES_MAX),
  [FALLBACK_REASON]: null,
})

/** Returns the changes that remove the GRUB variables of a trial boot. */
export const clearedTrialVariables = (): Record<string, string | null> => ({
  [ENABLE]: null,
  [TENTATIVE]: null,
  [TRIES]: null,
  [FALLBACK_REASON]: null,
})

/**
 * Returns the GRUB variables that mark the running image as still on trial. muster has to set them again after the
 * boot, because Kairos clears them as soon as userspace starts.
 */
export const onTrialVariables = (): Record<string, string | null> => ({ [ENABLE]: 'yes', [TENTATIVE]: 'yes' })

/** Returns the remaining boot attempts of a new image, or null if GRUB does not count them. */
export function triesLeft(env: GrubEnv, isBooted = false): number | null {
  const text = env.get(TRIES) ?? ''
  const tries = /^\d{1,3}$/.test(text) ? Number(text) : null
  // If the machine has booted and the counter of remaining attempts was not decremented, GRUB is not counting. That
  // happens with Kairos' own GRUB configuration, as only muster's configuration decrements the counter.
  return isBooted && tries === TRIES_MAX ? null : tries
}

const ACTIVE_FAILED_BOOTS = 'muster_active'
const PASSIVE_FAILED_BOOTS = 'muster_passive'
/** The GRUB environment variable in which muster records which slot last booted as a fallback. GRUB ignores it. */
const LAST_FALLBACK_SLOT = 'muster_stood_in'
/** The failed-boot count that leaves a slot exactly one more attempt. GRUB skips a slot after three failed boots. */
const ONE_BOOT_LEFT = '2'

export interface AfterBootDecision {
  readonly changes: Readonly<Record<string, string | null>>
  /** Whether to reboot and retry the normal OS, after GRUB gave up on it and booted a fallback slot instead. */
  readonly shouldReboot: boolean
}

/**
 * Decides, after a successful boot, how to update GRUB's counters of failed boots and whether to reboot.
 *
 * GRUB falls back to the passive or recovery slot after three failed boots, but those may have been mere power cuts.
 * After the first fallback, muster therefore reboots to retry the active slot. After a second fallback, the machine
 * keeps running, and the active slot gets one attempt at the next boot. A fallback to the passive slot that follows a
 * fallback to recovery causes no reboot, because the machine could otherwise alternate between the two forever.
 */
export function decideAfterBoot(
  { slot, fallbackTrigger: trigger }: Pick<BootedSlot, 'slot' | 'fallbackTrigger'>,
  env: GrubEnv,
): AfterBootDecision {
  const lastFallbackSlot = env.get(LAST_FALLBACK_SLOT)

  if (slot === 'active') return { changes: clearedBootCounters(), shouldReboot: false }
  if (slot === 'passive' && trigger === 'boots') {
    const changes = {
      [ACTIVE_FAILED_BOOTS]: ONE_BOOT_LEFT,
      [PASSIVE_FAILED_BOOTS]: null,
      [LAST_FALLBACK_SLOT]: slot,
    }
    return { changes, shouldReboot: lastFallbackSlot === undefined }
  }
  if (slot === 'passive') {
    return { changes: { [PASSIVE_FAILED_BOOTS]: null, [LAST_FALLBACK_SLOT]: null }, shouldReboot: false }
  }

  // GRUB fell back to the recovery system. Leave its failed-boot counters unchanged, because GRUB has already set them
  // to give each of the two normal slots one more attempt.
  if (slot === 'recovery' && trigger !== undefined) {
    return { changes: { [LAST_FALLBACK_SLOT]: slot }, shouldReboot: lastFallbackSlot !== slot }
  }
  return { changes: {}, shouldReboot: false }
}

/** Returns the changes that reset GRUB's counters of failed boots. */
export const clearedBootCounters = (): Record<string, null> => ({
  [ACTIVE_FAILED_BOOTS]: null,
  [PASSIVE_FAILED_BOOTS]: null,
  [LAST_FALLBACK_SLOT]: null,
})

/**
 * Returns why GRUB booted a fallback slot. The reason normally comes from the kernel command line, but the grub.cfg of
 * muster 0.1.0 reports an unloadable image in a GRUB variable instead.
 */
export function findFallbackTrigger(
  { slot, fallbackTrigger: trigger }: Pick<BootedSlot, 'slot' | 'fallbackTrigger'>,
  env: GrubEnv,
): FallbackTrigger | undefined {
  const isInGrubVariable =
    slot === 'passive' && env.get(FALLBACK_REASON) === 'unreadable' && env.get(ENABLE) !== 'yes'
  return trigger ?? (isInGrubVariable ? 'unreadable' : undefined)
}
