/** Makes a crash-consistent copy of a volume: copies while the app runs, then pauses the pods and copies the rest. */
import type { Clock } from '../../../host/base/clock.ts'
import { InconsistentCopy } from '../errors.ts'
import type { JobOptions } from '../tools.ts'
import { Mirror } from './mirror.ts'
import { whilePaused } from './pause.ts'
import { isSameTree, readTree } from './tree.ts'
import { findWritingProcesses, mappedInodes } from './writers.ts'

export interface CopyOptions extends JobOptions {
  readonly volume: string
  /** The directory that holds the mirror, which is the local copy of the volume that restic reads. */
  readonly directory: string
  readonly pauseMs: number
  readonly cgroups: string
  readonly pauseRecordFile: string
  readonly clock: Clock
}

/**
 * The maximum number of attempts at a consistent copy. A database checkpoint or a pod start can make an attempt fail.
 */
const ATTEMPTS_MAX = 2
/** The delay between copy attempts, which lets the app process the requests that queued up while it was paused. */
const RETRY_DELAY_MS = 5_000
/**
 * A volume is first copied while its app runs. If that takes longer than this, a second pass copies the changes made in
 * the meantime, which shortens the final pass for which the app is paused.
 */
const SECOND_PASS_AFTER_MS = 5_000

/**
 * Makes a crash-consistent local copy of a volume.
 * @throws InconsistentCopy or NoSpaceError
 */
export async function copyConsistently(options: CopyOptions): Promise<{ path: string; pausedMs: number }> {
  const mirror = new Mirror(options.volume, options.directory, options.clock)
  await mirror.open()
  try {
    for (let attempts = 1; ; attempts++) {
      try {
        return { path: mirror.path, pausedMs: await attemptCopy(mirror, options) }
      } catch (error) {
        if (options.signal.aborted || attempts === ATTEMPTS_MAX) throw error
        await options.clock.sleep(error instanceof InconsistentCopy ? RETRY_DELAY_MS : 0, options.signal)
      }
    }
  } finally {
    await mirror.close()
  }
}

/** Makes one attempt at a consistent copy, and returns how long the pods were paused, in milliseconds. */
async function attemptCopy(
  mirror: Mirror,
  { volume, cgroups, pauseMs, pauseRecordFile, signal, isUrgent, clock }: CopyOptions,
): Promise<number> {
  const jobOptions = { signal, isUrgent }
  const findWriters = () => findWritingProcesses(volume, cgroups)

  const precopy = async () =>
    mirror.update(
      await readTree(mirror.path, jobOptions),
      async () => mappedInodes(await findWriters()),
      jobOptions,
    )

  const startedAt = clock.monotonic()
  await precopy()
  if (clock.monotonic() - startedAt > SECOND_PASS_AFTER_MS) await precopy()

  const mirrorTree = await readTree(mirror.path, jobOptions)
  const pods = await findWriters()

  const copyRemaining = async (passOptions: JobOptions): Promise<void> => {
    const copied = await mirror.update(mirrorTree, () => mappedInodes(pods), passOptions)
    await mirror.removeStaleAttributes(copied, passOptions)
    // Check that the volume is unchanged, because a new pod or a host process may have written during the copy.
    if (!isSameTree(copied, await readTree(volume, passOptions))) {
      throw new InconsistentCopy('a process that muster cannot pause writes to the volume')
    }
  }

  if (pods.length > 0) {
    return await whilePaused(pods, pauseMs, pauseRecordFile, clock, (paused) =>
      copyRemaining({ signal: AbortSignal.any([signal, paused]), isUrgent: true }),
    )
  }
  await copyRemaining(jobOptions)
  return 0
}
