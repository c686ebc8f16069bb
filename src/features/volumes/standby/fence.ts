/**
 * Keeps this machine's pods from writing to volumes after a deadline, whatever happens to the daemon. A guard process
 * (fence-guard.ts) enforces each fence. The fenced paths are stored on disk, and the deadline is in /run, so every fence
 * is closed after a reboot.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { mkdir, rm, rmdir } from 'node:fs/promises'
import { uptime } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { cgroupRoot, podCgroups } from '../../../host/base/cgroups.ts'
import { type Clock, SYSTEM_CLOCK } from '../../../host/base/clock.ts'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../../../host/base/files/durable-file.ts'
import { resolveSymlinks } from '../../../host/base/files/mounts.ts'
import { nullIfMissing, readTextOrNull } from '../../../host/base/files/read.ts'
import { isProcessAlive, signalIfRunning } from '../../../host/base/processes.ts'
import type { StartedProgram } from '../../../host/base/start-program.ts'
import { VolumeError } from '../errors.ts'
import { dataLocation, FENCED_SUFFIX } from '../machine/fenced-path.ts'
import { isMountPoint } from '../machine/mounted-disks.ts'
import { canFreeze, thawUnlessFenced } from '../machine/pause.ts'
import { listProcesses } from '../machine/writers.ts'
import { EVICTED_MARKER, GUARD_FILES, markerOf, RELEASED, startGuard } from './fence-guard.ts'
import { PathQueues } from './path-queues.ts'

/** The fences' directory, relative to the state directory. It has one file per fence, which lists the paths. */
export const FENCES_DIRECTORY = 'volumes/fences'
const RUN_DIRECTORY = '/run/muster-fences'
const FENCE_ID = /^\w[\w-]{0,99}$/
const WAIT_TIMEOUT_MS = 20_000
const POLL_INTERVAL_MS = 20
const GUARD_RESTART_DELAY_MS = 200

interface FenceState {
  /** The paths without symlinks, as stored. */
  paths: readonly string[]
  guard: StartedProgram | null
  /** The last successful `permit`, with its deadline in milliseconds of uptime. */
  permitted: { readonly paths: string; readonly deadline: number } | null
  /** The uptime minus the monotonic time, at the previous `permit`. It grows while the machine is suspended. */
  clockOffset: number
}

/** Returns /proc/uptime in milliseconds, which includes any time in which the machine was suspended. */
const readUptime = (): number => 1_000 * uptime()

export class Fence {
  readonly #directory: string
  readonly #cgroups: string
  readonly #clock: Clock
  readonly #initialClockOffset: number
  readonly #fences = new Map<string, FenceState>()
  /** Each fence has its own queue, because a slow step for one volume must not let the other fences close. */
  readonly #queues = new PathQueues()
  #bootId: string | undefined

  /** Starts the guards of the stored fences synchronously, and so before the daemon can start k3s or k0s. */
  constructor(directory: string, cgroups: string, clock: Clock) {
    this.#directory = directory
    this.#cgroups = cgroups
    this.#clock = clock
    this.#initialClockOffset = this.#readClockOffset()

    for (const id of existsSync(directory)
      ? readdirSync(directory).filter((name) => FENCE_ID.test(name))
      : []) {
      const fence = this.#add(id, readFileSync(join(directory, id), 'utf8').match(/^\/.*$/gm) ?? [])
      this.#replaceGuard(id, fence)
    }
  }

