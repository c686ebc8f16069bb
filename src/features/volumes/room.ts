/** Keeps backups from filling a disk that etcd or an app needs. */
import { statfs } from 'node:fs/promises'
import { inMebibytes } from '../../host/base/files/free-space.ts'
import { VolumeError } from './errors.ts'

/**
 * The share of a disk that stays free. Below 15 % the kubelet deletes images, and below 5 % that of k3s evicts pods.
 * A restore may take more, because an app waits for it.
 */
const RESERVES = { backup: 0.15, restore: 0.06 } as const
export type Purpose = keyof typeof RESERVES

/** A fast disk takes some hundred megabytes in this time. */
const LOOK_MS = 200

export class NoRoom extends VolumeError {
  override readonly name = 'NoRoom'
}

/** @throws NoRoom */
export async function requireRoom(directory: string, bytes: number, purpose: Purpose): Promise<void> {
  const { bavail, blocks, bsize, files, ffree } = await statfs(directory)
  const share = RESERVES[purpose]
  const lacking = bytes - (bavail - share * blocks) * bsize
  if (lacking <= 0 && ffree >= share * files) return
  throw new NoRoom(
    `the disk of ${directory} lacks ${lacking > 0 ? inMebibytes(lacking) : 'inodes'}, since muster leaves ${Math.round(100 * share)} % of it free`,
    'make room on that disk',
  )
}

/** For a program that does not say how much it will write: it is ended when it reaches the reserve. */
export async function withinRoom<T>(
  directory: string,
  purpose: Purpose,
  signal: AbortSignal,
  job: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  await requireRoom(directory, 0, purpose)
  const full = new AbortController()
  const timer = setInterval(
    () => requireRoom(directory, 0, purpose).catch((error: unknown) => full.abort(error)),
    LOOK_MS,
  )
  try {
    return await job(AbortSignal.any([signal, full.signal]))
  } finally {
    clearInterval(timer)
  }
}
