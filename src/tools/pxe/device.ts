/** Writes to a stick: only one that nothing uses, and unasked only a blank one. */
import { constants } from 'node:fs'
import { type FileHandle, open, readFile, realpath, stat } from 'node:fs/promises'
import { basename } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { DiskError } from '../disk-images/errors.ts'
import { MIB } from './disk-image.ts'

export const isDevice = async (path: string): Promise<boolean> =>
  (await stat(path).catch(() => null))?.isBlockDevice() === true

/**
 * @param mayOverwrite a person agreed to lose its content
 * @throws DiskError
 */
export async function openStick(path: string, bytes: number, mayOverwrite: boolean): Promise<FileHandle> {
  // O_EXCL fails if the device is mounted or part of something.
  const device = await open(path, constants.O_RDWR | constants.O_EXCL).catch((error: unknown) => {
    throw errorCode(error) === 'EBUSY'
      ? new DiskError(
          'MUSTER_E_DISK_FILE',
          `${path} is in use on this computer`,
          `check \`lsblk ${path}\`, and unmount it if it is the stick`,
        )
      : new DiskError(
          'MUSTER_E_DISK_FILE',
          `${path} cannot be written: ${errorCode(error)}`,
          'run the command with `sudo`; or name a file, and write that to the stick',
        )
  })
  try {
    const size = await sizeOf(path)
    if (size < bytes)
      throw new DiskError(
        'MUSTER_E_DISK_SPACE',
        `${path} has ${Math.floor(size / MIB)} MiB, and the stick needs ${Math.ceil(bytes / MIB)}`,
        'use a larger stick',
      )
    if (!mayOverwrite && !(await isBlank(device, size)))
      throw new DiskError(
        'MUSTER_E_DISK_FILE',
        `${path} is not blank`,
        `\`lsblk -f ${path}\` shows what is on it; to delete that, add --overwrite`,
      )
    return device
  } catch (error) {
    await device.close()
    throw error
  }
}

/** Node cannot tell a device's size. */
const sizeOf = async (path: string): Promise<number> =>
  Number(await readFile(`/sys/class/block/${basename(await realpath(path))}/size`, 'utf8')) * 512

/** As the installer judges the disks of machines. */
async function isBlank(device: FileHandle, size: number): Promise<boolean> {
  const zeros = Buffer.alloc(MIB)
  for (const at of [0, size - MIB]) {
    const { buffer, bytesRead } = await device.read(Buffer.alloc(MIB), 0, MIB, at)
    if (bytesRead < MIB || !buffer.equals(zeros)) return false
  }
  return true
}

export async function copyTo(device: FileHandle, path: string, signal: AbortSignal): Promise<void> {
  const file = await open(path)
  try {
    for (let position = 0; ; ) {
      signal.throwIfAborted()
      const { buffer, bytesRead } = await file.read(Buffer.alloc(4 * MIB), 0, 4 * MIB, position)
      if (bytesRead === 0) break
      await device.write(buffer, 0, bytesRead, position)
      position += bytesRead
    }
    await device.sync()
  } finally {
    await file.close()
  }
}
