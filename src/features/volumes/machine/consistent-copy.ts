/** Makes a crash-consistent copy of volumes: copies while the app runs, then pauses the pods and copies the rest. */
import { dirname } from 'node:path'
import type { Clock } from '../../../host/base/clock.ts'
import { makeDirectoryDurably } from '../../../host/base/files/durable-file.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import { InconsistentCopy } from '../errors.ts'
import type { JobOptions } from '../tools.ts'
import { Mirror } from './mirror.ts'
import { thawRecordedPods, whilePaused } from './pause.ts'
import { isSameTree, readTree, type Tree } from './tree.ts'
import type { Writers } from './unchanged.ts'
import { findWritingProcesses } from './writers.ts'

export interface CopyOptions extends JobOptions {
  /** Each volume's `directory` holds its mirror, which is the local copy that restic reads. */
  readonly volumes: readonly { readonly volume: string; readonly directory: string }[]
  readonly pauseMs: number
  readonly pauseWriters: PauseWriters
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
export const SECOND_PASS_AFTER_MS = 5_000

/**
 * Makes local copies of the volumes that all show the same moment. `paths` has the order of `options.volumes`.
 * @throws InconsistentCopy or NoSpaceError
 */
export async function copyConsistently(options: CopyOptions): Promise<{ paths: string[]; pausedMs: number }> {
  await using opened = new AsyncDisposableStack()
  const mirrors = new Map<string, Mirror>()
  for (const { volume, directory } of options.volumes) {
    const mirror = new Mirror(volume, directory, options.clock)
    await mirror.open()
    opened.defer(() => mirror.close())
    mirrors.set(volume, mirror)
  }

  const paths = [...mirrors.values()].map(({ path }) => path)
  for (let attempts = 1; ; attempts++) {
    try {
      return { paths, pausedMs: await attemptCopy(mirrors, options) }
    } catch (error) {
      if (options.signal.aborted || attempts === ATTEMPTS_MAX) throw error
      await options.clock.sleep(error instanceof InconsistentCopy ? RETRY_DELAY_MS : 0, options.signal)
    }
  }
}

/**
 * Makes one attempt at a consistent copy, and returns how long the pods were paused, in milliseconds.
 * @param mirrors the mirrors by their volume's path
 */
async function attemptCopy(
  mirrors: ReadonlyMap<string, Mirror>,
  { pauseMs, pauseWriters, signal, isUrgent, clock }: CopyOptions,
): Promise<number> {
  const jobOptions = { signal, isUrgent }

  const precopy = async (): Promise<void> => {
    for (const [volume, mirror] of mirrors) {
      const writers: Writers = {
        kind: 'running',
        pause: (job) => pauseWriters([volume], pauseMs, jobOptions, job),
      }
      await mirror.update(await readTree(mirror.path, jobOptions), writers, jobOptions)
    }
  }

  const startedAt = clock.monotonic()
  await precopy()
  if (clock.monotonic() - startedAt > SECOND_PASS_AFTER_MS) await precopy()

  const listed = await Array.fromAsync(mirrors.values(), async (mirror) => ({
    mirror,
    mirrorTree: await readTree(mirror.path, jobOptions),
  }))
  return await pauseWriters([...mirrors.keys()], pauseMs, jobOptions, async (pods, passOptions) => {
    const copiedTrees = new Map<Mirror, Tree>()
    for (const { mirror, mirrorTree } of listed) {
      const copied = await mirror.update(mirrorTree, { kind: 'frozen', pods }, passOptions)
      await mirror.removeStaleAttributes(copied, passOptions)
      copiedTrees.set(mirror, copied)
    }

    // The volumes are checked only after all copies, so that no volume can have changed while another one was copied.
    for (const [mirror, copied] of copiedTrees) requireUnchanged(copied, await mirror.readVolume(passOptions))
  })
}

/** Throws if a volume has changed during its copy, because a new pod or a host process has written to it. */
export function requireUnchanged(before: Tree, after: Tree): void {
  if (!isSameTree(before, after)) {
    throw new InconsistentCopy('a process that muster cannot pause writes to the volume')
  }
}

/** Runs a job while the pods that write to the volumes are paused, and returns the pause's length in milliseconds. */
export type PauseWriters = (
  volumes: readonly string[],
  limitMs: number,
  jobOptions: JobOptions,
  job: (pods: readonly string[], jobOptions: JobOptions) => Promise<void>,
) => Promise<number>

/** Creates a machine's {@link PauseWriters}, and thaws the pods that an earlier daemon left frozen. */
export function createPauseWriters(cgroups: string, recordFile: string, clock: Clock): PauseWriters {
  // Pauses run one at a time, because two volumes may share a pod, which the first pause to end would thaw.
  const queue = new SerialQueue()
  void queue.run(() => thawRecordedPods(recordFile)).catch(() => undefined)

  return async (volumes, limitMs, jobOptions, job) => {
    const pausedMs = await queue.run(async () => {
      jobOptions.signal.throwIfAborted()
      const pods = await findWritersOfAll(volumes, cgroups)
      if (pods.length === 0) return null
      await makeDirectoryDurably(dirname(recordFile))
      return await whilePaused(pods, limitMs, recordFile, clock, (paused) =>
        job(pods, { signal: AbortSignal.any([jobOptions.signal, paused]), isUrgent: true }),
      )
    })
    if (pausedMs === null) await job([], jobOptions)
    return pausedMs ?? 0
  }
}

async function findWritersOfAll(volumes: readonly string[], cgroups: string): Promise<string[]> {
  const writers = await Array.fromAsync(volumes, (volume) => findWritingProcesses(volume, cgroups))
  return [...new Set(writers.flat())]
}
