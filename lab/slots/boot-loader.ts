/**
 * Simulates the boot loader of a machine with two slots. tool.sh describes its files. A trial boot is attempted only
 * once, so the next boot uses the default slot. If the trial's kernel fails to start, the machine boots the default
 * slot, as it would after a watchdog reset.
 */
import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { readSystem, type SystemImage } from './system-image.ts'

export type LabSlot = 'a' | 'b'

export interface SlotBoot {
  readonly slot: LabSlot
  readonly version: string
}

/** Simulates a fresh installation. Slot a gets the image without a recorded digest, and slot b stays empty. */
export function installSlots(directory: string, { path, version }: SystemImage): void {
  mkdirSync(join(directory, 'a'), { recursive: true })
  mkdirSync(join(directory, 'b'))
  copyFileSync(path, join(directory, 'a/image'))
  writeFileSync(join(directory, 'a/version'), version)
  writeFileSync(join(directory, 'default'), 'a')
}

/** @throws if neither slot boots */
export function bootSlots(directory: string, hostName: string): SlotBoot {
  const at = (name: string): string => join(directory, name)
  const trial = existsSync(at('once')) ? slotIn(at('once')) : null
  rmSync(at('once'), { force: true })
  const choices = [...(trial === null ? [] : [trial]), slotIn(at('default'))]
  for (const slot of choices) {
    const system = readSystem(at(`${slot}/image`))
    if (system !== null && !system.diesOn.includes(hostName)) {
      writeFileSync(at('running'), slot)
      return { slot, version: system.version }
    }
    const why =
      system === null
        ? `unreadable\nthe boot loader finds no system in slot ${slot}`
        : `died\nthe kernel of ${system.version} finds no driver for the disk of ${hostName}, says pstore`
    writeFileSync(at('fallback'), why)
  }
  throw new Error(`${hostName} boots neither slot`)
}

const slotIn = (path: string): LabSlot => (readFileSync(path, 'utf8').trim() === 'b' ? 'b' : 'a')
