/**
 * A simulated machine with the Kairos layout in a directory: real images, the engine on real files, and a
 * boot that does what GRUB and initramfs do. The power can be cut at every step.
 */
import { createHash } from 'node:crypto'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll } from 'vitest'
import { KairosEngine, type KairosEngineOptions } from '../../../../../src/host/os/engines/kairos/engine.ts'
import {
  changeEnvBlock,
  formatEnvBlock,
  parseEnvBlock,
} from '../../../../../src/host/os/engines/kairos/grub-env.ts'
import {
  type KairosLayout,
  type KairosSlot,
  toKairosLayout,
} from '../../../../../src/host/os/engines/kairos/layout.ts'
import { createSlotDisk, type SlotDisk } from '../../../../../src/host/os/engines/kairos/slot-disk.ts'
import { readSuperblock } from '../../../../../src/host/os/engines/kairos/superblock.ts'
import type { PreparedImage } from '../../../../../src/host/os/slot-engine.ts'
import { SCRATCH } from '../../scratch.ts'

class PowerCut extends Error {}

/** How a version behaves at boot. */
type Behaviour = 'healthy' | 'panics' | 'unreadable'

interface Version {
  readonly name: string
  readonly behaviour: Behaviour
}

/** The origin of the GRUB configuration. muster's counts boots, and Kairos' has a single flag. */
export type Grub = 'muster' | 'kairos'

export interface Running {
  readonly slot: KairosSlot
  readonly version: string
}

const BOOTS_MAX = 8
const LABEL_OF = { active: 'COS_ACTIVE', passive: 'COS_PASSIVE', recovery: 'COS_SYSTEM' } as const

export class KairosTestMachine {
  readonly root: string
  readonly layout: KairosLayout
  readonly #grub: Grub
  readonly #disk: SlotDisk
  running: Running = { slot: 'recovery', version: 'none' }
  boots = 0
  #afterFailure = false
  /** The number of steps that complete before the power cut, or null if the power stays on. */
  #cutAfter: number | null = null
  /** The free space in bytes, or null to use the real value. */
  free: number | null = null
  /** The size of the state partition in bytes, or null to use the real value. */
  capacity: number | null = null
  /** Whether the images have muster's initrd, which boots them with any label. */
  ignoresLabel = false
  /** Whether the power cut leaves the interrupted step half done. */
  #isTorn = false
  readonly steps: string[] = []

