/**
 * Scratch space for simulated disks, in memory if possible. Power cuts are simulated anyway, and each fsync on a
 * real disk takes milliseconds.
 */
import { accessSync, constants, statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'

const MEMORY = '/dev/shm'

function hasRoom(): boolean {
  try {
    accessSync(MEMORY, constants.W_OK)
    const { bavail, bsize } = statfsSync(MEMORY)
    return bavail * bsize > 2 ** 30
  } catch {
    return false
  }
}

export const SCRATCH = hasRoom() ? MEMORY : tmpdir()
