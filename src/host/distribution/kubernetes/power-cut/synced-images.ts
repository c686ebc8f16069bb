/**
 * containerd records a layer as unpacked without syncing its files, and never looks at them again. So a power cut
 * in the next half minute breaks the image on this machine for good.
 *
 * The diff service's `sync_fs` covers pulled and imported images alike; `image_pull_with_sync_fs` only the former.
 */
import { join } from 'node:path'
import { writeIfChanged } from '../managed-files.ts'
import { fileHeader, type ProgramInfo } from '../program/program-info.ts'

/** It sorts first, so that a person's own drop-in wins. */
export const syncDropIn = (directory: string): string => join(directory, '00-muster.toml')

/** @param format the version of the configuration that imports this directory: containerd refuses a higher one */
export async function writeSyncDropIn(program: ProgramInfo, directory: string, format: 2 | 3): Promise<void> {
  const text = `${fileHeader(program)}
version = ${format}

[plugins."io.containerd.service.v1.diff-service"]
sync_fs = true
`
  await writeIfChanged(syncDropIn(directory), text)
}
