/**
 * The GRUB variables by which muster and the boot loader track a trial. The first two are Kairos' boot
 * assessment: a GRUB without muster's configuration falls back after one unconfirmed boot. config/grub.cfg
 * counts a trial's boots in `muster_tries`, and all others in `muster_active` and `muster_passive`.
 */
import type { BootedSlot, FallCause } from './booted-slot.ts'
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
  const text = env.get(TRIES) ?? ''
  const left = /^\d{1,3}$/.test(text) ? Number(text) : null
  // Kairos' own GRUB never changes it.
  return isBooted && left === TRIES_MAX ? null : left
}

const ACTIVE = 'muster_active'
const PASSIVE = 'muster_passive'
/** The slot that last stood in for the system. GRUB does not read it. */
const STOOD_IN = 'muster_stood_in'
/** GRUB gives a slot up after three boots. */
const ONE_BOOT_LEFT = '2'

export interface AfterBoot {
  readonly changes: Readonly<Record<string, string | null>>
  /** The machine is to reboot, for one more try of its system. */
  readonly isAgain: boolean
}

/**
 * What follows from a boot that came up.
 *
 * To GRUB three power cuts look like three panics. A stand-in that comes up shows that the power is back, so it
 * reboots once to try the system again. If it then runs a second time, it stays, and leaves one try for whenever
 * the machine boots next. Passive never tries after recovery has, or the two could take turns for ever.
 */
export function afterBoot({ slot, fell }: Pick<BootedSlot, 'slot' | 'fell'>, env: GrubEnv): AfterBoot {
  const stoodIn = env.get(STOOD_IN)
  if (slot === 'active') return { changes: uncounted(), isAgain: false }
  if (slot === 'passive' && fell === 'boots') {
    const changes = { [ACTIVE]: ONE_BOOT_LEFT, [PASSIVE]: null, [STOOD_IN]: slot }
    return { changes, isAgain: stoodIn === undefined }
  }
  if (slot === 'passive') return { changes: { [PASSIVE]: null, [STOOD_IN]: null }, isAgain: false }
  // GRUB itself has left each slot one try.
  if (slot === 'recovery' && fell !== undefined)
    return { changes: { [STOOD_IN]: slot }, isAgain: stoodIn !== slot }
  return { changes: {}, isAgain: false }
}

export const uncounted = (): Record<string, null> => ({ [ACTIVE]: null, [PASSIVE]: null, [STOOD_IN]: null })

/** The grub.cfg of release 0.1.0 says nothing on the command line, but notes an active slot that it cannot load. */
export function fallOf(
  { slot, fell }: Pick<BootedSlot, 'slot' | 'fell'>,
  env: GrubEnv,
): FallCause | undefined {
  const isNoted = slot === 'passive' && env.get(WHY) === 'unreadable' && env.get(ENABLE) !== 'yes'
  return fell ?? (isNoted ? 'unreadable' : undefined)
}
