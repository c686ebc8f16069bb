/** Manages the copies named DIR.aside-TIME, which hold a volume's data from before a restore, move or failover. */
import { existsSync } from 'node:fs'
import { readdir, rename, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as z from 'zod'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { syncDirectory, writeDurably } from '../../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../../host/base/files/json.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import {
  isHarmless,
  type Origin,
  originSchema,
  originText,
  QUARANTINE_SUFFIX,
  UNKNOWN_ORIGIN,
} from '../core/copies.ts'
import { VolumeError } from '../errors.ts'
import { dataLocation, renameVolume } from './fenced-path.ts'
import { isMountPoint } from './mounted-disks.ts'
import { addPaths, readPaths } from './path-list.ts'
import { isPlaceholder } from './placeholder.ts'

const PROBLEMS_MAX = 16
/** The number of origins that are remembered. A deleted directory looks like one on an unmounted disk, so both stay. */
const ORIGINS_MAX = 1_000
const originsSchema = z.record(z.string(), originSchema)
const timestampOf = (path: string): string => QUARANTINE_SUFFIX.exec(path)?.[1] ?? ''

export class QuarantinedCopies {
  /** This file lists the directories in which restores and moves may have left old volume data. */
  readonly #file: string
  readonly #originsFile: string
  /** The origins by path, oldest first. */
  #origins: Readonly<Record<string, Origin>>
  readonly #writes = new SerialQueue()
  #paths: readonly string[] = []
  /** The volume directories that could not be renamed, because they are mount points. */
  readonly #mountPoints = new Set<string>()

  /** @param directory the directory of the machine's state files for volumes */
  constructor(directory: string) {
    this.#file = join(directory, 'directories')
    this.#originsFile = join(directory, 'set-aside.json')
    this.#origins = readJsonFile(this.#originsFile, originsSchema) ?? {}
  }

  originOf(path: string): Origin {
    return this.#origins[path] ?? UNKNOWN_ORIGIN
  }

  /** Remembers the parent directories of these volumes, so that `scan` searches them for DIR.aside-TIME copies. */
  track(volumes: readonly string[]): Promise<void> {
    return this.#writes.run(() => addPaths(this.#file, volumes.map(dirname)))
  }

  /** Renames a volume's directory to DIR.aside-TIME. Returns the new path, or null if the directory does not exist. */
  async add(volume: string, now: number, origin: Origin): Promise<string | null> {
    if (await isPlaceholder(volume)) await rm(volume)
    const location = dataLocation(volume)
    return existsSync(location) ? await this.addFrom(location, volume, now, origin) : null
  }

  /** Renames the directory `location`, which has data of a volume, to that volume's DIR.aside-TIME. */
  async addFrom(location: string, volume: string, now: number, origin: Origin): Promise<string> {
    await this.track([volume])

    const asidePath = `${volume}.aside-${new Date(now).toISOString().replaceAll(/[-:]/g, '')}`
    await renameVolume(location, asidePath).catch((error: unknown) => {
      if (errorCode(error) === 'EBUSY') this.#mountPoints.add(volume)
      throw error
    })
    await syncDirectory(dirname(volume)).catch(async (error: unknown) => {
      await restoreQuarantinedCopy(asidePath, location, error)
      throw error
    })
    await this.#recordOrigin(asidePath, origin)
    this.#paths = [...this.#paths, asidePath]
    return asidePath
  }

  /** A full disk must not keep an outdated directory in place. If the write fails, the origin is unknown after a restart. */
  async #recordOrigin(path: string, origin: Origin): Promise<void> {
    this.#origins = Object.fromEntries([...Object.entries(this.#origins), [path, origin]].slice(-ORIGINS_MAX))
    await this.#writes
      .run(() => writeDurably(this.#originsFile, JSON.stringify(this.#origins)))
      .catch(() => undefined)
  }

  /** Returns the directories of old volume data that restores and moves left behind, oldest first. */
  async scan(): Promise<readonly string[]> {
    for (const path of this.#mountPoints) {
      if (!(await isMountPoint(path))) this.#mountPoints.delete(path)
    }

    const paths: string[] = []
    for (const directory of (await readPaths(this.#file)).filter(existsSync)) {
      for (const entry of await readdir(directory, { withFileTypes: true })) {
        if (entry.isDirectory() && QUARANTINE_SUFFIX.test(entry.name)) paths.push(join(directory, entry.name))
      }
    }
    this.#paths = paths.sort((a, b) => timestampOf(a).localeCompare(timestampOf(b)))
    return paths
  }

  /**
   * Returns a status problem for each of the newest set-aside directories. Each problem also raises an event. Harmless
   * directories never displace the others.
   */
  problems(): HostProblem[] {
    const harmless = this.#paths.filter((path) => isHarmless(this.originOf(path)))
    const problems = [...harmless, ...this.#paths.filter((path) => !harmless.includes(path))]
      .slice(-PROBLEMS_MAX)
      .map((path) => setAsideProblem(path, this.originOf(path)))
    if (this.#mountPoints.size > 0) {
      problems.push({
        code: 'volume.old-mount',
        message: `muster cannot set aside a moved volume's old data, because it is a mount point: ${[...this.#mountPoints].join(', ')}`,
        hint: 'unmount that disk and remove it from /etc/fstab, so that no app can use the outdated data',
      })
    }
    return problems
  }
}

const setAsideProblem = (path: string, origin: Origin): HostProblem => ({
  code: `volume.set-aside.${timestampOf(path)}`,
  message: `a volume's previous data was set aside in ${path} (${originText(origin)})`,
  hint: isHarmless(origin)
    ? 'see `muster volume list --set-aside`, and delete the copy with `muster volume discard` to free its space'
    : 'see `muster volume list --set-aside`. Download the directory with `muster volume get` and --from, and merge the writes that the app lacks',
})

/** Renames DIR.aside-TIME back to DIR after the error `cause`. If that fails too, the error says where the data is. */
export async function restoreQuarantinedCopy(
  asidePath: string,
  volume: string,
  cause: unknown,
): Promise<void> {
  await rename(asidePath, volume).catch(() => {
    throw new VolumeError(
      `the volume's previous data is now in ${asidePath}, and could not be moved back after this error: ${errorText(cause)}`,
      `stop the app and repair the disk; then rename that directory to ${volume}, or restore the volume again`,
    )
  })
}
