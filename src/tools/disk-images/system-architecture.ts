/** Detects the CPU architecture of an OS image or root directory from its kernel. */
import { open, readlink } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { findInode, headOf } from '../../host/os/images/debugfs.ts'
import { kernelArchitecture } from '../../host/os/images/inspect-image.ts'

const KERNEL = '/boot/vmlinuz'
const HEAD_BYTES = 4_096
const LINKS_MAX = 8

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

async function inDirectory(root: string): Promise<Uint8Array> {
  let kernel = KERNEL
  // Resolve absolute symlinks against the image's root, not the host's root.
  for (let links = 0; links < LINKS_MAX; links++) {
    const target = await readlink(join(root, kernel)).catch(() => null)
    if (target === null) break
    kernel = posix.resolve(posix.dirname(kernel), target)
  }
  await using file = await open(join(root, kernel))
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES))
  return buffer.subarray(0, bytesRead)
}
