/** Builds the installer: the OS image's kernel, and an initrd with drivers, busybox and config/installer/init.sh. */
import { randomBytes } from 'node:crypto'
import { mkdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { runProgram } from '../../host/base/run-program.ts'
import { readBootSettings } from '../../host/os/images/boot-settings.ts'
import { findInode } from '../../host/os/images/debugfs.ts'
import { filesInImage } from '../../host/os/images/image-files.ts'
import { programArchitecture } from '../../host/os/images/inspect-image.ts'
import {
  type Architecture,
  type BootPrograms,
  bootProgramsOf,
  readOut,
} from '../disk-images/boot-programs.ts'
import { DiskError } from '../disk-images/errors.ts'
import { uefiFileOf } from '../disk-images/grub.ts'
import { INSTALLER_TOOLS, needTools } from '../disk-images/tools.ts'
import { bootEntry } from './boot-entry.ts'
import { copyOut } from './copy-out.ts'
import type { DiskImage } from './disk-image.ts'
import { addDrivers } from './drivers.ts'
import type { Piece } from './pieces.ts'
import { INSTALLER } from './texts.ts'

export interface Installer {
  readonly kernel: string
  readonly initrd: string
  /**
   * A random FAT volume ID, such as 1A2B-3C4D, that the installer gives the EFI partition of each disk it writes. GRUB
   * skips the installer on machines that have this ID, so that --wipe does not reinstall them at every boot.
   */
  readonly mark: string
  readonly programs: BootPrograms
  /** The OS image's `console=` kernel arguments, separated by spaces. The installer prompts on the same consoles. */
  readonly consoles: string
}

const KERNEL = '/boot/vmlinuz'

/** Returns the additional GRUB modules that config/installer/grub.cfg needs. */
export const installerModules = (arch: Architecture): string =>
  `fat probe regexp${arch === 'x64' ? ' cpuid' : ''}`

/**
 * Builds the installer's kernel and initrd.
 * @param work a temporary directory with enough space for the OS image
 */
export async function makeInstaller(
  image: DiskImage,
  pieces: readonly Piece[],
  work: string,
  signal: AbortSignal,
): Promise<Installer> {
  needTools([], INSTALLER_TOOLS)
  const system = join(work, 'system.img')
  const state = `${image.path}?offset=${image.begins.get('state')}`
  await copyOut(state, [['/cOS/active.img', system]], signal)
  const programs = await bootProgramsOf(system, work)
  const busybox = await readBusybox(system, programs.arch, work)
  const { kernelArguments } = await readBootSettings(filesInImage(system))
  const kernel = join(work, 'vmlinuz')
  const kernelPath = (await findInode(system, KERNEL))?.path ?? KERNEL
  await copyOut(system, [[kernelPath, kernel]])

  const root = join(work, 'installer')
  await mkdir(join(root, 'bin'), { recursive: true })
  await addDrivers(system, root, kernelPath)
  await rm(system)
  await writeFile(join(root, 'bin/busybox'), busybox, { mode: 0o755 })
  // Link /sbin to /bin, where busybox is, because the kernel runs /sbin/modprobe to load modules on demand.
  await symlink('bin', join(root, 'sbin'))
  await writeFile(join(root, 'init'), INSTALLER, { mode: 0o755 })
  await writeFile(
    join(root, 'boot-entry'),
    bootEntry('muster', image.efi, `\\EFI\\BOOT\\${uefiFileOf(programs.arch)}`),
  )
  const mark = randomBytes(4)
  const marking = `efi_at=${image.begins.get('efi')} mark=${mark.toString('hex')}`
  await writeFile(join(root, 'image'), `image_id=${image.id} image_mib=${image.size} ${marking}\n`)
  const rows = rowsOf(pieces)
  const isAtEnd = (i: number): boolean => i === 0 || i === rows.length - 1
  await writeFile(join(root, 'pieces'), rows.filter((_, i) => !isAtEnd(i)).join(''))
  await writeFile(join(root, 'ends'), rows.filter((_, i) => isAtEnd(i)).join(''))
  const initrd = join(work, 'initrd')
  // Pack the initrd with all files owned by root. It needs no device nodes, because the kernel creates them.
  const pack = 'find . -print0 | cpio --quiet --null -o -H newc -R 0:0 | gzip -1 >"$0"'
  const packed = await runProgram('sh', ['-c', pack, initrd], { cwd: root, signal })
  if (!packed.ok) throw new Error(`cannot pack the installer: ${packed.why}`)
  await rm(root, { recursive: true })
  return {
    kernel,
    initrd,
    programs,
    consoles: kernelArguments.filter((word) => /^console=[\w,]+$/.test(word)).join(' '),
    mark: mark.reverse().toString('hex').toUpperCase().replace(/^.{4}/, '$&-'),
  }
}

/**
 * Formats one line per chunk of the disk image: offset, size, SHA-256, and offset on the USB stick. An all-zero chunk
 * has the checksum 0, and is not stored on the stick.
 */
function rowsOf(pieces: readonly Piece[]): readonly string[] {
  let place = 0
  return pieces.map(({ at, size, sha256 }) => {
    const row = `${at} ${size} ${sha256 ?? 0} ${place}\n`
    if (sha256 !== null) place += size
    return row
  })
}

/** Finds a static busybox in the OS image or on the host. Debian's `busybox` package is dynamically linked. */
async function readBusybox(system: string, arch: Architecture, work: string): Promise<Buffer> {
  const here = (process.env.PATH ?? '').split(delimiter).map((folder) => join(folder, 'busybox'))
  const programs = await Promise.all([
    readOut(system, '/usr/bin/busybox', work),
    ...here.map((path) => readFile(path).catch(() => null)),
  ])
  const found = programs.find(
    (one) => one !== null && programArchitecture(one) === arch && !one.subarray(0, 4_096).includes('/ld-'),
  )
  if (found != null) return found
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    `the installer needs a static busybox for ${arch}, and neither the OS image nor this computer has one`,
    arch === process.arch
      ? 'on Debian and Ubuntu: `apt install busybox-static`'
      : 'add the package busybox-static to the OS image, and rebuild the disk image',
  )
}
