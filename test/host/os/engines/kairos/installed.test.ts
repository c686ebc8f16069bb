/** Tests access to the partition with the OS slots, which a recovery system mounts only on demand. */
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, describe, expect, it } from 'vitest'
import { GRUB_CONFIG } from '../../../../../src/host/os/engines/kairos/grub-config.ts'
import { installedSlots, mountedOnDemand } from '../../../../../src/host/os/engines/kairos/installed.ts'
import { createSlotDisk, type SlotDisk } from '../../../../../src/host/os/engines/kairos/slot-disk.ts'
import { imageOf } from './machines.ts'

const roots: string[] = []
afterEach(() => {
  for (const root of roots.splice(0)) rmSync(root, { recursive: true })
})

interface Fixture {
  readonly disk: SlotDisk
  /** A path that exists only while the partition is mounted. */
  readonly path: string
  readonly visits: () => number
}

function setUp(): Fixture {
  const root = mkdtempSync(join(tmpdir(), 'muster-visited-'))
  roots.push(root)
  const [unmounted, mounted] = [join(root, 'away'), join(root, 'here')]
  writeFileSync(unmounted, 'one')
  let visits = 0
  const real = createSlotDisk({ mountPoint: mounted, oemPoint: root, recoveryPoint: root })
  const disk = mountedOnDemand(real, async (operation) => {
    visits += 1
    // This rename simulates the mount, and fails if the partition is already mounted.
    renameSync(unmounted, mounted)
    try {
      return await operation()
    } finally {
      renameSync(mounted, unmounted)
    }
  })
  return { disk, path: mounted, visits: () => visits }
}

it('muster caches a file from the OS slots’ partition, so a second read does not mount the partition again', async () => {
  const { disk, path, visits } = setUp()
  const [text, size, digest] = await Promise.all([disk.read(path), disk.size(path), disk.digest(path)])
  expect([String(text), size, digest.length]).toEqual(['one', 3, 64])
  expect(visits()).toBe(3)
  expect(String(await disk.read(path))).toBe('one')
  expect(visits()).toBe(3)
})

it('after a write to the partition that holds the OS slots, reads return the new data instead of cached data', async () => {
  const { disk, path, visits } = setUp()
  expect(await disk.size(path)).toBe(3)
  await disk.writable(async () => {
    writeFileSync(path, 'second')
    expect(await disk.size(path)).toBe(6)
    expect(readFileSync(path, 'utf8')).toBe('second')
  })
  expect(visits()).toBe(2)
  expect(await disk.size(path)).toBe(6)
  await expect(disk.writable(() => Promise.reject(new Error('no room')))).rejects.toThrow('no room')
  expect(String(await disk.read(path))).toBe('second')
})

describe('on an installed Kairos machine, muster', () => {
  function machine(): string {
    const root = mkdtempSync(join(tmpdir(), 'muster-installed-'))
    roots.push(root)
    for (const at of ['proc/self', 'oem', 'run/initramfs/cos-state/cOS', 'run/initramfs/cos-state/grub2'])
      mkdirSync(join(root, at), { recursive: true })
    writeFileSync(join(root, 'run/initramfs/cos-state/cOS/active.img'), '')
    return root
  }

  it.each([
    ['in /oem if /oem is not encrypted', '/dev/sda2', 'oem/grubenv'],
    [
      'on the partition with the OS images if /oem is encrypted',
      '/dev/mapper/vda2',
      'run/initramfs/cos-state/grubenv',
    ],
  ])('uses the grubenv file %s', async (_, device, path) => {
    const root = machine()
    writeFileSync(join(root, 'proc/self/mounts'), `proc /proc proc rw 0 0\n${device} /oem ext4 rw 0 0\n`)
    expect((await installedSlots(root)).layout.grubenv).toBe(join(root, path))
  })

  it('rejects a new OS image that lacks bootargs.cfg if the machine’s GRUB configuration needs that file', {
    tags: ['e2fsprogs'],
  }, async () => {
    const root = machine()
    const { path } = await imageOf('v2')
    const state = join(root, 'run/initramfs/cos-state')
    writeFileSync(join(state, 'grub.cfg'), GRUB_CONFIG)
    await (await installedSlots(root)).checkBootable?.(path)
    writeFileSync(join(state, 'grub2/grub.cfg'), 'source (loop0)/etc/cos/bootargs.cfg\n')
    await expect((await installedSlots(root)).checkBootable?.(path)).rejects.toThrow(
      /no \/etc\/cos\/bootargs\.cfg/,
    )
  })
})
