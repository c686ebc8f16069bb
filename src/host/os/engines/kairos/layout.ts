/**
 * Defines the paths of the Kairos layout (kairos-agent: pkg/constants). The initramfs finds a slot by its label, which
 * must match the boot entry.
 */
import { join } from 'node:path'

export type KairosSlot = 'active' | 'passive' | 'recovery'

export const SLOT_LABELS = { active: 'COS_ACTIVE', passive: 'COS_PASSIVE', recovery: 'COS_SYSTEM' } as const

export interface KairosLayout {
  readonly state: string
  readonly active: string
  readonly passive: string
  /** The staged image, until it is renamed to the active image. */
  readonly transition: string
  /** The temporary path to which the running OS image is copied before it atomically replaces the passive image. */
  readonly temporaryCopy: string
  /** The files of the recovery system. GRUB boots the image or the installer's squashfs, whichever exists. */
  readonly recovery: { readonly image: string; readonly squashed: string; readonly temporaryCopy: string }
  /** The GRUB environment file that stores the boot counters. */
  readonly assessment: string
  /** The GRUB environment file that stores the default boot entry. */
  readonly grubenv: string
  readonly record: string
  /** The file that names the container image from which the disk was made. */
  readonly conversion: string
  /** The file in which the initrd records why the last boot failed. */
  readonly bootError: string
}

/** The mount points of the Kairos partitions. COS_RECOVERY is mounted only while it is updated. */
export const KAIROS_PATHS = {
  state: '/run/initramfs/cos-state',
  oem: '/oem',
  recovery: '/run/cos/recovery',
} as const

export function toKairosLayout({
  state,
  oem,
  recovery,
}: Record<keyof typeof KAIROS_PATHS, string>): KairosLayout {
  return {
    state,
    active: join(state, 'cOS/active.img'),
    passive: join(state, 'cOS/passive.img'),
    transition: join(state, 'cOS/transition.img'),
    temporaryCopy: join(state, 'cOS/passive.new.img'),
    recovery: {
      image: join(recovery, 'cOS/recovery.img'),
      squashed: join(recovery, 'cOS/recovery.squashfs'),
      temporaryCopy: join(recovery, 'cOS/recovery.new.img'),
    },
    assessment: join(state, 'boot_assessment'),
    grubenv: join(oem, 'grubenv'),
    record: join(state, 'muster/slots.json'),
    conversion: join(state, 'muster/conversion.json'),
    bootError: join(state, 'muster/boot-fault'),
  }
}
