/**
 * For the disks of simulated machines: in memory, if there is space. Their power cuts are simulated, and a
 * real disk takes milliseconds for each of the engines' fsyncs.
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
