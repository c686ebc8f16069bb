/**
 * Firmware and boot loader of a machine with two slots (tool.sh explains the files). A trial has one try,
 * used up before it starts; whatever happens then, the next boot takes the default slot. A kernel that does
 * not start is reset by the watchdog, which is one more boot.
 */
import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { readSystem, type SystemImage } from './system-image.ts'

export type LabSlot = 'a' | 'b'

export interface SlotBoot {
  readonly slot: LabSlot
  readonly version: string
}

/** Freshly installed: a system of unknown digest in slot a, nothing in slot b. */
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
