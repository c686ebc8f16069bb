import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { KairosSlot } from './layout.ts'

export interface BootedSlot {
  /** Null for others, such as live media. */
  readonly slot: KairosSlot | null
  readonly isAfterFailure: boolean
  readonly bootId: string
  /** Absent if this slot is the default, or a person's choice. */
  readonly fell?: FallCause | undefined
}

/** Why the system that should run does not, outside of a trial: three boots did not come up, or GRUB cannot load it. */
export type FallCause = 'boots' | 'unreadable'

export function fallCause(commandLine: string): FallCause | undefined {
  const words = commandLine.trim().split(/\s+/)
  return (['boots', 'unreadable'] as const).find((cause) => words.includes(`muster.fell=${cause}`))
}

const FILES: readonly (readonly [string, KairosSlot])[] = [
  ['active.img', 'active'],
  ['passive.img', 'passive'],
  ['recovery.img', 'recovery'],
  ['recovery.squashfs', 'recovery'],
]

export function bootedSlot(commandLine: string): KairosSlot | null {
  const words = commandLine.trim().split(/\s+/)
  const image = words.findLast((word) => /^(cos-img\/filename|rd\.live\.squashimg)=/.test(word))
  // dracut's live systems name the directory separately.
  const file = image?.split(/[=/]/).at(-1)
  return FILES.find(([name]) => name === file)?.[1] ?? null
}

export async function readBooted(root: string): Promise<BootedSlot> {
  const commandLine = await readFile(join(root, 'proc/cmdline'), 'utf8')
  const bootId = await readFile(join(root, 'proc/sys/kernel/random/boot_id'), 'utf8')
  return {
    slot: bootedSlot(commandLine),
    fell: fallCause(commandLine),
    isAfterFailure: commandLine.trim().split(/\s+/).includes('upgrade_failure'),
    bootId: bootId.trim(),
  }
}
