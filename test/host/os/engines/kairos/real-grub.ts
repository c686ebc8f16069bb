/**
 * A machine whose boot slot is chosen by the real GRUB (grub-emu) with a real configuration. No kernel runs, and
 * everything after GRUB is simulated.
 */
import { createHash } from 'node:crypto'
import { cpSync, globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll } from 'vitest'
import {
  type BootedSlot,
  bootedSlot,
  CONFIG_TRIAL_ARGUMENT,
  parseFallbackTrigger,
} from '../../../../../src/host/os/engines/kairos/booted-slot.ts'
import type { KairosEngine } from '../../../../../src/host/os/engines/kairos/engine.ts'
import { GRUB_CONFIG } from '../../../../../src/host/os/engines/kairos/grub-config.ts'
import type { KairosSlot } from '../../../../../src/host/os/engines/kairos/layout.ts'
import { sealImage } from '../../../../../src/host/os/engines/kairos/slot-disk.ts'
import type { PreparedImage } from '../../../../../src/host/os/slot-engine.ts'
import { addBootSettings } from '../../../../../src/tools/system/add-boot-settings.ts'
import { SCRATCH } from '../../scratch.ts'
import { KairosTestMachine } from './machines.ts'

export const releasedGrub = (release: '0.1.0' | '0.7.0' | '0.8.0'): string =>
  readFileSync(join(import.meta.dirname, `../../../../fixtures/grub-${release}.cfg`), 'utf8')

/** @param isCounted false for an image of release 0.1.0 or Kairos, which never marks a boot as successful */
export async function systemOf(
  name: string,
  isCounted: boolean,
  kernelArguments: readonly string[] = [],
): Promise<PreparedImage> {
  const directory = mkdtempSync(join(SCRATCH, 'muster-system-'))
  afterAll(() => rmSync(directory, { recursive: true, force: true }))
  const root = join(directory, 'root')
  const path = join(directory, 'image')
  mkdirSync(join(root, 'boot'), { recursive: true })
  writeFileSync(join(root, 'version'), `${name} healthy\n`)
  for (const file of ['vmlinuz', 'initrd', ...(isCounted ? ['counted'] : [])])
    writeFileSync(join(root, 'boot', file), name)
  await addBootSettings(root, { persistent: [], kernelArguments })
  await execa('mke2fs', ['-q', '-t', 'ext2', '-N', '32', '-d', root, path, '128k'])
  const bytes = readFileSync(path)
  const digest = createHash('sha256').update(bytes).digest('hex')
  return { path, digest, size: bytes.length, version: name, ref: null }
}

interface Installation {
  readonly active: PreparedImage
  /** The image in the passive slot, or null on a newly installed machine. */
  readonly passive: PreparedImage | null
  readonly recovery: PreparedImage
  readonly config?: string
}

const BOOTS_MAX = 20

export class GrubMachine implements AsyncDisposable {
  readonly files: KairosTestMachine
  /** Slots whose system panics or hangs. */
  readonly broken = new Set<KairosSlot>()
  hasOem = true
  commandLine = ''
  #isCounted = false
  #boots = 0

  private constructor(files: KairosTestMachine) {
    this.files = files
  }

  static async installed({
    active,
    passive,
    recovery,
    config = GRUB_CONFIG,
  }: Installation): Promise<GrubMachine> {
    const files = await KairosTestMachine.installed('muster', active, passive ?? active)
    const { layout } = files
    if (passive === null) rmSync(layout.passive)
    rmSync(layout.recovery.squashed)
    writeFileSync(layout.recovery.image, readFileSync(recovery.path))
    await sealImage(layout.recovery.image, {
      label: 'COS_SYSTEM',
      uuid: 'c05c05c0-0000-4000-8000-000000000000',
    })
    writeFileSync(join(layout.state, 'grub.cfg'), config)
    return new GrubMachine(files)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.files.remove()
  }

