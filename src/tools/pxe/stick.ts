/** Implements `muster image stick`, which puts a disk image and its installer on a USB stick for UEFI and BIOS. */
import { open, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { moveDurably } from '../../host/base/files/durable-file.ts'
import { NEEDS_SECURE_BOOT_OFF } from '../disk-images/boot-loaders.ts'
import { installGrub } from '../disk-images/grub.ts'
import { makeSiblingWorkDirectory, outputWriteError, refuseExisting } from '../disk-images/output.ts'
import { runDiskTool } from '../disk-images/tools.ts'
import { type ImageChunk, splitIntoChunks } from './chunks.ts'
import { copyFileToDevice, isBlockDevice, openStick } from './device.ts'
import { type DiskImage, MIB, readDiskImage } from './disk-image.ts'
import { type Installer, installerModules, makeInstaller } from './installer.ts'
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

const SECTORS_PER_MIB = MIB / 512
const VOLUME_LABEL = 'MUSTER'
/** The minimum size of the boot partition, which must be large enough for FAT32. */
const BOOT_MIB_MIN = 64
const EARLY_GRUB_CONFIG = `search --no-floppy --set=root --label ${VOLUME_LABEL}
configfile /muster/grub.cfg
`

/**
 * Writes a disk image and its installer to a USB stick or a file.
 * @returns the required capacity of the USB stick in bytes @throws DiskError
 */
export async function makeStick(path: string, options: StickOptions): Promise<number> {
  const { output, signal, onStep } = options
  const isStick = await isBlockDevice(output)
  if (!isStick) refuseExisting(output)

  const image = await readDiskImage(path)
  const workDirectory = await makeSiblingWorkDirectory(isStick ? path : output)
  try {
    onStep('reading the disk')
    const chunks = await splitIntoChunks(path, image.size, signal)
    const installer = await makeInstaller(image, chunks, workDirectory, signal)
    if (installer.bootLoaders.signed === null) onStep(NEEDS_SECURE_BOOT_OFF)

    const stickImage = join(workDirectory, 'stick.img')
    await writeStick(stickImage, {
      image,
      chunks,
      installer,
      workDirectory,
      wipe: options.wipe,
    })
    const { size } = await stat(stickImage)

    signal.throwIfAborted()
    if (isStick) {
      const device = await openStick(output, size, options.overwrite)
      onStep('writing the stick')
      await copyFileToDevice(device, stickImage, signal).finally(() => device.close())
    } else {
      refuseExisting(output)
      await moveDurably(stickImage, output)
    }
    return size
  } catch (error) {
    signal.throwIfAborted()
    throw error instanceof Error && 'syscall' in error ? outputWriteError(output, error) : error
  } finally {
    await rm(workDirectory, { recursive: true, force: true })
  }
}

interface StickContents {
  readonly image: DiskImage
  readonly chunks: readonly ImageChunk[]
  readonly installer: Installer
  readonly workDirectory: string
  readonly wipe: readonly string[]
}

async function writeStick(
  path: string,
  { image, chunks, installer, workDirectory, wipe }: StickContents,
): Promise<void> {
  const { kernel, initrd } = installer
  const dataChunks = chunks.filter(({ sha256 }) => sha256 !== null)
  const installerMib = ((await stat(kernel)).size + (await stat(initrd)).size) / MIB
  const bootMib = Math.max(BOOT_MIB_MIN, Math.ceil(installerMib * 1.05) + 16)
  const dataMib = dataChunks.reduce((sum, { size }) => sum + size, 0)

  const file = await open(path, 'wx', 0o600)
  // The 3 MiB hold the GPT at each end of the stick, and the BIOS boot partition.
  await file.truncate((3 + bootMib + dataMib) * MIB).finally(() => file.close())
  const table = [
    'label: gpt',
    'unit: sectors',
    `start=${SECTORS_PER_MIB}, size=${SECTORS_PER_MIB}, type=21686148-6449-6E6F-744E-656564454649, name=bios`,
    `start=${2 * SECTORS_PER_MIB}, size=${bootMib * SECTORS_PER_MIB}, type=C12A7328-F81F-11D2-BA4B-00A0C93EC93B, name=boot`,
    `start=${(2 + bootMib) * SECTORS_PER_MIB}, size=${dataMib * SECTORS_PER_MIB}, type=0FC63DAF-8483-4772-8E79-3D69D8477DE4, name=muster-image`,
  ]
  await runDiskTool('sfdisk', ['-q', '--no-reread', '--no-tell-kernel', path], {
    input: `${table.join('\n')}\n`,
  })

  const grubLocations = {
    core: SECTORS_PER_MIB,
    efi: { at: 2 * MIB, size: bootMib * MIB, label: VOLUME_LABEL },
  }
  const grub = { embeddedConfig: EARLY_GRUB_CONFIG, modules: installerModules(installer.bootLoaders.arch) }
  await installGrub(path, workDirectory, grubLocations, installer.bootLoaders, grub)

  const configPath = join(workDirectory, 'grub.cfg')
  await writeFile(configPath, buildGrubConfig(image, installer, wipe))
  const volume = ['-i', `${path}@@${grubLocations.efi.at}`]
  await runDiskTool('mmd', [...volume, '::/muster'])
  await runDiskTool('mcopy', [...volume, kernel, initrd, configPath, '::/muster'])

  await copyChunks(image.path, path, (2 + bootMib) * MIB, dataChunks)
}

const buildGrubConfig = (
  { state }: DiskImage,
  { volumeId, consoles }: Installer,
  wipe: readonly string[],
): string =>
  [
    'set media="($root)/muster"',
    `set image=${state}`,
    `set mark=${volumeId}`,
    `set consoles="${consoles}"`,
    `set arguments="muster.wipe=${wipe.join(',')}"`,
    `set wipes=${wipe.length > 0 ? 'yes' : ''}`,
    'function tell { set told=$1; }',
    INSTALLER_GRUB,
  ].join('\n')

async function copyChunks(
  sourcePath: string,
  targetPath: string,
  startOffset: number,
  chunks: readonly ImageChunk[],
): Promise<void> {
  await using source = await open(sourcePath)
  await using target = await open(targetPath, 'r+')
  let position = startOffset
  for (const { offset: offsetMib, size } of chunks) {
    // If the disk image ends in the middle of a MiB, the zero-filled buffer pads its last chunk.
    const { buffer } = await source.read(Buffer.alloc(size * MIB), 0, size * MIB, offsetMib * MIB)
    await target.write(buffer, 0, buffer.length, position)
    position += buffer.length
  }
}
