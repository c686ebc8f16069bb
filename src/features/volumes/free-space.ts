/** Keeps backups from filling a disk that etcd or an app needs. */
import type { StatsFs } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { formatMebibytes } from '../../host/base/files/free-space.ts'
import { VolumeError } from './errors.ts'

/**
 * The share of a disk that must stay free. The kubelet deletes images below 15%, and with k3s evicts pods below 5%.
 * A restore may use more space than a backup, because an app is waiting for it.
 */
export const FREE_SPACE_RESERVES = { backup: 0.15, restore: 0.06 } as const
export type Purpose = keyof typeof FREE_SPACE_RESERVES

/** How often free space is checked. A fast disk writes a few hundred megabytes in this time. */
const POLL_INTERVAL_MS = 200

export class NoSpaceError extends VolumeError {
  override readonly name = 'NoSpaceError'
}

/** Returns the bytes that each purpose may still write to a directory's disk. They are negative below the reserve. */
export async function readRoom(directory: string): Promise<Record<Purpose, number>> {
  const stats = await statfs(directory)
  return { backup: roomOf(stats, 'backup'), restore: roomOf(stats, 'restore') }
}

const roomOf = ({ bavail, blocks, bsize }: StatsFs, purpose: Purpose): number =>
  (bavail - FREE_SPACE_RESERVES[purpose] * blocks) * bsize

/** Throws NoSpaceError if writing `bytes` would leave less than the required minimum of free disk space or inodes. */
export async function requireFreeSpace(directory: string, bytes: number, purpose: Purpose): Promise<void> {
  const stats = await statfs(directory)
  const reservedShare = FREE_SPACE_RESERVES[purpose]
  const missingBytes = bytes - roomOf(stats, purpose)
  if (missingBytes <= 0 && stats.ffree >= reservedShare * stats.files) return
  throw new NoSpaceError(
    `the disk that holds ${directory} lacks ${missingBytes > 0 ? formatMebibytes(missingBytes) : 'inodes'}, because muster keeps ${Math.round(100 * reservedShare)} % of it free`,
    'free up space on that disk',
  )
}

export const hasFreeSpace = (...request: Parameters<typeof requireFreeSpace>): Promise<boolean> =>
  requireFreeSpace(...request).then(
    () => true,
    () => false,
  )

/** Runs a job that writes an unknown amount of data, and aborts it if free disk space falls to the required minimum. */
export async function withFreeSpaceGuard<T>(
  directory: string,
  purpose: Purpose,
  signal: AbortSignal,
  job: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  await requireFreeSpace(directory, 0, purpose)

  const diskFull = new AbortController()
  const timer = setInterval(
    () => requireFreeSpace(directory, 0, purpose).catch((error: unknown) => diskFull.abort(error)),
    POLL_INTERVAL_MS,
  )
  try {
    return await job(AbortSignal.any([signal, diskFull.signal]))
  } finally {
    clearInterval(timer)
  }
}
