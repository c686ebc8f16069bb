/** Writes an image to a USB stick. The stick must be unused and, unless the user allows overwriting, blank. */
import { constants } from 'node:fs'
import { type FileHandle, open, readFile, realpath, stat } from 'node:fs/promises'
import { basename } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { DiskError } from '../disk-images/errors.ts'
import { MIB } from './disk-image.ts'

export const isBlockDevice = async (path: string): Promise<boolean> =>
  (await stat(path).catch(() => null))?.isBlockDevice() === true

/** Opens the device exclusively. @param mayOverwrite the user agreed to erase the device @throws DiskError */
export async function openStick(
  path: string,
  requiredBytes: number,
  mayOverwrite: boolean,
): Promise<FileHandle> {
  // O_EXCL fails if the device is mounted or otherwise in use, for example by LVM or RAID.
  const device = await open(path, constants.O_RDWR | constants.O_EXCL).catch((error: unknown) => {
    throw errorCode(error) === 'EBUSY'
      ? new DiskError(
          'MUSTER_E_DISK_FILE',
          `${path} is in use on this computer`,
          `run \`lsblk ${path}\` to confirm that the device is the USB stick, then unmount it`,
        )
      : new DiskError(
          'MUSTER_E_DISK_FILE',
          `${path} cannot be written: ${errorCode(error)}`,
          'run the command with `sudo`; or write to a regular file, and copy that image to the USB stick',
        )
  })

  try {
    const size = await readDeviceSize(path)
    if (size < requiredBytes) {
      throw new DiskError(
        'MUSTER_E_DISK_SPACE',
        `${path} has only ${Math.floor(size / MIB)} MiB, but the installer needs ${Math.ceil(requiredBytes / MIB)} MiB`,
        'use a larger USB stick',
      )
    }
    if (!mayOverwrite && !(await isBlank(device, size))) {
      throw new DiskError(
        'MUSTER_E_DISK_FILE',
        `${path} is not blank`,
        `\`lsblk -f ${path}\` shows the device’s contents; to erase them, add --overwrite`,
      )
    }
    return device
  } catch (error) {
    await device.close()
    throw error
  }
}

/** Reads a block device's size from sysfs, because Node.js cannot report it. */
const readDeviceSize = async (path: string): Promise<number> =>
  Number(await readFile(`/sys/class/block/${basename(await realpath(path))}/size`, 'utf8')) * 512

/** Whether the first and last MiB are all zeros. The installer uses the same test for blank disks. */
async function isBlank(device: FileHandle, size: number): Promise<boolean> {
  const zeros = Buffer.alloc(MIB)
  for (const offset of [0, size - MIB]) {
    const { buffer, bytesRead } = await device.read(Buffer.alloc(MIB), 0, MIB, offset)
    if (bytesRead < MIB || !buffer.equals(zeros)) return false
  }
  return true
}

export async function copyFileToDevice(device: FileHandle, path: string, signal: AbortSignal): Promise<void> {
  await using file = await open(path)
  for (let position = 0; ;) {
    signal.throwIfAborted()
    const { buffer, bytesRead } = await file.read(Buffer.alloc(4 * MIB), 0, 4 * MIB, position)
    if (bytesRead === 0) break
    await device.write(buffer, 0, bytesRead, position)
    position += bytesRead
  }
  await device.sync()
}
