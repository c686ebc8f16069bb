/**
 * Keeps this machine's pods from writing to volumes after a deadline, whatever happens to the daemon. A guard process
 * (fence-guard.ts) enforces each fence. The fenced paths are stored on disk, and the deadline is in /run, so every fence
 * is closed after a reboot.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { uptime } from 'node:os'
import { delimiter, dirname, join, resolve } from 'node:path'
import { cgroupRoot } from '../../../host/base/cgroups.ts'
import { type Clock, SYSTEM_CLOCK } from '../../../host/base/clock.ts'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../../../host/base/files/durable-file.ts'
import { resolveSymlinks } from '../../../host/base/files/mounts.ts'
import { nullIfMissing, readTextOrNull } from '../../../host/base/files/read.ts'
import { isProcessAlive } from '../../../host/base/processes.ts'
import type { StartedProgram } from '../../../host/base/start-program.ts'
import { VolumeError } from '../errors.ts'
import { dataLocation, FENCED_SUFFIX } from '../machine/fenced-path.ts'
import { isMountPoint } from '../machine/mounted-disks.ts'
import { GUARD_FILES, GUARD_PROGRAMS, RELEASED, startGuard } from './fence-guard.ts'
import { PathQueues } from './path-queues.ts'

/** The fences' directory, relative to the state directory. It has one file per fence, which lists the paths. */
export const FENCES_DIRECTORY = 'volumes/fences'
const RUN_DIRECTORY = '/run/muster-fences'
const FENCE_ID = /^\w[\w-]{0,99}$/
const WAIT_TIMEOUT_MS = 20_000
const POLL_INTERVAL_MS = 20
const GUARD_RESTART_DELAY_MS = 200

