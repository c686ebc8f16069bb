/** Builds a bootable disk image from an operating system and a cloud-config, for `image build` and `image make`. */

import { constants } from 'node:fs'
import { copyFile, mkdir, rename, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Conversion } from '../../core/os/conversions.ts'
import { moveDurably } from '../../host/base/files/durable-file.ts'
import { SLOT_LABELS, toKairosLayout } from '../../host/os/engines/kairos/layout.ts'
import { EMPTY_SLOT_RECORD, formatRecord } from '../../host/os/engines/kairos/record.ts'
import { sealImage } from '../../host/os/engines/kairos/slot-disk.ts'
import { uuidOfDigest } from '../../host/os/engines/kairos/superblock.ts'
import { findInode, readImageFileHead } from '../../host/os/images/debugfs.ts'
import { requireFreeSpace } from '../../host/os/images/file-system.ts'
import { type PreparedImage, SlotError } from '../../host/os/slot-engine.ts'
import { BOOT_ARCHITECTURES, extractBootLoaders, NEEDS_SECURE_BOOT_OFF } from './boot-loaders.ts'
import { DiskError } from './errors.ts'
import { EMBEDDED_CONFIG_MARKER } from './image-file.ts'
import {
  makeSiblingWorkDirectory,
  OUTPUT_LOCATION_HINT,
  outputWriteError,
  refuseExisting,
  refuseUnlessUnusedDisk,
} from './output.ts'
import {
  diskBytes,
  makePartitionTrees,
  type PartitionSizes,
  type PartitionTrees,
  writeDiskImage,
} from './partitions.ts'
import { sealActive } from './reproducible.ts'
import { detectSystemArchitecture } from './system-architecture.ts'
import { checkSystemRequirements, type SystemRequirements } from './system-requirements.ts'
import { buildSlotImage, resolveSystemSource, type SourceOptions } from './system-source.ts'
import { type MissingDependency, requireTools } from './tools.ts'

const MIB = 1024 * 1024
/** The default slot size relative to the OS image, because later versions tend to be larger. */
const SLOT_GROWTH_FACTOR = 1.5
/** A partition for OS images gets 3 % plus 48 MiB of extra space, for ext4 metadata and GRUB's and muster's files. */
const PARTITION_OVERHEAD = { factor: 1.03, mebibytes: 48 }
const OEM_MIB = 64
/** The initial size of the data partition, which grows to fill the machine's disk at boot. */
const PERSISTENT_MIB = 256

export interface MakeDiskOptions extends SourceOptions {
  readonly output: string
  /** Whether to replace an existing disk image at `output` once the new image is complete. */
  readonly overwrite: boolean
  /**
   * The target architecture, as Node.js names it. If null, it is detected from the OS image's kernel. For a container
   * image, the default is the build host's architecture.
   */
  readonly arch: string | null
  readonly cloudConfig: string
  /** Additional files to store with the cloud-config, by path relative to /oem. */
  readonly oemFiles: ReadonlyMap<string, string>
  readonly requirements: SystemRequirements
  /**
   * Validates the files in the OS image that the cloud-config refers to, such as manifests. Throws if a file is
   * invalid.
   */
  checkSystem(read: (path: string, bytesMax: number) => Promise<Uint8Array>): Promise<void>
  /** The size of each OS slot, or null for 1.5 times the size of the OS image. */
  readonly slotBytes: number | null
  onStep(text: string): void
  onWarning(text: string): void
}

export interface BuiltDisk {
  readonly version: string | null
  readonly digest: string
  /** Minimum size of a machine's disk. */
  readonly bytes: number
}

/**
 * Builds a bootable disk image from an OS image.
 * @param system docker://REGISTRY/NAME:TAG, or the path of an archive, OCI layout, root directory, file system image
 * or disk image
 */
export async function makeDisk(system: string, options: MakeDiskOptions): Promise<BuiltDisk> {
  const { output, signal, onStep } = options
  const checkOutputIsFree = options.overwrite ? refuseUnlessUnusedDisk : refuseExisting
  await checkOutputIsFree(output)
  refuseWithoutRoot()

  const workDirectory = await makeSiblingWorkDirectory(output)
  try {
    const source = await resolveSystemSource(system, workDirectory)
    const arch = options.arch ?? (await detectSystemArchitecture(source)) ?? process.arch
    requireDiskTools(arch)

    onStep(source.startsWith('dir:') ? 'making the file system' : 'unpacking the operating system')
    const image = await buildSlotImage(source, arch, join(workDirectory, 'system'), options)

    for (const warning of await checkSystemRequirements(image.path, options.requirements, arch)) {
      options.onWarning(warning)
    }
    await options.checkSystem(async (path, bytesMax) =>
      readImageFileHead(image.path, (await findInode(image.path, path))?.path ?? path, bytesMax),
    )

    const bootLoaders = await extractBootLoaders(image.path, workDirectory)
    if (bootLoaders.signed === null) options.onWarning(NEEDS_SECURE_BOOT_OFF)
    const sizes = computePartitionSizes(image.size, options)
    // The build needs free space for three copies of the OS image. A `file:` source needs space for a fourth, because
    // the user's file is copied into the work directory, whereas an image that muster generated is moved.
    const isGeneratedImage = !source.startsWith('file:')
    await requireFreeSpace(workDirectory, (isGeneratedImage ? 3 : 4) * image.size)

    onStep('writing the disk')
    const trees = await makePartitionTrees(workDirectory)
    await fillPartitions(trees, image, isGeneratedImage, options)
    const disk = join(workDirectory, 'disk.img')
    await writeDiskImage(disk, { trees, sizes, bootLoaders, workDirectory, signal })

    // Check the output path again, because a concurrent build may have created the file in the meantime.
    await checkOutputIsFree(output)
    await moveDurably(disk, output)
    return { version: image.version, digest: image.digest, bytes: diskBytes(sizes) }
  } catch (error) {
    signal.throwIfAborted()
    if (error instanceof SlotError) throw toDiskError(error)
    throw error instanceof Error && 'syscall' in error ? outputWriteError(output, error) : error
  } finally {
    await rm(workDirectory, { recursive: true, force: true })
  }
}

