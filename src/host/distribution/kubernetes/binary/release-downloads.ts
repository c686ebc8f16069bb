/**
 * Downloads k3s releases in the background, for as long as a caller keeps requesting them. Meanwhile the caller can
 * check other sources, such as a binary that an operator has just copied to a server.
 */
import { pinnedChecksum, type ReleaseSource } from '../../../../core/kubernetes/k3s-release.ts'
import { type ContentError, diskError } from '../../../downloads/errors.ts'
import { type ReleaseFile, releaseArtefact, releaseChecksum } from '../../../downloads/k3s-release.ts'
import type { OriginOptions } from '../../../downloads/origin.ts'
import { hostArchitecture } from './elf.ts'
import type { ArtefactStore } from './fetch.ts'

/**
 * A k3s download is cancelled if no caller has asked for it for this long. The timeout is long, because between two
 * polls a caller may be waiting for unreachable servers.
 */
const IDLE_TIMEOUT_MS = 60_000
/** The delay before retrying a failed download of a k3s release's checksum file. */
const RETRY_DELAY_MS = 30_000

export interface ReleaseDownload {
  sha256: string | null
  /** The path of the downloaded k3s binary, or null until the download is complete and verified. */
  path: string | null
  failure: ContentError | null
  /** Resolves when the download has succeeded or failed. It never rejects. */
  ended: Promise<void>
}

interface DownloadTask {
  readonly download: ReleaseDownload
  readonly abort: AbortController
  /** The idle timer that cancels the download. Each request restarts it. */
  readonly lease: NodeJS.Timeout
  /** When the download failed, in monotonic milliseconds, or null if it has not failed. */
  failedAt: number | null
}

export class ReleaseDownloads {
  readonly #source: ReleaseSource
  readonly #origin: OriginOptions
  readonly #store: Pick<ArtefactStore, 'ensure'>
  readonly #tasks = new Map<string, DownloadTask>()

  constructor(source: ReleaseSource, origin: OriginOptions, store: Pick<ArtefactStore, 'ensure'>) {
    this.#source = source
    this.#origin = origin
    this.#store = store
  }

  /** Starts or continues downloading a k3s release. Passing `knownSha256` avoids looking up the checksum online. */
  request(file: ReleaseFile, knownSha256: string | null): Readonly<ReleaseDownload> {
    const sha256 = pinnedChecksum(this.#source, file.version, file.arch) ?? knownSha256
    const task = this.#tasks.get(taskKey(file))
    if (task === undefined) return this.#startDownload(file, sha256, null)

    const { download, failedAt, lease } = task
    if (download.sha256 === null && sha256 !== null) return this.#startDownload(file, sha256, null)
    if (failedAt !== null && performance.now() - failedAt >= RETRY_DELAY_MS) {
      return this.#startDownload(file, download.sha256, download.failure)
    }

    lease.refresh()
    return download
  }

  /** Returns a download's state, without starting the download or postponing its idle timeout. */
  peek(file: ReleaseFile): Readonly<ReleaseDownload> | null {
    return this.#tasks.get(taskKey(file))?.download ?? null
  }

  checksums(): string[] {
    return [...this.#tasks.values()].flatMap(({ download }) => download.sha256 ?? [])
  }

  cancel(file: ReleaseFile): void {
    this.#drop(taskKey(file))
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

  #startDownload(file: ReleaseFile, sha256: string | null, failure: ContentError | null): ReleaseDownload {
    this.cancel(file)
    const download: ReleaseDownload = { sha256, path: null, failure, ended: Promise.resolve() }
    const lease = setTimeout(() => this.cancel(file), IDLE_TIMEOUT_MS).unref()
    const task: DownloadTask = { download, abort: new AbortController(), lease, failedAt: null }
    this.#tasks.set(taskKey(file), task)

    download.ended = this.#run(file, task).catch((error: unknown) => {
      download.failure = diskError(error, `cannot get k3s ${file.version}`)
      task.failedAt = performance.now()
    })
    return download
  }

  async #run(file: ReleaseFile, { download, abort }: DownloadTask): Promise<void> {
    const { signal } = abort
    download.sha256 ??= await releaseChecksum(this.#source, file, this.#origin, signal)
    download.failure = null
    download.path = await this.#store.ensure(releaseArtefact(this.#source, file, download.sha256), {
      signal,
      progress: ({ problem }) => {
        download.failure = problem
        // A k3s binary for another CPU architecture is downloaded only to help a peer. Cancel that download on an
        // error, because concurrent downloads are limited and its retries could delay the files that this machine
        // needs.
        if (problem !== null && file.arch !== hostArchitecture()) abort.abort(problem)
      },
    })
    download.failure = null
  }
}

const taskKey = ({ version, arch }: ReleaseFile): string => `${version} ${arch}`
