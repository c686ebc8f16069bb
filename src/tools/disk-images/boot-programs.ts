/**
 * What starts a system's kernel, taken from the system itself. A distribution's shim trusts only that distribution's GRUB
 * and kernels, and the computer that makes the disk may have another processor.
 */
import { existsSync } from 'node:fs'
import { mkdtemp, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { debugfs, findInode, headOf } from '../../host/os/images/debugfs.ts'
import { kernelArchitecture } from '../../host/os/images/inspect-image.ts'
import { DiskError } from './errors.ts'
import { GRUB_MODULES, needTools } from './tools.ts'

/** By Node's names. `uefi` is GRUB's platform, and `suffix` ends the names of UEFI's programs. */
export const ARCHITECTURES = {
  x64: { uefi: 'x86_64-efi', suffix: 'x64', hasBios: true },
  arm64: { uefi: 'arm64-efi', suffix: 'aa64', hasBios: false },
} as const
export type Architecture = keyof typeof ARCHITECTURES
export const BIOS = 'i386-pc'

export interface BootPrograms {
  readonly arch: Architecture
  /** Null: machines need Secure Boot off. */
  readonly signed: SignedPrograms | null
  /** Folders of GRUB's modules that came out of the system, by platform. This computer has the others. */
  readonly modules: ReadonlyMap<string, string>
}

export interface SignedPrograms {
  readonly shim: Buffer
  /** shim does not go on without it on a machine whose former system left a request to enrol a key. */
  readonly mokManager: Buffer | null
  readonly grub: Buffer
  readonly networkGrub: Buffer
}

export const NEEDS_SECURE_BOOT_OFF =
  'this system lacks a signed shim, GRUB or kernel: switch Secure Boot off in each machine’s firmware. Systems of `muster image build` boot with it on'

/**
 * @param system image of a root file system
 * @param work where copies stay for as long as the result is used
 * @throws DiskError if neither the system nor this computer has GRUB for its machines
 */
export async function bootProgramsOf(system: string, work: string): Promise<BootPrograms> {
  const found = await findInode(system, '/boot/vmlinuz')
  const kernel = Buffer.from(found === null ? [] : await headOf(system, found.path))
  const arch = kernelArchitecture(kernel)
  if (arch !== 'x64' && arch !== 'arm64')
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `the system is for machines of ${arch ?? 'an unknown kind'}`,
      'use a system for x86-64 or arm64',
    )
  const copies = await mkdtemp(join(work, 'boot-'))
  const { uefi, hasBios } = ARCHITECTURES[arch]
  const platforms = hasBios ? [BIOS, uefi] : [uefi]
  const modules = new Map<string, string>()
  for (const platform of platforms) {
    const folder = join(GRUB_MODULES, platform)
    // This computer's own modules come first, because they are of the same release as its grub-mkimage.
    if (existsSync(join(folder, 'normal.mod')) || (await findInode(system, `${folder}/normal.mod`)) === null)
      continue
    await debugfs(system, `rdump "${folder}" "${copies}"`)
    modules.set(platform, join(copies, platform))
  }
  needTools(platforms.filter((platform) => !modules.has(platform)))
  return { arch, modules, signed: hasSignature(kernel) ? await signedPrograms(system, arch, copies) : null }
}

/** Where Debian and Ubuntu have them. */
async function signedPrograms(
  system: string,
  arch: Architecture,
  copies: string,
): Promise<SignedPrograms | null> {
  const { uefi, suffix } = ARCHITECTURES[arch]
  const read = async (path: string): Promise<Buffer | null> => {
    const program = await readOut(system, path, copies)
    return program !== null && hasSignature(program) ? program : null
  }
  const shim = await read(`/usr/lib/shim/shim${suffix}.efi.signed`)
  const grub = await read(`${GRUB_MODULES}/${uefi}-signed/grub${suffix}.efi.signed`)
  const networkGrub = await read(`${GRUB_MODULES}/${uefi}-signed/grubnet${suffix}.efi.signed`)
  if (shim === null || grub === null || networkGrub === null) return null
  const mokManager =
    (await read(`/usr/lib/shim/mm${suffix}.efi.signed`)) ?? (await read(`/usr/lib/shim/mm${suffix}.efi`))
  return { shim, mokManager, grub, networkGrub }
}

/** @returns null if the system has no such file */
export async function readOut(system: string, path: string, work: string): Promise<Buffer | null> {
  const found = await findInode(system, path)
  if (found?.type !== 'regular') return null
  const copy = join(work, 'copy')
  await debugfs(system, `dump "${found.path}" "${copy}"`)
  const bytes = await readFile(copy)
  // debugfs exits with 0 even when the disk is full.
  if (bytes.length === found.size) return bytes
  throw new DiskError('MUSTER_E_DISK_SPACE', `${path} cannot be copied to ${work}`, 'make room there')
}

/** From the PE header to the size of the certificate table, in a 64-bit program (Microsoft: PE format). */
const CERTIFICATES_SIZE_AT = 24 + 112 + 4 * 8 + 4

/** Whether a UEFI program is signed. Only the machine's firmware knows whether it trusts the signer. */
function hasSignature(head: Buffer): boolean {
  if (head.length < 0x40 || head.toString('latin1', 0, 2) !== 'MZ') return false
  const at = head.readUInt32LE(0x3c) + CERTIFICATES_SIZE_AT
  return at + 4 <= head.length && head.readUInt32LE(at) > 0
}
