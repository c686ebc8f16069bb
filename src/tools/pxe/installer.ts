/**
 * The small Linux that copies a disk image onto its machine: the image's own kernel, and an initrd with
 * drivers, busybox, and config/installer/init.sh.
 */
import { randomBytes } from 'node:crypto'
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { execa } from 'execa'
import { findInode } from '../../host/os/images/debugfs.ts'
import { kernelArchitecture, programArchitecture } from '../../host/os/images/inspect-image.ts'
import { DiskError } from '../disk-images/errors.ts'
import { PLATFORMS } from '../disk-images/grub.ts'
import { INSTALLER_TOOLS, needTools } from '../disk-images/tools.ts'
import { copyOut } from './copy-out.ts'
import type { DiskImage } from './disk-image.ts'
import { addDrivers } from './drivers.ts'
import type { Piece } from './pieces.ts'
import { INSTALLER } from './texts.ts'

export interface Installer {
  readonly kernel: string
  readonly initrd: string
  /** The volume ID that it gives to the EFI partition of each disk that it writes, as GRUB reads it: 1a2b-3c4d. */
  readonly mark: string
}

/** @param work with room for the operating system */
export async function makeInstaller(
  image: DiskImage,
  pieces: readonly Piece[],
  work: string,
  signal: AbortSignal,
): Promise<Installer> {
  needTools(
    (PLATFORMS[process.arch] ?? []).map(({ name }) => name),
    INSTALLER_TOOLS,
  )
  const busybox = await readBusybox()
  const system = join(work, 'system.img')
  const state = `${image.path}?offset=${image.begins.get('state')}`
  await copyOut(state, [['/cOS/active.img', system]], signal)
  const kernel = join(work, 'vmlinuz')
  const found = await findInode(system, '/boot/vmlinuz')
  if (found !== null) await copyOut(system, [[found.path, kernel]])
  const arch = found === null ? null : kernelArchitecture(await readFile(kernel))
  if (found === null || arch !== process.arch)
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `${image.path} is for machines of ${arch ?? 'an unknown kind'}, and this computer is ${process.arch}`,
      'use a computer with the same kind of processor as the machines',
    )

  const root = join(work, 'installer')
  await mkdir(join(root, 'bin'), { recursive: true })
  await addDrivers(system, root, found.path)
  await rm(system)
  await writeFile(join(root, 'bin/busybox'), busybox, { mode: 0o755 })
  // The kernel loads modules by itself with this program, too.
  await execa('ln', ['-s', 'bin', join(root, 'sbin')])
  await writeFile(join(root, 'init'), INSTALLER, { mode: 0o755 })
  await writeFile(join(root, 'boot-entry'), image.bootEntry)
  const mark = randomBytes(4)
  const marking = `efi_at=${image.begins.get('efi')} mark=${mark.toString('hex')}`
  await writeFile(join(root, 'image'), `image_id=${image.id} image_mib=${image.size} ${marking}\n`)
  const rows = rowsOf(pieces)
  const isAtEnd = (i: number): boolean => i === 0 || i === rows.length - 1
  await writeFile(join(root, 'pieces'), rows.filter((_, i) => !isAtEnd(i)).join(''))
  await writeFile(join(root, 'ends'), rows.filter((_, i) => isAtEnd(i)).join(''))
  const initrd = join(work, 'initrd')
  // Owners do not matter, and the kernel makes what is in /dev.
  const pack = 'find . -print0 | cpio --quiet --null -o -H newc -R 0:0 | gzip -1 >"$0"'
  await execa('sh', ['-c', pack, initrd], { cwd: root, cancelSignal: signal })
  await rm(root, { recursive: true })
  return { kernel, initrd, mark: mark.reverse().toString('hex').replace(/^.{4}/, '$&-') }
}

/** Where, how much, SHA-256 or 0 for zeros, and where on a stick, which has all but the zeros in a row. */
function rowsOf(pieces: readonly Piece[]): readonly string[] {
  let place = 0
  return pieces.map(({ at, size, sha256 }) => {
    const row = `${at} ${size} ${sha256 ?? 0} ${place}\n`
    if (sha256 !== null) place += size
    return row
  })
}

/** busybox without libraries. Debian's package `busybox` needs some. */
async function readBusybox(): Promise<Buffer> {
  for (const directory of (process.env.PATH ?? '').split(delimiter)) {
    const program = await readFile(join(directory, 'busybox')).catch(() => null)
    if (program === null || programArchitecture(program) === null) continue
    if (!program.subarray(0, 4_096).includes('/ld-')) return program
  }
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    'busybox on this computer needs shared libraries, and the installer has none',
    'on Debian and Ubuntu: `apt install busybox-static`',
  )
}