  /** Returns the IDs of all fences, including those of earlier daemons. */
  list(): string[] {
    return [...this.#fences.keys()]
  }

  /**
   * Lets pods use `paths` until the monotonic time `until`, and resumes them if they were stopped. Any time in which the
   * machine was suspended since the previous call is deducted, because the caller's clock does not count it.
   * @throws VolumeError if the fence cannot be enforced
   */
  permit(id: string, paths: readonly string[], until: number): Promise<void> {
    return this.#queues.run([id], async () => {
      const known = this.#fences.get(id)
      const deadline = until + (known?.clockOffset ?? this.#initialClockOffset)
      const clockOffset = this.#readClockOffset()
      const permitted = { paths: paths.join('\n'), deadline }

      if (known?.permitted?.paths === permitted.paths) {
        this.#writeDeadline(id, deadline)
        const hasStayedOpen = readUptime() + POLL_INTERVAL_MS < Math.min(deadline, known.permitted.deadline)
        if (hasStayedOpen && known.guard?.exit() === null) {
          Object.assign(known, { permitted, clockOffset })
          return
        }
      }

      const realPaths = paths.map((path) => resolveSymlinks(path))
      await this.#requireEnforceable(
        id,
        realPaths.filter((path) => !known?.paths.includes(path)),
      )
      const fence = await this.#enforce(id, realPaths, deadline)
      Object.assign(fence, { permitted, clockOffset })
    })
  }

  /** Removes the fence. Its pods resume, unless they were evicted. */
  release(id: string): Promise<void> {
    return this.#queues.run([id], async () => {
      const fence = this.#fences.get(id)
      if (fence === undefined) return

      await this.#enforce(id, fence.paths, RELEASED)
      await syncParents(fence.paths)
      await rm(join(this.#directory, id), { force: true })
      await syncDirectory(this.#directory)
      this.#fences.delete(id)
      await rm(this.#runPath(id), { recursive: true, force: true })
    })
  }

  /**
   * Closes the fence, kills its pods, and calls `setAside` for each path with the location of its data. The pods stay
   * frozen even after `release`, because the kubelet would restart their containers on the directory that was set aside.
   */
  async evict(
    id: string,
    paths: readonly string[],
    setAside: (path: string, location: string) => Promise<unknown>,
  ): Promise<void> {
    await this.#queues.run([id], async () => {
      const realPaths = paths.map((path) => resolveSymlinks(path))
      await this.#enforce(id, [...new Set([...(this.#fences.get(id)?.paths ?? []), ...realPaths])], 0)

      const pods = await podsMarked(this.#cgroups, markerOf(id))
      for (const marker of pods.map((pod) => join(pod, EVICTED_MARKER))) {
        if (!existsSync(marker)) await nullIfMissing(mkdir(marker))
      }
      await waitFor('the fenced pods did not end', async () => {
        const pids = (await Promise.all(pods.map(listProcesses))).flat(2)
        for (const pid of pids) signalIfRunning(Number(pid), 'SIGKILL')
        return pids.length === 0
      })

      for (const path of paths) await setAside(path, dataLocation(path))
    })
  }

  /** Stores the paths and the deadline, and waits until a new guard has opened or closed the fence accordingly. */
  async #enforce(
    id: string,
    paths: readonly string[],
    deadline: number | typeof RELEASED,
  ): Promise<FenceState> {
    if (!FENCE_ID.test(id) || !paths.every((path) => /^\/.+$/.test(path))) {
      throw new Error(`cannot fence ${JSON.stringify(paths)} under the ID ${JSON.stringify(id)}`)
    }
    const storedPaths = this.#fences.get(id)?.paths ?? []
    const formerPaths = storedPaths.filter((path) => !paths.includes(path))

    // The former paths stay stored until their directories are back in place.
    if (!paths.every((path) => storedPaths.includes(path))) await this.#store(id, [...paths, ...formerPaths])
    const fence = this.#fences.get(id) ?? this.#add(id, paths)
    // A previous guard that has not yet recorded its identity could not be replaced.
    await this.#waitForIdentity(id, fence)

    Object.assign(fence, { paths, permitted: null })
    this.#writeDeadline(id, deadline)
    const { pid } = this.#replaceGuard(id, fence, formerPaths)
    await waitFor(
      `cannot open or close the fence of ${paths.join(', ')}`,
      () => Number(readTextOrNull(this.#runPath(id, GUARD_FILES.ready)) ?? undefined) === pid,
    )

    if (formerPaths.length > 0) {
      await syncParents(formerPaths)
      await this.#store(id, paths)
    }
    return fence
  }

  async #waitForIdentity(id: string, { guard }: FenceState): Promise<void> {
    await waitFor(
      'the guard of a fence did not start',
      () => guard?.exit() !== null || this.#runningGuard(id) === guard.pid,
    )
  }

  #replaceGuard(id: string, fence: FenceState, formerPaths: readonly string[] = []): StartedProgram {
    const runDirectory = this.#runPath(id)
    mkdirSync(runDirectory, { recursive: true, mode: 0o700 })
    const predecessor = this.#runningGuard(id)
    const guard = startGuard({
      id,
      paths: fence.paths,
      formerPaths,
      cgroups: this.#cgroups,
      runDirectory,
      storedFile: resolve(this.#directory, id),
      predecessor,
    })
    fence.guard = guard

    const restartIfNeeded = (): void => {
      const isNeeded =
        fence.guard === guard &&
        this.#runningGuard(id) === null &&
        existsSync(join(this.#directory, id)) &&
        readTextOrNull(this.#runPath(id, GUARD_FILES.deadline)) !== `${RELEASED}\n`
      if (isNeeded) this.#replaceGuard(id, fence)
    }
    // If the restart fails, the next `permit` tries again and reports the error.
    void guard.ended
      .then(() => SYSTEM_CLOCK.sleep(GUARD_RESTART_DELAY_MS))
      .then(restartIfNeeded)
      .catch(() => undefined)
    return guard
  }

  #runningGuard(id: string): number | null {
    const readIdentity = (): string => readTextOrNull(this.#runPath(id, GUARD_FILES.identity))?.trim() ?? ''
    const identity = readIdentity()
    if (isProcessAlive(identity)) return Number.parseInt(identity, 10)
    // A new guard may have replaced that one since the read.
    return readIdentity() === identity ? null : this.#runningGuard(id)
  }

  async #requireEnforceable(id: string, newPaths: readonly string[]): Promise<void> {
    for (const path of newPaths) {
      if (await isMountPoint(path)) {
        throw new VolumeError(
          `cannot fence ${path}, because it is a mount point`,
          'point the PersistentVolume at a subdirectory of that disk',
        )
      }
      if (existsSync(path) && existsSync(path + FENCED_SUFFIX)) {
        throw new VolumeError(
          `cannot fence ${path}, because ${path}${FENCED_SUFFIX} exists`,
          'rename the latter',
        )
      }
    }
    if (newPaths.length === 0) return

    // The root cgroup has no freezer files.
    const trialCgroup = join(this.#cgroups, `muster-freezer-check-${encodeURIComponent(id)}`)
    await mkdir(trialCgroup).catch(() => undefined)
    const hasFreezer = canFreeze(trialCgroup)
    await rmdir(trialCgroup).catch(() => undefined)
    if (!hasFreezer) {
      throw new VolumeError(
        'cannot fence a volume, because the kernel cannot freeze pods',
        'use a kernel with the cgroup freezer',
      )
    }
  }

  #add(id: string, paths: readonly string[]): FenceState {
    const fence = { paths, guard: null, permitted: null, clockOffset: this.#initialClockOffset }
    this.#fences.set(id, fence)
    return fence
  }

  async #store(id: string, paths: readonly string[]): Promise<void> {
    await makeDirectoryDurably(this.#directory)
    await writeDurably(join(this.#directory, id), paths.join('\n'))
  }

  #writeDeadline(id: string, deadline: number | typeof RELEASED): void {
    const file = this.#runPath(id, GUARD_FILES.deadline)
    mkdirSync(dirname(file), { recursive: true, mode: 0o700 })
    writeFileSync(`${file}.new`, `${deadline === RELEASED ? deadline : Math.floor(deadline / 10)}\n`)
    renameSync(`${file}.new`, file)
  }

  /** The name contains the boot's ID, because a container's /run can survive a reboot. */
  #runPath(id: string, file = ''): string {
    this.#bootId ??= readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()
    return join(RUN_DIRECTORY, `${id}.${this.#bootId}`, file)
  }

  #readClockOffset(): number {
    return readUptime() - this.#clock.monotonic()
  }
}

/**
 * Removes all fences for a reset, once Kubernetes has stopped. It kills their pods, because another machine may run the
 * app by now. The directories return to their paths.
 */
export async function removeFences(stateDirectory: string, cgroups = cgroupRoot('freezer')): Promise<void> {
  const directory = join(stateDirectory, FENCES_DIRECTORY)
  if (!existsSync(directory)) return

  const fences = new Fence(directory, cgroups, SYSTEM_CLOCK)
  for (const id of fences.list()) {
    await fences.evict(id, [], async () => undefined)
    await fences.release(id)
  }

  // Without a kubelet, nothing would remove the cgroups of evicted pods, for which a released guard waits.
  for (const pod of await podsMarked(cgroups, EVICTED_MARKER)) {
    for (const pid of (await listProcesses(pod)).flat()) signalIfRunning(Number(pid), 'SIGKILL')
    await nullIfMissing(rmdir(join(pod, EVICTED_MARKER)))
    thawUnlessFenced(pod)
  }
}

const podsMarked = async (cgroups: string, marker: string): Promise<string[]> =>
  (await podCgroups(cgroups)).filter((pod) => existsSync(join(pod, marker)))

/** Makes the guard's renames durable. */
async function syncParents(paths: readonly string[]): Promise<void> {
  for (const path of paths) await nullIfMissing(syncDirectory(dirname(path)))
}

/** Waits for another process, and so uses the system's clock. */
async function waitFor(failure: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  const startedAt = SYSTEM_CLOCK.monotonic()
  while (!(await condition())) {
    if (SYSTEM_CLOCK.monotonic() - startedAt > WAIT_TIMEOUT_MS) {
      throw new VolumeError(failure, 'check that the volume’s disk works and is writable')
    }
    await SYSTEM_CLOCK.sleep(POLL_INTERVAL_MS)
  }
}
