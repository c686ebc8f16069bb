/**
 * Paths of the Kairos layout (kairos-agent: pkg/constants). The initramfs finds a slot by its label, which
 * must match the boot entry.
 */
import { join } from 'node:path'

export type KairosSlot = 'active' | 'passive' | 'recovery'

export const LABELS = { active: 'COS_ACTIVE', passive: 'COS_PASSIVE', recovery: 'COS_SYSTEM' } as const

export interface KairosLayout {
  readonly state: string
  readonly active: string
  readonly passive: string
  readonly transition: string
  /** Of the running image, until it replaces passive. */
  readonly copy: string
  /** GRUB takes the image or the installer's squashfs, whichever exists. */
  readonly recovery: { readonly image: string; readonly squashed: string; readonly copy: string }
  readonly assessment: string
  /** Has GRUB's default entry. */
  readonly grubenv: string
  readonly record: string
  /** Why the initrd last gave up. */
  readonly fault: string
}

/** COS_RECOVERY is mounted only while it is updated. */
export const KAIROS_PATHS = {
  state: '/run/initramfs/cos-state',
  oem: '/oem',
  recovery: '/run/cos/recovery',
} as const

export function layoutOf({ state, oem, recovery }: Record<keyof typeof KAIROS_PATHS, string>): KairosLayout {
  return {
    state,
    active: join(state, 'cOS/active.img'),
    passive: join(state, 'cOS/passive.img'),
    transition: join(state, 'cOS/transition.img'),
    copy: join(state, 'cOS/passive.new.img'),
    recovery: {
      image: join(recovery, 'cOS/recovery.img'),
      squashed: join(recovery, 'cOS/recovery.squashfs'),
      copy: join(recovery, 'cOS/recovery.new.img'),
    },
    assessment: join(state, 'boot_assessment'),
    grubenv: join(oem, 'grubenv'),
    record: join(state, 'muster/slots.json'),
    fault: join(state, 'muster/boot-fault'),
  }
}
