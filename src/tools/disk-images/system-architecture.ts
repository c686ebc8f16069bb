/** Detects the CPU architecture of an OS image or root directory from its kernel. */
import { join } from 'node:path'
import { readRange } from '../../host/base/files/file-part.ts'
import { findInode, headOf } from '../../host/os/images/debugfs.ts'
import { filesInRoot } from '../../host/os/images/image-files.ts'
import { kernelArchitecture } from '../../host/os/images/inspect-image.ts'

const KERNEL = '/boot/vmlinuz'
const HEAD_BYTES = 4_096

/**
 * Detects an OS image's CPU architecture from its kernel, as a `process.arch` value. Returns null if the source is a
 * container image or has no readable kernel.
 */
export async function architectureOf(source: string): Promise<string | null> {
  const [, kind, path = ''] = /^(dir|file):(.*)$/s.exec(source) ?? []
  if (kind === undefined) return null
  const head = await (kind === 'dir' ? inDirectory(path) : inImage(path)).catch(() => null)
  return head === null ? null : kernelArchitecture(head)
}

async function inImage(image: string): Promise<Uint8Array | null> {
  const found = await findInode(image, KERNEL)
  return found === null ? null : headOf(image, found.path)
}

async function inDirectory(root: string): Promise<Uint8Array | null> {
  const found = await filesInRoot(root).resolve(KERNEL)
  return found === null ? null : readRange(join(root, found), 0, HEAD_BYTES)
}
