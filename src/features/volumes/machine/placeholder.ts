/**
 * Keeps the kubelet from creating an empty directory for a hostPath volume whose data is elsewhere. The kubelet refuses
 * to mount a regular file in the directory's place.
 */
import { existsSync } from 'node:fs'
import { lstat, readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { writeDurably } from '../../../host/base/files/durable-file.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { dataLocation } from './fenced-path.ts'

const TEXT =
  'This volume was moved or deleted. muster left this file so that no app starts on an empty directory.\n'

export async function isPlaceholder(path: string): Promise<boolean> {
  const stats = await nullIfMissing(lstat(path))
  return stats?.isFile() === true && stats.size === TEXT.length && (await readFile(path, 'utf8')) === TEXT
}

/** Does nothing if the volume has data. A file at the path of a fenced volume would keep its fence from opening. */
export async function leavePlaceholder(path: string): Promise<void> {
  if (!existsSync(dataLocation(path)) && existsSync(dirname(path))) await writeDurably(path, TEXT)
}
