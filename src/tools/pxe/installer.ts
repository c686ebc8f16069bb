/** Builds the installer: the OS image's kernel, and an initrd with drivers, busybox and config/installer/init.sh. */
import { randomBytes } from 'node:crypto'
import { mkdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { runProgram } from '../../host/base/run-program.ts'
import { readBootSettings } from '../../host/os/images/boot-settings.ts'
import { findInode } from '../../host/os/images/debugfs.ts'
import { filesInImage } from '../../host/os/images/image-files.ts'
import { parseElfArchitecture } from '../../host/os/images/inspect-image.ts'
import {
  type Architecture,
  type BootLoaders,
  extractBootLoaders,
  readFileFromImage,
} from '../disk-images/boot-loaders.ts'
import { DiskError } from '../disk-images/errors.ts'
import { uefiBootFileName } from '../disk-images/grub.ts'
import { INSTALLER_TOOLS, requireTools } from '../disk-images/tools.ts'
import { encodeBootEntry } from './boot-entry.ts'
import type { ImageChunk } from './chunks.ts'
import { extractFromImage } from './copy-out.ts'
import type { DiskImage } from './disk-image.ts'
import { addDrivers } from './drivers.ts'
import { INSTALLER } from './texts.ts'

export interface Installer {
  readonly kernel: string
  readonly initrd: string
  /**
   * A random FAT volume ID, such as 1A2B-3C4D, that the installer gives the EFI partition of each disk it writes. GRUB
   * skips the installer on machines that have this ID, so that --wipe does not reinstall them at every boot.
   */
  readonly volumeId: string
  readonly bootLoaders: BootLoaders
  /** The OS image's `console=` kernel arguments, separated by spaces. The installer prompts on the same consoles. */
  readonly consoles: string
}

const KERNEL_PATH = '/boot/vmlinuz'

/** Returns the additional GRUB modules that config/installer/grub.cfg needs. */
export const installerModules = (arch: Architecture): string =>
  `fat probe regexp${arch === 'x64' ? ' cpuid' : ''}`

/**
 * Builds the installer's kernel and initrd.
 * @param workDirectory a temporary directory with enough space for the OS image
 */
export async function makeInstaller(
  image: DiskImage,
  chunks: readonly ImageChunk[],
  workDirectory: string,
  signal: AbortSignal,
): Promise<Installer> {
  requireTools([], INSTALLER_TOOLS)

  const systemImage = join(workDirectory, 'system.img')
  const statePartition = `${image.path}?offset=${image.partitionOffsets.get('state')}`
  await extractFromImage(statePartition, [['/cOS/active.img', systemImage]], signal)
  const bootLoaders = await extractBootLoaders(systemImage, workDirectory)
  const busybox = await readBusybox(systemImage, bootLoaders.arch, workDirectory)
  const { kernelArguments } = await readBootSettings(filesInImage(systemImage))
  const kernel = join(workDirectory, 'vmlinuz')
  const kernelPath = (await findInode(systemImage, KERNEL_PATH))?.path ?? KERNEL_PATH
  await extractFromImage(systemImage, [[kernelPath, kernel]])

  const root = join(workDirectory, 'installer')
  await mkdir(join(root, 'bin'), { recursive: true })
  await addDrivers(systemImage, root, kernelPath)
  await rm(systemImage)
  await writeFile(join(root, 'bin/busybox'), busybox, { mode: 0o755 })
  // Link /sbin to /bin, where busybox is, because the kernel runs /sbin/modprobe to load modules on demand.
  await symlink('bin', join(root, 'sbin'))
  await writeFile(join(root, 'init'), INSTALLER, { mode: 0o755 })

  await writeFile(
    join(root, 'boot-entry'),
    encodeBootEntry('muster', image.efi, `\\EFI\\BOOT\\${uefiBootFileName(bootLoaders.arch)}`),
  )

  // The mark is `Installer.volumeId` in on-disk byte order.
  const mark = randomBytes(4)
  const markVariables = `efi_at=${image.partitionOffsets.get('efi')} mark=${mark.toString('hex')}`
  await writeFile(join(root, 'image'), `image_id=${image.id} image_mib=${image.size} ${markVariables}\n`)

  const rows = formatChunkRows(chunks)
  const isFirstOrLast = (index: number): boolean => index === 0 || index === rows.length - 1
  await writeFile(join(root, 'pieces'), rows.filter((_, index) => !isFirstOrLast(index)).join(''))
  await writeFile(join(root, 'ends'), rows.filter((_, index) => isFirstOrLast(index)).join(''))

  const initrd = join(workDirectory, 'initrd')
  // Pack the initrd with all files owned by root. It needs no device nodes, because the kernel creates them.
  const packScript = 'find . -print0 | cpio --quiet --null -o -H newc -R 0:0 | gzip -1 >"$0"'
  const packResult = await runProgram('sh', ['-c', packScript, initrd], { cwd: root, signal })
  if (!packResult.ok) throw new Error(`cannot pack the installer: ${packResult.why}`)
  await rm(root, { recursive: true })

  return {
    kernel,
    initrd,
    bootLoaders,
    consoles: kernelArguments.filter((arg) => /^console=[\w,]+$/.test(arg)).join(' '),
    volumeId: mark.reverse().toString('hex').toUpperCase().replace(/^.{4}/, '$&-'),
  }
}

/**
 * Formats one line per chunk of the disk image: offset, size, SHA-256, and offset on the USB stick. An all-zero chunk
 * has the checksum 0, and is not stored on the stick.
 */
function formatChunkRows(chunks: readonly ImageChunk[]): readonly string[] {
  let stickOffset = 0
  return chunks.map(({ offset, size, sha256 }) => {
    const row = `${offset} ${size} ${sha256 ?? 0} ${stickOffset}\n`
    if (sha256 !== null) stickOffset += size
    return row
  })
}

/** Finds a static busybox in the OS image or on the host. Debian's `busybox` package is dynamically linked. */
async function readBusybox(systemImage: string, arch: Architecture, workDirectory: string): Promise<Buffer> {
  const hostPaths = (process.env.PATH ?? '').split(delimiter).map((folder) => join(folder, 'busybox'))
  const candidates = await Promise.all([
    readFileFromImage(systemImage, '/usr/bin/busybox', workDirectory),
    ...hostPaths.map((path) => readFile(path).catch(() => null)),
  ])

  // A dynamically linked binary names its loader, such as /lib/ld-linux.so, near its start.
  const staticBusybox = candidates.find(
    (binary) =>
      binary !== null && parseElfArchitecture(binary) === arch && !binary.subarray(0, 4_096).includes('/ld-'),
  )
  if (staticBusybox != null) return staticBusybox
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    `the installer needs a static busybox for ${arch}, and neither the OS image nor this computer has one`,
    arch === process.arch
      ? 'on Debian and Ubuntu: `apt install busybox-static`'
      : 'add the package busybox-static to the OS image, and rebuild the disk image',
  )
}
