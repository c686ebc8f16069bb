import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { zstdCompressSync } from 'node:zlib'
import { expect, it, vi } from 'vitest'
import { namesInUki } from '../../../../src/host/os/images/uki.ts'
import { stagedImageError } from '../../../../src/host/os/rollout-step/staged-image-check.ts'
import { systemShell } from '../../../../src/host/os/shell.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const directory = useEmptyDirectory()

/** Writes a UEFI program in PE format with these sections, and returns its path. */
function programWith(sections: Readonly<Record<string, Buffer>>): string {
  const head = Buffer.alloc(1_024)
  const [pe, optional] = [128, 240]
  head.write('MZ')
  head.writeUInt32LE(pe, 60)
  head.write('PE\0\0', pe)
  head.writeUInt16LE(Object.keys(sections).length, pe + 6)
  head.writeUInt16LE(optional, pe + 20)
  const parts = [head]
  let at = pe + 24 + optional
  for (const [name, bytes] of Object.entries(sections)) {
    const raw = Buffer.concat([bytes, Buffer.alloc(512 - (bytes.length % 512))])
    head.write(name, at)
    head.writeUInt32LE(bytes.length, at + 8)
    head.writeUInt32LE(raw.length, at + 16)
    head.writeUInt32LE(Buffer.concat(parts).length, at + 20)
    parts.push(raw)
    at += 40
  }
  return putFile(join(directory, 'active.efi'), Buffer.concat(parts))
}

/** Builds a UKI like AuroraBoot: the initrd is a zstd-compressed cpio archive with paths from the root. */
function imageOf(files: readonly string[]): string {
  const root = join(directory, 'root')
  for (const file of files) {
    mkdirSync(join(root, file, '..'), { recursive: true })
    writeFileSync(join(root, file), 'x'.repeat(100_001))
  }
  const script = 'find . | busybox cpio -o -H newc'
  const archive = execFileSync('sh', ['-c', script], {
    cwd: root,
    maxBuffer: 2 ** 24,
    stdio: ['ignore', 'pipe', 'ignore'],
  })
  return programWith({ '.linux': Buffer.from('a kernel'), '.initrd': zstdCompressSync(archive) })
}

it('muster reports which of the given paths exist in the initrd of a unified kernel image', {
  tags: ['busybox-static'],
}, async () => {
  const path = imageOf(['etc/os-release', 'usr/bin/muster', 'usr/bin/sh', 'usr/lib/x'])
  expect([...(await namesInUki(path, ['usr/bin/muster', 'usr/bin/k3s']))]).toEqual(['usr/bin/muster'])
  expect([...(await namesInUki(path, ['usr/bin/sh']))]).toEqual(['usr/bin/sh'])
})

it('a new unified kernel image is rejected if muster is in the running image but not in the new image', {
  tags: ['busybox-static'],
}, async () => {
  const check = async (path: string, here: readonly string[]): Promise<string | undefined> => {
    const shell = {
      ...systemShell({ env: process.env, markerDirectory: directory }),
      has: async (program: string) => here.includes(program),
    }
    const engine = { stagedRoot: async () => ({ path, tool: 'kairos-agent' }) }
    return (
      await stagedImageError(engine, { shell, mountPoint: join(directory, 'point'), log: () => undefined })
    )?.message
  }
  const both = ['/usr/bin/muster', '/usr/bin/agent-provider-muster']
  const bare = imageOf(['usr/bin/sh'])
  expect(await check(bare, both)).toMatch(/does not contain muster/)
  expect(await check(bare, [])).toBeUndefined()
  expect(await check(imageOf(['usr/bin/muster']), both)).toMatch(/nothing in it starts muster/)
  expect(await check(imageOf(['usr/bin/agent-provider-muster']), both)).toBeUndefined()
})

it('searching a file’s initrd fails with "not a unified kernel image" if the file is in another format', async () => {
  const path = putFile(join(directory, 'x.efi'), 'no program')
  await expect(namesInUki(path, ['x'])).rejects.toThrow(/not a unified kernel image/)
  await expect(namesInUki(programWith({ '.linux': Buffer.from('x') }), ['x'])).rejects.toThrow(
    /not a unified kernel image/,
  )
})

it('a unified kernel image with a truncated initrd is not rejected, because it cannot be inspected', async () => {
  const path = programWith({ '.initrd': zstdCompressSync('070701') })
  const log = vi.fn()
  const shell = systemShell({ env: {}, markerDirectory: directory })

  const error = await stagedImageError(
    { stagedRoot: async () => ({ path, tool: null }) },
    { shell, mountPoint: directory, log },
  )

  expect(error).toBeNull()
  expect(log).toHaveBeenCalledWith('warn', 'slots.not-looked-into', { message: 'the archive ends too early' })
})
