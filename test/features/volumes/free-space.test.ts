// @module-tag root
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import {
  hasFreeSpace,
  NoSpaceError,
  requireFreeSpace,
  withFreeSpaceGuard,
} from '../../../src/features/volumes/free-space.ts'
import { fillDisk, smallDisk } from '../../host/os/small-disk.ts'

const MEBIBYTE = 2 ** 20
const signal = new AbortController().signal

describe('the free space that volume jobs leave', () => {
  it.each([
    ['backup', 8, true],
    ['backup', 9, false],
    ['restore', 9, true],
    ['restore', 9.5, false],
  ] as const)('decides whether a %s of %d MiB fits a disk of 10 MiB: %s', async (purpose, size, fits) => {
    expect(await hasFreeSpace(smallDisk(10), size * MEBIBYTE, purpose)).toBe(fits)
  })

  it('includes inodes', async () => {
    const disk = smallDisk(10)
    execFileSync('mount', ['-o', 'remount,nr_inodes=100', disk])
    for (let free = statfsSync(disk).ffree; free > 10; free--) writeFileSync(join(disk, `${free}`), '')

    await expect(requireFreeSpace(disk, 0, 'backup')).rejects.toThrow('lacks inodes')
    expect(await hasFreeSpace(disk, 0, 'restore')).toBe(true)
  })

  it('keeps a job from starting on a full disk', async () => {
    const disk = smallDisk(1)
    const job = vi.fn(async () => undefined)
    fillDisk(disk)
    await expect(withFreeSpaceGuard(disk, 'backup', signal, job)).rejects.toThrow(NoSpaceError)
    expect(job).not.toHaveBeenCalled()
  })

  it('aborts a job that fills the disk', async () => {
    const disk = smallDisk(1)
    const reason = await withFreeSpaceGuard(disk, 'backup', signal, async (jobSignal) => {
      fillDisk(disk)
      await once(jobSignal, 'abort')
      return jobSignal.reason
    })
    expect(reason).toBeInstanceOf(NoSpaceError)
  })
})
