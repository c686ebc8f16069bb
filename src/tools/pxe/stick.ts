/** Implements `muster image stick`, which puts a disk image and its installer on a USB stick for UEFI and BIOS. */
import { open, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { moveDurably } from '../../host/base/files/durable-file.ts'
import { NEEDS_SECURE_BOOT_OFF } from '../disk-images/boot-programs.ts'
import { installGrub } from '../disk-images/grub.ts'
import { refuseExisting, unwritten, workBeside } from '../disk-images/output.ts'
import { runDiskTool } from '../disk-images/tools.ts'
import { copyTo, isDevice, openStick } from './device.ts'
import { type DiskImage, MIB, readDiskImage } from './disk-image.ts'
import { type Installer, installerModules, makeInstaller } from './installer.ts'
import { type Piece, piecesOf } from './pieces.ts'
import { INSTALLER_GRUB } from './texts.ts'

export interface StickOptions {
  /** The file to create, or the block device of a USB stick. */
  readonly output: string
  readonly overwrite: boolean
  /** The machines (by MAC address) and disks (by serial number) to overwrite without confirmation. */
  readonly wipe: readonly string[]
  readonly signal: AbortSignal
  onStep(text: string): void
}

const SECTORS = MIB / 512
const LABEL = 'MUSTER'
/** The minimum size of the boot partition, which must be large enough for FAT32. */
const BOOT_MIB_MIN = 64
const EARLY = `search --no-floppy --set=root --label ${LABEL}
configfile /muster/grub.cfg
`

/**
 * Writes a disk image and its installer to a USB stick or a file.
 * @returns the required capacity of the USB stick in bytes @throws DiskError
 */
export async function makeStick(path: string, options: StickOptions): Promise<number> {
  const { output, signal, onStep } = options
  const isStick = await isDevice(output)
  if (!isStick) refuseExisting(output)
  const image = await readDiskImage(path)
  const work = await workBeside(isStick ? path : output)
  try {
    onStep('reading the disk')
    const pieces = await piecesOf(path, image.size, signal)
    const installer = await makeInstaller(image, pieces, work, signal)
    if (installer.programs.signed === null) onStep(NEEDS_SECURE_BOOT_OFF)
    const made = join(work, 'stick.img')
    await writeStick(made, { image, pieces, installer, work, wipe: options.wipe })
    const { size } = await stat(made)
    signal.throwIfAborted()
    if (isStick) {
      const device = await openStick(output, size, options.overwrite)
      onStep('writing the stick')
      await copyTo(device, made, signal).finally(() => device.close())
    } else {
      refuseExisting(output)
      await moveDurably(made, output)
    }
    return size
  } catch (error) {
    signal.throwIfAborted()
    throw error instanceof Error && 'syscall' in error ? unwritten(output, error) : error
  } finally {
    await rm(work, { recursive: true, force: true })
  }
}

interface Parts {
  readonly image: DiskImage
  readonly pieces: readonly Piece[]
  readonly installer: Installer
  readonly work: string
  readonly wipe: readonly string[]
}

async function writeStick(path: string, { image, pieces, installer, work, wipe }: Parts): Promise<void> {
  const { kernel, initrd } = installer
  const sent = pieces.filter(({ sha256 }) => sha256 !== null)
  const programs = ((await stat(kernel)).size + (await stat(initrd)).size) / MIB
  const boot = Math.max(BOOT_MIB_MIN, Math.ceil(programs * 1.05) + 16)
  const carried = sent.reduce((sum, { size }) => sum + size, 0)
  const file = await open(path, 'wx', 0o600)
  await file.truncate((3 + boot + carried) * MIB).finally(() => file.close())
  const table = [
    'label: gpt',
    'unit: sectors',
    `start=${SECTORS}, size=${SECTORS}, type=21686148-6449-6E6F-744E-656564454649, name=bios`,
    `start=${2 * SECTORS}, size=${boot * SECTORS}, type=C12A7328-F81F-11D2-BA4B-00A0C93EC93B, name=boot`,
    `start=${(2 + boot) * SECTORS}, size=${carried * SECTORS}, type=0FC63DAF-8483-4772-8E79-3D69D8477DE4, name=muster-image`,
  ]
  await runDiskTool('sfdisk', ['-q', '--no-reread', '--no-tell-kernel', path], {
    input: `${table.join('\n')}\n`,
  })

  const places = { core: SECTORS, efi: { at: 2 * MIB, size: boot * MIB, label: LABEL } }
  const grub = { early: EARLY, modules: installerModules(installer.programs.arch) }
  await installGrub(path, work, places, installer.programs, grub)
  const config = join(work, 'grub.cfg')
  await writeFile(config, grubConfigOf(image, installer, wipe))
  const volume = ['-i', `${path}@@${places.efi.at}`]
  await runDiskTool('mmd', [...volume, '::/muster'])
  await runDiskTool('mcopy', [...volume, kernel, initrd, config, '::/muster'])
  await copyPieces(image.path, path, (2 + boot) * MIB, sent)
}

const grubConfigOf = ({ state }: DiskImage, { mark, consoles }: Installer, wipe: readonly string[]): string =>
  [
    'set media="($root)/muster"',
    `set image=${state}`,
    `set mark=${mark}`,
    `set consoles="${consoles}"`,
    `set arguments="muster.wipe=${wipe.join(',')}"`,
    `set wipes=${wipe.length > 0 ? 'yes' : ''}`,
    'function tell { set told=$1; }',
    INSTALLER_GRUB,
  ].join('\n')

async function copyPieces(from: string, to: string, begin: number, pieces: readonly Piece[]): Promise<void> {
  await using source = await open(from)
  await using target = await open(to, 'r+')
  let position = begin
  for (const { at, size } of pieces) {
    // If the disk image ends in the middle of a MiB, the zero-filled buffer pads its last chunk.
    const { buffer } = await source.read(Buffer.alloc(size * MIB), 0, size * MIB, at * MIB)
    await target.write(buffer, 0, buffer.length, position)
    position += buffer.length
  }
}
