/**
 * Extracts shim and GRUB from an OS image. They come from the image because a distribution's shim trusts only its own
 * GRUB and kernels, and because the build host may have a different CPU architecture.
 */
import { existsSync } from 'node:fs'
import { mkdtemp, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { debugfs, findInode, readImageFileHead } from '../../host/os/images/debugfs.ts'
import { kernelArchitecture } from '../../host/os/images/inspect-image.ts'
import { copyTree } from './copy-tree.ts'
import { DiskError } from './errors.ts'
import { GRUB_MODULES, requireTools } from './tools.ts'

/** Maps each Node.js architecture name to its GRUB platform (`uefi`) and the suffix of its EFI file names. */
export const BOOT_ARCHITECTURES = {
  x64: { uefi: 'x86_64-efi', suffix: 'x64', hasBios: true },
  arm64: { uefi: 'arm64-efi', suffix: 'aa64', hasBios: false },
} as const
export type Architecture = keyof typeof BOOT_ARCHITECTURES
export const BIOS_PLATFORM = 'i386-pc'

export interface BootLoaders {
  readonly arch: Architecture
  /** The signed shim and GRUB. If null, machines must have Secure Boot disabled. */
  readonly signed: SignedBootLoaders | null
  /** The GRUB module directories extracted from the image, by platform. Other platforms use the host's modules. */
  readonly modules: ReadonlyMap<string, string>
}

export interface SignedBootLoaders {
  readonly shim: Buffer
  /** The MokManager binary. shim needs it to boot if a previous OS left a pending key enrolment request. */
  readonly mokManager: Buffer | null
  readonly grub: Buffer
  readonly networkGrub: Buffer
}

export const NEEDS_SECURE_BOOT_OFF =
  'this OS image lacks a signed shim, GRUB or kernel: switch Secure Boot off in each machine’s firmware. Images created by `muster image build` support Secure Boot'

/**
 * Extracts the boot loaders (shim and GRUB) from an OS image.
 * @param systemImage the path of a root file system image
 * @param workDirectory a directory for extracted files, which must exist for as long as the result is used
 * @throws DiskError if neither the image nor the build host has GRUB for the target architecture
 */
export async function extractBootLoaders(systemImage: string, workDirectory: string): Promise<BootLoaders> {
  const inode = await findInode(systemImage, '/boot/vmlinuz')
  const kernel = Buffer.from(inode === null ? [] : await readImageFileHead(systemImage, inode.path))
  const arch = kernelArchitecture(kernel)
  if (arch !== 'x64' && arch !== 'arm64') {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `the OS image has an unsupported architecture: ${arch ?? 'an unknown kind'}`,
      'use an OS image for x86-64 or arm64',
    )
  }

  const copyDirectory = await mkdtemp(join(workDirectory, 'boot-'))
  const { uefi, hasBios } = BOOT_ARCHITECTURES[arch]
  const platforms = hasBios ? [BIOS_PLATFORM, uefi] : [uefi]
  const modules = new Map<string, string>()

  for (const platform of platforms) {
    const folder = join(GRUB_MODULES, platform)
    // Extract GRUB modules from the OS image only if the build host has none for this platform. The host's modules are
    // preferred, because they have the same version as the host's grub-mkimage.
    if (
      existsSync(join(folder, 'normal.mod')) ||
      (await findInode(systemImage, `${folder}/normal.mod`)) === null
    ) {
      continue
    }

    await copyTree(systemImage, folder, copyDirectory)
    modules.set(platform, join(copyDirectory, platform))
  }

  requireTools(platforms.filter((platform) => !modules.has(platform)))
  return {
    arch,
    modules,
    signed: hasSignature(kernel) ? await readSignedBootLoaders(systemImage, arch, copyDirectory) : null,
  }
}

/** Reads the signed shim and GRUB from the paths that Debian and Ubuntu use. */
async function readSignedBootLoaders(
  systemImage: string,
  arch: Architecture,
  copyDirectory: string,
): Promise<SignedBootLoaders | null> {
  const { uefi, suffix } = BOOT_ARCHITECTURES[arch]

  const readSigned = async (path: string): Promise<Buffer | null> => {
    const binary = await readFileFromImage(systemImage, path, copyDirectory)
    return binary !== null && hasSignature(binary) ? binary : null
  }

  const shim = await readSigned(`/usr/lib/shim/shim${suffix}.efi.signed`)
  const grub = await readSigned(`${GRUB_MODULES}/${uefi}-signed/grub${suffix}.efi.signed`)
  const networkGrub = await readSigned(`${GRUB_MODULES}/${uefi}-signed/grubnet${suffix}.efi.signed`)
  if (shim === null || grub === null || networkGrub === null) return null

  const mokManager =
    (await readSigned(`/usr/lib/shim/mm${suffix}.efi.signed`)) ??
    (await readSigned(`/usr/lib/shim/mm${suffix}.efi`))
  return { shim, mokManager, grub, networkGrub }
}

/** Reads a file from a file system image. Returns null if the file does not exist. */
export async function readFileFromImage(
  systemImage: string,
  path: string,
  workDirectory: string,
): Promise<Buffer | null> {
  const inode = await findInode(systemImage, path)
  if (inode?.type !== 'regular') return null

  const copyPath = join(workDirectory, 'copy')
  await debugfs(systemImage, `dump "${inode.path}" "${copyPath}"`)
  const bytes = await readFile(copyPath)

  // Check the size, because debugfs exits with 0 even if a full disk has truncated its output.
  if (bytes.length === inode.size) return bytes
  throw new DiskError(
    'MUSTER_E_DISK_SPACE',
    `${path} cannot be copied to ${workDirectory}`,
    'free up disk space in the destination directory',
  )
}

/** The offset of the certificate table's size from the PE header of a 64-bit executable (Microsoft PE format). */
const CERTIFICATE_TABLE_SIZE_OFFSET = 24 + 112 + 4 * 8 + 4

/** Whether a UEFI binary is signed. Only the machine's firmware knows whether it trusts the signer. */
function hasSignature(head: Buffer): boolean {
  if (head.length < 0x40 || head.toString('latin1', 0, 2) !== 'MZ') return false

  const sizeOffset = head.readUInt32LE(0x3c) + CERTIFICATE_TABLE_SIZE_OFFSET
  return sizeOffset + 4 <= head.length && head.readUInt32LE(sizeOffset) > 0
}
