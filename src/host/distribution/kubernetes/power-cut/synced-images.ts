/**
 * Configures containerd to flush unpacked image layers to disk. By default, containerd neither flushes nor rechecks a
 * layer, so a power cut within 30 s of unpacking corrupts the image on this machine permanently.
 *
 * The diff service's `sync_fs` covers pulled and imported images, whereas `image_pull_with_sync_fs` covers only pulls.
 */
import { join } from 'node:path'
import { type BinaryInfo, fileHeader } from '../binary/binary-info.ts'
import { removeManagedFile, writeManagedFile } from '../managed-files.ts'

/** Returns the path of muster's containerd drop-in. Its name sorts first, so that the user's drop-ins override it. */
const syncDropInPath = (directory: string): string => join(directory, '00-muster.toml')

/**
 * Writes the containerd drop-in. `format` is its configuration version, which must not be higher than the version of
 * containerd's main configuration file.
 */
export async function writeSyncDropIn(
  binaryInfo: BinaryInfo,
  directory: string,
  format: 2 | 3,
): Promise<void> {
  await writeManagedFile(syncDropInPath(directory), dropInText(binaryInfo, format))
}

export const removeSyncDropIn = (binaryInfo: BinaryInfo, directory: string): Promise<void> =>
  removeManagedFile(syncDropInPath(directory), dropInText(binaryInfo, 3))

const dropInText = (binaryInfo: BinaryInfo, format: 2 | 3): string => `${fileHeader(binaryInfo)}
version = ${format}

[plugins."io.containerd.service.v1.diff-service"]
sync_fs = true
`
