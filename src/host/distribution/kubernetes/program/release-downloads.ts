/**
 * Downloads releases of k3s in the background, for as long as somebody keeps asking for them. Meanwhile the
 * asker can look for other sources, such as a binary that a person has just put on a server.
 */
import { pinnedChecksum, type ReleaseSource } from '../../../../core/kubernetes/k3s-release.ts'
import { type ContentError, diskError } from '../../../downloads/errors.ts'
import { type ReleaseFile, releaseArtefact, releaseChecksum } from '../../../downloads/k3s-release.ts'
import type { OriginOptions } from '../../../downloads/origin.ts'
import { ownArchitecture } from './elf.ts'
import type { ArtefactStore } from './fetch.ts'

/** Askers come back every few seconds, but may wait for silent servers in between. */
const LEASE_MS = 60_000
/** After a list of checksums could not be read. The content store has its own back-off for binaries. */
const RETRY_MS = 30_000

export interface ReleaseDownload {
  sha256: string | null
  /** In the content store, once the file is whole and has its checksum. */
  path: string | null
  fault: ContentError | null
  /** Never rejects. */
  ended: Promise<void>
}

interface Task {
  readonly download: ReleaseDownload
  readonly abort: AbortController
  readonly lease: NodeJS.Timeout
  /** Monotonic milliseconds; null unless it has given up. */
  failedAt: number | null
}

export class ReleaseDownloads {
  readonly #source: ReleaseSource
  readonly #origin: OriginOptions
  readonly #store: Pick<ArtefactStore, 'ensure'>
  readonly #tasks = new Map<string, Task>()

  constructor(source: ReleaseSource, origin: OriginOptions, store: Pick<ArtefactStore, 'ensure'>) {
    this.#source = source
    this.#origin = origin
    this.#store = store
  }

  /** @param told the checksum by a server or a bundle, for machines that cannot read the release's list */
  want(file: ReleaseFile, told: string | null): Readonly<ReleaseDownload> {
    const sha256 = pinnedChecksum(this.#source, file.version, file.arch) ?? told
    const task = this.#tasks.get(keyOf(file))
    if (task === undefined) return this.#begin(file, sha256, null)
    const { download, failedAt, lease } = task
    if (download.sha256 === null && sha256 !== null) return this.#begin(file, sha256, null)
    if (failedAt !== null && performance.now() - failedAt >= RETRY_MS)
      return this.#begin(file, download.sha256, download.fault)
    lease.refresh()
    return download
  }

  /** Begins nothing, and keeps nothing alive. */
  peek(file: ReleaseFile): Readonly<ReleaseDownload> | null {
    return this.#tasks.get(keyOf(file))?.download ?? null
  }

  checksums(): string[] {
    return [...this.#tasks.values()].flatMap(({ download }) => download.sha256 ?? [])
  }

  drop(file: ReleaseFile): void {
    this.#drop(keyOf(file))
  }

  stop(): void {
    for (const key of [...this.#tasks.keys()]) this.#drop(key)
  }

  #drop(key: string): void {
    const task = this.#tasks.get(key)
    task?.abort.abort()
    clearTimeout(task?.lease)
    this.#tasks.delete(key)
  }

  #begin(file: ReleaseFile, sha256: string | null, fault: ContentError | null): ReleaseDownload {
    this.drop(file)
    const download: ReleaseDownload = { sha256, path: null, fault, ended: Promise.resolve() }
    const lease = setTimeout(() => this.drop(file), LEASE_MS).unref()
    const task: Task = { download, abort: new AbortController(), lease, failedAt: null }
    this.#tasks.set(keyOf(file), task)
    download.ended = this.#run(file, task).catch((error: unknown) => {
      download.fault = diskError(error, `cannot get k3s ${file.version}`)
      task.failedAt = performance.now()
    })
    return download
  }

  async #run(file: ReleaseFile, { download, abort }: Task): Promise<void> {
    const { signal } = abort
    download.sha256 ??= await releaseChecksum(this.#source, file, this.#origin, signal)
    download.fault = null
    download.path = await this.#store.ensure(releaseArtefact(this.#source, file, download.sha256), {
      signal,
      progress: ({ problem }) => {
        download.fault = problem
        // The store runs two downloads at a time. One for another architecture must not block a place.
        if (problem !== null && file.arch !== ownArchitecture()) abort.abort(problem)
      },
    })
    download.fault = null
  }
}

const keyOf = ({ version, arch }: ReleaseFile): string => `${version} ${arch}`