  private constructor(root: string, grub: Grub) {
    this.root = root
    this.#grub = grub
    const at = (name: string): string => {
      mkdirSync(join(root, name, 'cOS'), { recursive: true })
      return join(root, name)
    }
    this.layout = toKairosLayout({ state: at('state'), oem: at('oem'), recovery: at('recovery') })
    this.#disk = createSlotDisk({
      mountPoint: this.layout.state,
      oemPoint: join(root, 'oem'),
      recoveryPoint: join(root, 'recovery'),
    })
  }

  /** Creates and boots a freshly installed machine with a recovery image. */
  static async installed(
    grub: Grub,
    active: PreparedImage,
    passive: PreparedImage,
  ): Promise<KairosTestMachine> {
    const machine = new KairosTestMachine(await mkdtemp(join(SCRATCH, 'muster-slots-')), grub)
    const { layout } = machine
    writeFileSync(layout.active, await labelled(active.path, 'COS_ACTIVE'))
    writeFileSync(layout.passive, await labelled(passive.path, 'COS_PASSIVE'))
    await writeFile(layout.recovery.squashed, 'squashfs')
    writeFileSync(layout.grubenv, formatEnvBlock(new Map()))
    writeFileSync(layout.assessment, formatEnvBlock(new Map()))
    await machine.boot()
    return machine
  }

  async remove(): Promise<void> {
    await rm(this.root, { recursive: true, force: true })
  }

  /** Creates the engine as the daemon would in the current boot. */
  engine(more: Partial<KairosEngineOptions> = {}): KairosEngine {
    const booted = {
      slot: this.running.slot,
      isAfterFailure: this.#afterFailure,
      bootId: `boot-${this.boots}`,
    }
    return new KairosEngine({
      ...{ layout: this.layout, disk: this.#cuttable(), booted: async () => booted },
      ignoresLabel: this.ignoresLabel,
      ...more,
    })
  }

  /** Cuts the power at this step, and returns whether the operation reached the step. */
  async isCut(step: number, isTorn: boolean, operation: () => Promise<unknown>): Promise<boolean> {
    this.steps.length = 0
    this.#cutAfter = step
    this.#isTorn = isTorn
    try {
      await operation()
      return false
    } catch (error) {
      if (error instanceof PowerCut) return true
      throw error
    }
  }

  /** Boots repeatedly until a system starts without a panic. */
  async boot(): Promise<Running> {
    this.#cutAfter = null
    for (let i = 0; i < BOOTS_MAX; i++) {
      this.boots += 1
      const entry = this.#chosenEntry()
      for (const slot of [entry, ...(['active', 'passive', 'recovery'] as const)]) {
        const version = await this.loads(slot)
        if (version === null) {
          if (slot === 'active' && this.#grub === 'muster') this.#set({ muster_why: 'unreadable' })
          continue
        }
        if (version.behaviour === 'panics') break
        this.running = { slot, version: version.name }
        // Simulate Kairos' boot.before stage, which clears these flags once userspace runs in the active slot.
        if (this.#grub === 'kairos' && slot === 'active') {
          this.#set({ enable_boot_assessment: null, boot_assessment_tentative: null })
        }
        await this.engine().begin()
        return this.running
      }
    }
    throw new Error(`the machine does not boot: ${BOOTS_MAX} tries`)
  }

  /** Returns GRUB's choice: the saved entry, unless the boot assessment failed. */
  #chosenEntry(): KairosSlot {
    const env = parseEnvBlock(readFileSync(this.layout.grubenv))
    const assessment = parseEnvBlock(readFileSync(this.layout.assessment))
    const saved = env.get('saved_entry')
    this.#afterFailure = false
    if (saved === 'fallback') return 'passive'
    if (saved === 'recovery') return 'recovery'
    if (assessment.get('enable_boot_assessment') !== 'yes') return 'active'
    if (this.#grub === 'muster') {
      const tries = Number(assessment.get('muster_tries') ?? '1')
      if (tries > 0) {
        this.#set({ muster_tries: String(tries - 1) })
        return 'active'
      }
      this.#set({ muster_why: 'tries' })
    } else if (assessment.get('boot_assessment_tentative') !== 'yes') {
      this.#set({ boot_assessment_tentative: 'yes' })
      return 'active'
    }
    this.#afterFailure = true
    return 'passive'
  }

  /** Returns the version in the slot, or null if the image is corrupt or has the wrong file system label. */
  async loads(slot: KairosSlot): Promise<Version | null> {
    if (slot === 'recovery' && existsSync(this.layout.recovery.squashed))
      return { name: 'recovery', behaviour: 'healthy' }
    const path = slot === 'recovery' ? this.layout.recovery.image : this.layout[slot]
    const superblock = await readSuperblock(path)
    if (superblock === null || (superblock.label !== LABEL_OF[slot] && !this.ignoresLabel)) return null
    const content = createHash('sha256').update(readFileSync(path)).digest('hex')
    const known = VERSIONS.get(content)
    if (known !== undefined) return known
    const version = await versionIn(path)
    VERSIONS.set(content, version)
    return version
  }

  #set(changes: Record<string, string | null>): void {
    const { assessment } = this.layout
    writeFileSync(assessment, changeEnvBlock(readFileSync(assessment), changes))
  }

  #imageBytes(): number {
    const directory = join(this.layout.state, 'cOS')
    const files = readdirSync(directory).map((name) => statSync(join(directory, name)))
    return new Map(files.map(({ ino, size }) => [ino, size])).values().reduce((sum, size) => sum + size, 0)
  }

  #cuttable(): SlotDisk {
    const disk = this.#disk
    const step = async <T>(
      name: string,
      operation: () => Promise<T>,
      tear?: () => Promise<void>,
    ): Promise<T> => {
      if (this.#cutAfter !== null && this.#cutAfter <= 0) {
        if (this.#cutAfter === 0 && this.#isTorn) await tear?.()
        this.#cutAfter = -1
        throw new PowerCut(name)
      }
      if (this.#cutAfter !== null) this.#cutAfter -= 1
      this.steps.push(name)
      return await operation()
    }
    return {
      ...disk,
      freeBytes: async (path) =>
        this.free ??
        (this.capacity === null ? await disk.freeBytes(path) : this.capacity - this.#imageBytes()),
      capacity: async (path) => this.capacity ?? (await disk.capacity(path)),
      link: (from, to) => step('link', () => disk.link(from, to)),
      withRecovery: (operation) => operation(),
      write: (path, content) => step('write', () => disk.write(path, content)),
      remove: (path) => step('remove', () => disk.remove(path)),
      move: (from, to) => step('move', () => disk.move(from, to)),
      copy: (from, to) =>
        step(
          'copy',
          () => disk.copy(from, to),
          async () => {
            copyFileSync(from, to)
            truncateSync(to, Math.floor(readFileSync(from).length / 2))
          },
        ),
      seal: (path, as) =>
        step(
          'seal',
          () => disk.seal(path, as),
          async () => {
            await disk.seal(path, as)
            // Simulate that a block that tune2fs wrote did not reach the disk.
            const bytes = readFileSync(path)
            bytes.fill(0, 1_024, 1_536)
            writeFileSync(path, bytes)
          },
        ),
    }
  }
}

/** Caches each image's version by content hash, because the tests boot the same few images repeatedly. */
const VERSIONS = new Map<string, Version | null>()

async function versionIn(path: string): Promise<Version | null> {
  const check = await execa('e2fsck', ['-fn', path], { reject: false })
  if (check.exitCode !== 0) return null
  const { stdout } = await execa('debugfs', ['-R', 'cat /version', path])
  const [name = '', behaviour = ''] = stdout.trim().split(' ')
  if (behaviour === 'unreadable') return null
  return { name, behaviour: behaviour === 'panics' ? 'panics' : 'healthy' }
}

/** Caches the relabelled images by path and label. */
const LABELLED = new Map<string, Buffer>()

async function labelled(path: string, label: string): Promise<Buffer> {
  const known = LABELLED.get(`${path} ${label}`)
  if (known !== undefined) return known
  const copy = `${path}.${label}`
  copyFileSync(path, copy)
  await execa('tune2fs', ['-L', label, copy])
  const bytes = readFileSync(copy)
  LABELLED.set(`${path} ${label}`, bytes)
  return bytes
}

/** Builds an image that records its name and boot behaviour. It is deleted after the file's tests. */
export const imageOf = (name: string, behaviour?: Behaviour): Promise<PreparedImage> =>
  imageBuilder()(name, behaviour)

/** Returns an `imageOf` that works in `beforeAll`, so that a skipped file does not need mke2fs. */
export function imageBuilder(): (
  name: string,
  behaviour?: Behaviour,
  kibibytes?: number,
) => Promise<PreparedImage> {
  const directories: string[] = []
  afterAll(() => Promise.all(directories.map((path) => rm(path, { recursive: true, force: true }))))
  return async (name, behaviour = 'healthy', kibibytes = 512) => {
    const directory = await mkdtemp(join(SCRATCH, 'muster-image-'))
    directories.push(directory)
    return writeImage(directory, name, behaviour, kibibytes)
  }
}

async function writeImage(
  directory: string,
  name: string,
  behaviour: Behaviour,
  kibibytes: number,
): Promise<PreparedImage> {
  const root = join(directory, 'root')
  mkdirSync(root)
  writeFileSync(join(root, 'version'), `${name} ${behaviour}\n`)
  const path = join(directory, 'image')
  await execa('mke2fs', ['-q', '-t', 'ext2', '-d', root, path, `${kibibytes}k`], {
    env: { E2FSPROGS_FAKE_TIME: '1' },
  })
  const bytes = readFileSync(path)
  const digest = createHash('sha256').update(bytes).digest('hex')
  return { path, digest, size: bytes.length, version: name, ref: null }
}