  engine(grubConfig = GRUB_CONFIG): KairosEngine {
    const booted: BootedSlot = {
      slot: bootedSlot(this.commandLine),
      fallbackTrigger: parseFallbackTrigger(this.commandLine),
      isAfterFailure: this.commandLine.includes('upgrade_failure'),
      isConfigTrial: this.commandLine.includes(CONFIG_TRIAL_ARGUMENT),
      bootId: `grub-${this.#boots}`,
    }
    return this.files.engine({ booted: async () => booted, grubConfig })
  }

  /** Boots until a system stays up. Returns the slots that GRUB started, such as `active active passive`. */
  async powerOn(entry?: string): Promise<string> {
    const started: KairosSlot[] = []
    while (started.length < BOOTS_MAX) {
      const slot = await this.grub(started.length === 0 ? entry : undefined)
      started.push(slot)
      if (this.broken.has(slot)) continue
      if (!this.#isCounted || !(await this.engine().cameUp())) return started.join(' ')
    }
    throw new Error(`it boots for ever: ${started.join(' ')}`)
  }

  /** Runs only GRUB, as in a boot that loses power. `entry` is the user's choice in the menu. */
  async grub(entry?: string): Promise<KairosSlot> {
    const { root } = this.files
    this.#boots += 1
    const emulated = join(root, 'emulated')
    rmSync(emulated, { recursive: true, force: true })
    for (const name of ['state', 'recovery', 'oem'])
      cpSync(join(root, name), join(emulated, name), { recursive: true })
    for (const path of globSync(join(emulated, '**/*.cfg')))
      writeFileSync(path, withoutKernel(readFileSync(path, 'utf8'), entry))
    writeFileSync(join(root, 'grub.cfg'), `${STUBS}configfile (hd0)/grub.cfg\n`)
    const partitions = ['STATE', 'RECOVERY', ...(this.hasOem ? ['OEM'] : [])]
    const { stdout } = await execa('bash', ['-ec', RUN, '-', ...partitions], { cwd: root, input: '' })
    const reported = stdout.replaceAll(/\s+/g, ' ')
    if (reported.includes('<reboot>')) return this.grub()
    this.commandLine = /<linux (.*?)>/.exec(reported)?.[1] ?? ''
    this.#isCounted = reported.includes('<counted>')
    const slot = bootedSlot(this.commandLine)
    if (slot === null) throw new Error(`GRUB starts nothing: ${stdout}`)
    return slot
  }
}

/** GRUB writes only to disks, so this script turns each folder into a disk and copies the changes back. */
const RUN = `
for name; do
  mke2fs -qF -t ext2 -L COS_$name -d emulated/\${name,,} $name.disk 1M >&2
  echo "(hd$((number++))) $PWD/$name.disk"
done >device.map
timeout 120 grub-emu -m "$PWD/device.map" -r host -d "$PWD"
debugfs -R 'dump /boot_assessment state/boot_assessment' STATE.disk
[ ! -e state/muster/grub/env ] || debugfs -R 'dump /muster/grub/env state/muster/grub/env' STATE.disk
! grep -q ^next_entry=. oem/grubenv || debugfs -R 'dump /grubenv oem/grubenv' OEM.disk
`

const STUBS = `
function say_reboot {
  echo "<reboot>"
  halt
}
function say_linux {
  echo "<linux $*>"
  if [ -e (loop0)/boot/counted ]; then echo "<counted>"; fi
  true
}
`

/** Rewrites grub.cfg to print the kernel command line and then halt, because grub-emu cannot boot a kernel. */
const withoutKernel = (config: string, entry: string | undefined): string =>
  config
    .replace('if linux ', 'if say_linux ')
    .replace('{ reboot; }', '{ say_reboot; }')
    .replace('if initrd ', 'if true ')
    .replace('sleep --interruptible 60', 'halt')
    .replaceAll(/^( *menuentry [\s\S]*?\n) *\}$/gm, '$1halt\n}')
    .replace('--interruptible 3', '--interruptible 0')
    .replace(/^set timeout=[01]$/m, `set timeout=0${entry === undefined ? '' : `\nset default=${entry}`}`)
