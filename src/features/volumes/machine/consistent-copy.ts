/** Makes a volume's mirror what a power cut would have left: it copies ahead, pauses the pods, and copies the rest. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Misfit } from '../errors.ts'
import type { Pace } from '../tools.ts'
import { Mirror } from './mirror.ts'
import { whilePaused } from './pause.ts'
import { isSameTree, readTree } from './tree.ts'
import { mappedInodes, writersOf } from './writers.ts'

export interface CopyOptions extends Pace {
  readonly volume: string
  /** For the mirror. */
  readonly directory: string
  readonly pauseMs: number
  readonly cgroups: string
  readonly pauseNote: string
}

/** One attempt may meet a checkpoint or a pod's start. */
const ATTEMPTS = 2
/** The app catches up in between. */
const BETWEEN_MS = 5_000
/** During a longer copy ahead, so much has changed that another is worth it. */
const AHEAD_MS = 5_000

/** @throws Misfit or NoRoom */
export async function copyConsistently(options: CopyOptions): Promise<{ path: string; pausedMs: number }> {
  const mirror = new Mirror(options.volume, options.directory)
  await mirror.open()
  try {
    for (let attempts = 1; ; attempts++) {
      try {
        return { path: mirror.path, pausedMs: await attempt(mirror, options) }
      } catch (error) {
        if (options.signal.aborted || attempts === ATTEMPTS) throw error
        await sleep(error instanceof Misfit ? BETWEEN_MS : 0, null, { signal: options.signal })
      }
    }
  } finally {
    await mirror.close()
  }
}

async function attempt(
  mirror: Mirror,
  { volume, cgroups, pauseMs, pauseNote, signal, isUrgent }: CopyOptions,
): Promise<number> {
  const pace = { signal, isUrgent }
  const writers = () => writersOf(volume, cgroups)
  const copyAhead = async () =>
    mirror.update(await readTree(mirror.path, pace), async () => mappedInodes(await writers()), pace)
  const began = performance.now()
  await copyAhead()
  if (performance.now() - began > AHEAD_MS) await copyAhead()

  const present = await readTree(mirror.path, pace)
  const pods = await writers()
  const copyRest = async (rest: Pace): Promise<void> => {
    const copied = await mirror.update(present, () => mappedInodes(pods), rest)
    // That would be a pod that has just started, or a program of the machine itself.
    if (!isSameTree(copied, await readTree(volume, rest)))
      throw new Misfit('something that muster cannot pause writes to it')
  }
  if (pods.length > 0)
    return await whilePaused(pods, pauseMs, pauseNote, (paused) =>
      copyRest({ signal: AbortSignal.any([signal, paused]), isUrgent: true }),
    )
  await copyRest(pace)
  return 0
}
