/** Determines from the kernel command line which Kairos slot has booted. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { KairosSlot } from './layout.ts'

export interface BootedSlot {
  /** The slot that booted, or null if the system booted from elsewhere, such as live media. */
  readonly slot: KairosSlot | null
  /** Whether GRUB booted this slot because a trial boot has failed. */
  readonly isAfterFailure: boolean
  readonly bootId: string
  /** Why GRUB fell back to this slot. Absent if the slot is the default or was selected manually. */
  readonly fallbackTrigger?: FallbackTrigger | undefined
  /** Whether GRUB booted this system with a new grub.cfg that is still on trial. */
  readonly isConfigTrial?: boolean
}

export const CONFIG_TRIAL_ARGUMENT = 'muster.config=trial'

/** Why GRUB skipped an already confirmed system: three boots in a row failed, or GRUB cannot load its image. */
export type FallbackTrigger = 'boots' | 'unreadable'

export function parseFallbackTrigger(commandLine: string): FallbackTrigger | undefined {
  const args = commandLine.trim().split(/\s+/)
  return (['boots', 'unreadable'] as const).find((trigger) => args.includes(`muster.fell=${trigger}`))
}

const SLOTS_BY_IMAGE_FILE: readonly (readonly [string, KairosSlot])[] = [
  ['active.img', 'active'],
  ['passive.img', 'passive'],
  ['recovery.img', 'recovery'],
  ['recovery.squashfs', 'recovery'],
]

export function bootedSlot(commandLine: string): KairosSlot | null {
  const args = commandLine.trim().split(/\s+/)
  const imageArg = args.findLast((arg) => /^(cos-img\/filename|rd\.live\.squashimg)=/.test(arg))
  // Identify the slot by the image's file name without its directory, because `rd.live.squashimg` has no directory.
  const file = imageArg?.split(/[=/]/).at(-1)
  return SLOTS_BY_IMAGE_FILE.find(([name]) => name === file)?.[1] ?? null
}

export async function readBootedSlot(root: string): Promise<BootedSlot> {
  const commandLine = await readFile(join(root, 'proc/cmdline'), 'utf8')
  const bootId = await readFile(join(root, 'proc/sys/kernel/random/boot_id'), 'utf8')
  const args = commandLine.trim().split(/\s+/)

  return {
    slot: bootedSlot(commandLine),
    fallbackTrigger: parseFallbackTrigger(commandLine),
    isAfterFailure: args.includes('upgrade_failure'),
    isConfigTrial: args.includes(CONFIG_TRIAL_ARGUMENT),
    bootId: bootId.trim(),
  }
}
