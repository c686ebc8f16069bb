/** Makes a crash-consistent copy of a volume: it copies while the app runs, then pauses the pods and copies the rest. */
import type { Clock } from '../../../host/base/clock.ts'
import { InconsistentCopy } from '../errors.ts'
import type { Pace } from '../tools.ts'
import { Mirror } from './mirror.ts'
import { whilePaused } from './pause.ts'
import { isSameTree, readTree } from './tree.ts'
import { mappedInodes, writersOf } from './writers.ts'

export interface CopyOptions extends Pace {
  readonly volume: string
  /** The directory that holds the mirror, which is the local copy of the volume that restic reads. */
  readonly directory: string
  readonly pauseMs: number
  readonly cgroups: string
  readonly pauseNote: string
  readonly clock: Clock
}

/**
 * The maximum number of attempts at a consistent copy. A database checkpoint or a pod start can make an attempt fail.
 */
const ATTEMPTS = 2
/** The delay between copy attempts, which lets the app process the requests that queued up while it was paused. */
const BETWEEN_MS = 5_000
/**
 * A volume is first copied while its app runs. If that takes longer than this, a second pass copies the changes made in
 * the meantime, which shortens the final pass for which the app is paused.
 */
const AHEAD_MS = 5_000

/**
 * Makes a crash-consistent local copy of a volume.
 * @throws InconsistentCopy or NoRoom
 */
export async function copyConsistently(options: CopyOptions): Promise<{ path: string; pausedMs: number }> {
  const mirror = new Mirror(options.volume, options.directory, options.clock)
  await mirror.open()
  try {
    for (let attempts = 1; ; attempts++) {
      try {
        return { path: mirror.path, pausedMs: await attempt(mirror, options) }
      } catch (error) {
        if (options.signal.aborted || attempts === ATTEMPTS) throw error
        await options.clock.sleep(error instanceof InconsistentCopy ? BETWEEN_MS : 0, options.signal)
      }
    }
  } finally {
    await mirror.close()
  }
}

async function attempt(
  mirror: Mirror,
  { volume, cgroups, pauseMs, pauseNote, signal, isUrgent, clock }: CopyOptions,
): Promise<number> {
  const pace = { signal, isUrgent }
  const writers = () => writersOf(volume, cgroups)

  const copyAhead = async () =>
    mirror.update(await readTree(mirror.path, pace), async () => mappedInodes(await writers()), pace)

  const began = clock.monotonic()
  await copyAhead()
  if (clock.monotonic() - began > AHEAD_MS) await copyAhead()

  const present = await readTree(mirror.path, pace)
  const pods = await writers()

  const copyRest = async (rest: Pace): Promise<void> => {
    const copied = await mirror.update(present, () => mappedInodes(pods), rest)
    await mirror.removeStaleAttributes(copied, rest)
    // Check that the volume is unchanged, because a new pod or a host process may have written during the copy.
    if (!isSameTree(copied, await readTree(volume, rest))) {
      throw new InconsistentCopy('a process that muster cannot pause writes to the volume')
    }
  }

  if (pods.length > 0) {
    return await whilePaused(pods, pauseMs, pauseNote, clock, (paused) =>
      copyRest({ signal: AbortSignal.any([signal, paused]), isUrgent: true }),
    )
  }
  await copyRest(pace)
  return 0
}
