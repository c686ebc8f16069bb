/** Tells by its kernel which machines a system is for, before it is made into anything. */
import { open, readlink } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { findInode, headOf } from '../../host/os/images/debugfs.ts'
import { kernelArchitecture } from '../../host/os/images/inspect-image.ts'

const KERNEL = '/boot/vmlinuz'
const HEAD_BYTES = 4_096
const LINKS_MAX = 8

/** @returns Node's name. Null for a container image, and where there is no kernel, which a later check explains */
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
  // An absolute link means that root, and not this computer's.
  for (let links = 0; links < LINKS_MAX; links++) {
    const target = await readlink(join(root, kernel)).catch(() => null)
    if (target === null) break
    kernel = posix.resolve(posix.dirname(kernel), target)
  }
  await using file = await open(join(root, kernel))
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES))
  return buffer.subarray(0, bytesRead)
}
