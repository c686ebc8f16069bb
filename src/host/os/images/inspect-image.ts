/** Checks an OS image's kernel, initrd, architecture and mount points before staging, without mounting the image. */
import { constants, gunzipSync } from 'node:zlib'
import { readSuperblock } from '../engines/kairos/superblock.ts'
import { SlotError } from '../slot-engine.ts'
import { checkStaleInitrd, FINISH_HINT } from './content-checks.ts'
import { debugfs, findInode, readImageFileHead } from './debugfs.ts'
import { filesInImage } from './image-files.ts'
import { readImageFormat } from './image-format.ts'
import { missingMountPoint } from './mount-points.ts'

const KERNEL_PATH = '/boot/vmlinuz'
const INITRD_PATH = '/boot/initrd'
const RELEASE_FILES = ['/etc/kairos-release', '/etc/os-release', '/usr/lib/os-release']
const VERSION_LINE = /^(?:KAIROS_VERSION|IMAGE_VERSION|VERSION_ID)="?([^"\n]+)"?$/m

export interface InspectedImage {
  readonly version: string | null
}

export async function inspectImage(path: string, arch: string = process.arch): Promise<InspectedImage> {
  if ((await readSuperblock(path)) === null) {
    const isContainer = (await readImageFormat(path)) === 'container'
    throw new SlotError(
      'MUSTER_E_SLOT_IMAGE',
      `${path} is not an ext2, ext3 or ext4 file system`,
      isContainer
        ? 'this is a tar archive: for a container image, specify its plain path, or ocifile:PATH on the daemon’s machine'
        : 'use an uncompressed root file system image without a partition table. For a disk image, or a gzip or zstd file, specify its plain path',
    )
  }

  const kernel = await resolveNonEmptyFile(path, KERNEL_PATH)
  const initrd = await resolveNonEmptyFile(path, INITRD_PATH)
  if (kernel === null || initrd === null) {
    throw new SlotError(
      'MUSTER_E_SLOT_KERNEL',
      `the image has no ${kernel === null ? KERNEL_PATH : INITRD_PATH}`,
      `rebuild the image with a kernel and an initrd; unless it is based on Kairos, ${FINISH_HINT}`,
    )
  }

  const kernelArch = kernelArchitecture(await readImageFileHead(path, kernel))
  if (kernelArch !== arch) {
    const hint = 'build the image for this machine’s architecture'
    throw kernelArch === null
      ? new SlotError('MUSTER_E_SLOT_KERNEL', `${KERNEL_PATH} in the image is not a Linux kernel`, hint)
      : new SlotError(
          'MUSTER_E_SLOT_ARCHITECTURE',
          `the image’s kernel is for ${kernelArch}, but this machine is ${arch}`,
          hint,
        )
  }

  const initrdFinding = await checkStaleInitrd(filesInImage(path))
  if (initrdFinding !== null) {
    throw new SlotError('MUSTER_E_SLOT_KERNEL', initrdFinding.message, initrdFinding.hint)
  }

  const missingPoint = await missingMountPoint(path)
  if (missingPoint !== null) {
    throw new SlotError(
      'MUSTER_E_SLOT_IMAGE',
      `the image has no directory ${missingPoint}, which is needed as a mount point at boot`,
      'the root file system is read-only, so create the directory with `mkdir` when you build the image',
    )
  }

  return { version: await readImageVersion(path) }
}

/** Maps PE machine types to Node's architecture names (Microsoft: PE format; Linux: arch/*, EFI stubs). */
const PE_MACHINES: Readonly<Record<number, string>> = {
  34404: 'x64',
  332: 'ia32',
  43620: 'arm64',
  450: 'arm',
  20580: 'riscv64',
  25188: 'loong64',
}

/** Returns a kernel's architecture as a `process.arch` value, or null if the header is not recognised. */
export function kernelArchitecture(head: Uint8Array): string | null {
  const bytes = decompressHead(Buffer.from(head))

  // An x86 kernel has the magic numbers 0xAA55 and `HdrS` in its header. Since boot protocol 2.12, bit 0 of
  // `xloadflags` marks it as 64-bit (Linux: Documentation/arch/x86/boot.rst).
  if (
    bytes.length > 0x238 &&
    bytes.readUInt16LE(0x1fe) === 0xaa55 &&
    bytes.toString('latin1', 0x202, 0x206) === 'HdrS'
  ) {
    const is64 = bytes.readUInt16LE(0x206) >= 0x20c && (bytes.readUInt16LE(0x236) & 1) === 1
    return is64 ? 'x64' : 'ia32'
  }

  if (bytes.toString('latin1', 0x38, 0x3c) === 'ARM\x64') return 'arm64'
  if (bytes.length > 0x28 && bytes.readUInt32LE(0x24) === 0x016f2818) return 'arm'

  // Self-extracting EFI kernels (zboot) state their architecture in the PE header.
  if (bytes.length > 0x40 && bytes.toString('latin1', 0, 2) === 'MZ') {
    const peOffset = bytes.readUInt32LE(0x3c)
    if (peOffset + 6 <= bytes.length && bytes.toString('latin1', peOffset, peOffset + 4) === 'PE\0\0') {
      return PE_MACHINES[bytes.readUInt16LE(peOffset + 4)] ?? null
    }
  }
  return null
}

const ELF_MACHINES: Readonly<Record<number, string>> = { 3: 'ia32', 40: 'arm', 62: 'x64', 183: 'arm64' }

/** Returns an ELF binary's architecture as a `process.arch` value, or null for other files such as scripts. */
export function parseElfArchitecture(head: Uint8Array): string | null {
  const bytes = Buffer.from(head)
  if (bytes.length < 0x14 || bytes.readUInt32BE(0) !== 0x7f454c46) return null
  return ELF_MACHINES[bytes.readUInt16LE(0x12)] ?? 'another CPU architecture'
}

/** Decompresses the start of a gzipped kernel, as GRUB does. Ubuntu's arm64 kernels are shipped as `Image.gz`. */
function decompressHead(head: Buffer): Buffer {
  if (head.length < 3 || head.readUIntBE(0, 3) !== 0x1f8b08) return head
  try {
    return gunzipSync(head, { finishFlush: constants.Z_SYNC_FLUSH })
  } catch {
    return head
  }
}

async function readImageVersion(path: string): Promise<string | null> {
  for (const releaseFile of RELEASE_FILES) {
    const resolvedPath = await resolveNonEmptyFile(path, releaseFile)
    const text = resolvedPath === null ? '' : await debugfs(path, `cat "${resolvedPath}"`)
    const version = VERSION_LINE.exec(text)?.[1]
    if (version !== undefined) return version.slice(0, 256)
  }
  return null
}

async function resolveNonEmptyFile(image: string, path: string): Promise<string | null> {
  const inode = await findInode(image, path)
  return inode?.type === 'regular' && inode.size > 0 ? inode.path : null
}
