/** Detects the CPU architecture of an OS image or root directory from its kernel. */
import { join } from 'node:path'
import { readRange } from '../../host/base/files/file-part.ts'
import { findInode, readImageFileHead } from '../../host/os/images/debugfs.ts'
import { filesInRoot } from '../../host/os/images/image-files.ts'
import { kernelArchitecture } from '../../host/os/images/inspect-image.ts'

const KERNEL_PATH = '/boot/vmlinuz'
const KERNEL_HEADER_BYTES = 4_096

/**
 * Detects an OS image's CPU architecture from its kernel, as a `process.arch` value. Returns null if the source is a
 * container image or has no readable kernel.
 */
export async function detectSystemArchitecture(source: string): Promise<string | null> {
  const [, kind, path = ''] = /^(dir|file):(.*)$/s.exec(source) ?? []
  if (kind === undefined) return null

  const header = await (kind === 'dir'
    ? readKernelHeaderFromDirectory(path)
    : readKernelHeaderFromImage(path)
  ).catch(() => null)
  return header === null ? null : kernelArchitecture(header)
}

async function readKernelHeaderFromImage(image: string): Promise<Uint8Array | null> {
  const inode = await findInode(image, KERNEL_PATH)
  return inode === null ? null : readImageFileHead(image, inode.path)
}

async function readKernelHeaderFromDirectory(root: string): Promise<Uint8Array | null> {
  const kernelPath = await filesInRoot(root).resolve(KERNEL_PATH)
  return kernelPath === null ? null : readRange(join(root, kernelPath), 0, KERNEL_HEADER_BYTES)
}