interface FenceState {
  /** The paths without symlinks, as stored. A path stays until the release, because a pod may still have it mounted. */
  paths: readonly string[]
  guard: StartedProgram | null
  /** The deadline of the last successful `permit`, in milliseconds of uptime. It is 0 while the guard is replaced. */
  permittedUntil: number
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
   * Lets pods use `paths` until the monotonic time `until`. The kubelet restarts any containers that the fence has killed.
   * Any time in which the machine was suspended since the previous call is deducted, because the caller's clock does not
   * count it.
   * @throws VolumeError if the fence cannot be enforced
   */
  permit(id: string, paths: readonly string[], until: number): Promise<void> {
    return this.#queues.run([id], async () => {
      const known = this.#fences.get(id)
      const deadline = until + (known?.clockOffset ?? this.#initialClockOffset)
      const clockOffset = this.#readClockOffset()

      // A disk that was mounted since the previous call can change where a path leads.
      const realPaths = paths.map((path) => resolveSymlinks(path))
      const newPaths = realPaths.filter((path) => !known?.paths.includes(path))
      await requireRenamable(realPaths, newPaths)
      if (known === undefined) requireGuardPrograms()

      if (known !== undefined && newPaths.length === 0) {
        this.#writeDeadline(id, deadline)
        const hasStayedOpen = readUptime() + POLL_INTERVAL_MS < Math.min(deadline, known.permittedUntil)
        if (hasStayedOpen && known.guard?.exit() === null) {
          Object.assign(known, { permittedUntil: deadline, clockOffset })
          return
        }
      }

      const fence = await this.#enforce(id, realPaths, deadline)
      Object.assign(fence, { permittedUntil: deadline, clockOffset })
    })
  }

  /** Removes the fence. Containers can start again, except on a directory that was set aside. */
  release(id: string): Promise<void> {
    return this.#queues.run([id], async () => {
      const fence = this.#fences.get(id)
      if (fence === undefined) return

      await this.#enforce(id, [], RELEASED)
      await syncParents(fence.paths)
      await rm(join(this.#directory, id), { force: true })
      await syncDirectory(this.#directory)
      this.#fences.delete(id)
      await rm(this.#runPath(id), { recursive: true, force: true })
    })
  }

  /**
   * Closes the fence, and calls `setAside` for each path with the location of its data. The kubelet's mounts of a
   * directory that was set aside stay covered even after `release`, so that no container restarts on it.
   */
  async evict(
    id: string,
    paths: readonly string[],
    setAside: (path: string, location: string) => Promise<unknown>,
  ): Promise<void> {
    await this.#queues.run([id], async () => {
      const realPaths = paths.map((path) => resolveSymlinks(path))
      await this.#enforce(id, realPaths, 0)
      for (const path of paths) await setAside(path, dataLocation(path))
    })
  }

  /** Adds the paths, stores the deadline, and waits until a new guard has opened or closed the fence accordingly. */
  async #enforce(
    id: string,
    addedPaths: readonly string[],
    deadline: number | typeof RELEASED,
  ): Promise<FenceState> {
    if (!FENCE_ID.test(id) || !addedPaths.every((path) => /^\/.+$/.test(path))) {
      throw new Error(`cannot fence ${JSON.stringify(addedPaths)} under the ID ${JSON.stringify(id)}`)
    }
    const storedPaths = this.#fences.get(id)?.paths ?? []
    const paths = [...new Set([...storedPaths, ...addedPaths])]
    if (paths.length > storedPaths.length) await this.#store(id, paths)

    const fence = this.#fences.get(id) ?? this.#add(id, paths)
    // A previous guard that has not yet recorded its identity could not be replaced.
    await this.#waitForIdentity(id, fence)

    Object.assign(fence, { paths, permittedUntil: 0 })
    this.#writeDeadline(id, deadline)
    const { pid } = this.#replaceGuard(id, fence)
    await waitFor(
      `cannot open or close the fence of ${paths.join(', ')}`,
      () => Number(readTextOrNull(this.#runPath(id, GUARD_FILES.ready)) ?? undefined) === pid,
    )
    return fence
  }

  async #waitForIdentity(id: string, { guard }: FenceState): Promise<void> {
    await waitFor(
      'the guard of a fence did not start',
      () => guard?.exit() !== null || this.#runningGuard(id) === guard.pid,
    )
  }

  #replaceGuard(id: string, fence: FenceState): StartedProgram {
    const runDirectory = this.#runPath(id)
    mkdirSync(runDirectory, { recursive: true, mode: 0o700 })
    const predecessor = this.#runningGuard(id)
    const guard = startGuard({
      id,
      paths: fence.paths,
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

  #add(id: string, paths: readonly string[]): FenceState {
    const fence = { paths, guard: null, permittedUntil: 0, clockOffset: this.#initialClockOffset }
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
 * Removes all fences for a reset, once Kubernetes has stopped. It kills their containers, because another machine may run
 * the app by now. The directories return to their paths.
 */
export async function removeFences(stateDirectory: string, cgroups = cgroupRoot('freezer')): Promise<void> {
  const directory = join(stateDirectory, FENCES_DIRECTORY)
  if (!existsSync(directory)) return

  const fences = new Fence(directory, cgroups, SYSTEM_CLOCK)
  for (const id of fences.list()) {
    await fences.evict(id, [], async () => undefined)
    await fences.release(id)
  }
}

async function requireRenamable(paths: readonly string[], newPaths: readonly string[]): Promise<void> {
  for (const path of paths) {
    if (await isMountPoint(path)) {
      throw new VolumeError(
        `cannot fence ${path}, because it is a mount point`,
        'point the PersistentVolume at a subdirectory of that disk',
      )
    }
  }

  const blocked = newPaths.find((path) => existsSync(path) && existsSync(path + FENCED_SUFFIX))
  if (blocked !== undefined) {
    throw new VolumeError(
      `cannot fence ${blocked}, because ${blocked}${FENCED_SUFFIX} exists`,
      'rename the latter',
    )
  }
}

/** A fence that is stored without a working guard could not be released either. */
function requireGuardPrograms(): void {
  const directories = process.env.PATH?.split(delimiter) ?? []
  const missing = GUARD_PROGRAMS.find((name) => !directories.some((path) => existsSync(join(path, name))))
  if (missing !== undefined) {
    throw new VolumeError(`cannot fence a volume, because ${missing} is not installed`, `install ${missing}`)
  }
}

/** Makes the guard's renames durable. */
async function syncParents(paths: readonly string[]): Promise<void> {
  for (const path of paths) await nullIfMissing(syncDirectory(dirname(path)))
}

/** Waits for another process, and so uses the system's clock. */
async function waitFor(failure: string, condition: () => boolean): Promise<void> {
  const startedAt = SYSTEM_CLOCK.monotonic()
  while (!condition()) {
    if (SYSTEM_CLOCK.monotonic() - startedAt > WAIT_TIMEOUT_MS) {
      throw new VolumeError(failure, 'check that the volume’s disk works and is writable')
    }
    await SYSTEM_CLOCK.sleep(POLL_INTERVAL_MS)
  }
}