export function requireDiskTools(
  arch: string,
  extraTools: Readonly<Record<string, string>> = {},
  missingDependencies: readonly MissingDependency[] = [],
): void {
  if (!Object.hasOwn(BOOT_ARCHITECTURES, arch)) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `muster cannot build disk images for ${arch}`,
      'use an OS image for x86-64 or arm64',
    )
  }
  requireTools([], extraTools, missingDependencies)
}

function refuseWithoutRoot(): void {
  if (process.getuid?.() === 0) return
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    'only root can unpack an operating system image, because file ownership must be preserved',
    'run the command with `sudo`. If you have no root access, use `fakeroot` to simulate it',
  )
}

function computePartitionSizes(imageBytes: number, { slotBytes, oemFiles }: MakeDiskOptions): PartitionSizes {
  if (slotBytes !== null && slotBytes < imageBytes) {
    throw new DiskError(
      'MUSTER_E_DISK_SPACE',
      `the operating system needs ${Math.ceil(imageBytes / MIB)} MiB, and --slot allows only ${Math.floor(slotBytes / MIB)}`,
      'omit --slot to use the default size, or increase --slot and leave space for larger future OS images',
    )
  }

  const slotMib = (slotBytes ?? imageBytes * SLOT_GROWTH_FACTOR) / MIB

  const mibForImages = (count: number): number =>
    Math.ceil(count * slotMib * PARTITION_OVERHEAD.factor + PARTITION_OVERHEAD.mebibytes)

  const oemFileBytes = [...oemFiles.values()].reduce((sum, text) => sum + Buffer.byteLength(text), 0)
  const oem = OEM_MIB + Math.ceil((oemFileBytes * PARTITION_OVERHEAD.factor) / MIB)

  // Size the partitions for a future upgrade, during which the state partition holds three OS images (previous, running
  // and new) and the recovery partition holds two (old and new).
  return { state: mibForImages(3), recovery: mibForImages(2), oem, persistent: PERSISTENT_MIB }
}

async function fillPartitions(
  trees: PartitionTrees,
  { path, digest, size, version, container }: PreparedImage,
  isGeneratedImage: boolean,
  { cloudConfig, oemFiles }: MakeDiskOptions,
): Promise<void> {
  const layout = toKairosLayout(trees)
  const uuid = uuidOfDigest(digest)

  await (isGeneratedImage
    ? rename(path, layout.active)
    : copyFile(path, layout.active, constants.COPYFILE_FICLONE))
  await sealActive(layout.active, uuid)
  await copyFile(layout.active, layout.recovery.image, constants.COPYFILE_FICLONE)
  await sealImage(layout.recovery.image, { label: SLOT_LABELS.recovery, uuid })

  await mkdir(dirname(layout.record), { recursive: true })
  await writeFile(
    layout.record,
    formatRecord({ ...EMPTY_SLOT_RECORD, images: [{ uuid, digest, version }], recovery: digest }),
  )
  if (container !== undefined) {
    await writeFile(
      layout.conversion,
      JSON.stringify({ container, digest, size, version } satisfies Conversion),
    )
  }

  await writeFile(join(trees.oem, '90_custom.yaml'), cloudConfig, { mode: 0o600 })
  // Detect whether the OS image supports `muster upgrade --with-config` by looking for /usr/lib/muster/judge, a script
  // that was added in the same release as that option.
  if ((await findInode(layout.active, '/usr/lib/muster/judge')) !== null) {
    await writeFile(join(trees.oem, EMBEDDED_CONFIG_MARKER), '')
  }

  for (const [name, text] of oemFiles) {
    await mkdir(dirname(join(trees.oem, name)), { recursive: true })
    // Use mode 600, because these files include Kubernetes manifests, which may contain Secrets.
    await writeFile(join(trees.oem, name), text, { mode: 0o600 })
  }
}

/** Converts an error of the OS upgrade code, which image builds reuse, to a DiskError. */
function toDiskError({ code, message, hint, cause }: SlotError): DiskError {
  if (/Operation not permitted|cannot create symlink/i.test(message)) {
    return new DiskError('MUSTER_E_DISK_FILE', message, OUTPUT_LOCATION_HINT, { cause })
  }
  if (code === 'MUSTER_E_SLOT_ARCHITECTURE') {
    return new DiskError('MUSTER_E_DISK_SYSTEM', message, 'specify the machines’ architecture with --arch', {
      cause,
    })
  }
  const diskErrorCode = code === 'MUSTER_E_SLOT_SPACE' ? 'MUSTER_E_DISK_SPACE' : 'MUSTER_E_DISK_SYSTEM'
  return new DiskError(diskErrorCode, message, hint, { cause })
}
