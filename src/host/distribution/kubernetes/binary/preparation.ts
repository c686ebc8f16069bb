/** Downloads the k3s or k0s binary and images while the old version keeps running, and shares them with other nodes. */
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesSettings } from '../../../../core/kubernetes/settings.ts'
import { problemFromError } from '../../datastore-problems.ts'
import { BLOCKED_POLL_INTERVAL_MS, UNPACK_AFTER_MS } from '../../timing.ts'
import { resolveArtefacts } from './artefacts.ts'
import { type BinarySources, findBinary, type InstalledBinary } from './binary.ts'
import { imagePath, installImages } from './images.ts'
import { unpackAhead } from './unpacked-versions.ts'

export interface PreparedBinary {
  /** The verified binary, or null until the binary and all images have been downloaded. */
  readonly installedBinary: InstalledBinary | null
  readonly problem: HostProblem | null
  /** Set if the binary is available, but could damage this server's data. */
  readonly isRefused?: true
}

const NOT_PREPARED: PreparedBinary = { installedBinary: null, problem: null }

interface PreparationTask {
  readonly abort: AbortController
  /** When this attempt to download the k3s or k0s files ended, in monotonic milliseconds. Null while it is running. */
  endedAt: number | null
  result: PreparedBinary
}

export class Preparations {
  readonly #sources: BinarySources
  readonly #onChange: () => void
  readonly #onNotOffered: (error: unknown) => void
  readonly #tasks = new Map<string, PreparationTask>()

  /**
   * `onChange` is called when the k3s or k0s binary and images are downloaded, and when a download error appears or
   * clears.
   */
  constructor(sources: BinarySources, onChange: () => void, onNotOffered: (error: unknown) => void) {
    this.#sources = sources
    this.#onChange = onChange
    this.#onNotOffered = onNotOffered
  }

  /** Starts or retries the downloads for these settings, cancels all other downloads, and returns the results. */
  reconcile(settingsList: readonly KubernetesSettings[], now: number): PreparedBinary[] {
    const desiredSettings = new Map(settingsList.map((settings) => [taskKey(settings), settings]))
    for (const [key, task] of this.#tasks) {
      if (desiredSettings.has(key)) continue
      task.abort.abort()
      this.#tasks.delete(key)
    }

    for (const [key, settings] of desiredSettings) {
      const task = this.#tasks.get(key)
      // Start a new download, and retry a failed one after a delay.
      const isDue =
        task === undefined ||
        (task.result.installedBinary === null &&
          task.endedAt !== null &&
          now - task.endedAt >= BLOCKED_POLL_INTERVAL_MS)
      if (isDue) this.#startTask(key, settings, task?.result ?? NOT_PREPARED)
    }

    return settingsList.map((settings) => this.result(settings))
  }

  /** Returns the result so far for these settings, without starting a download. */
  result(settings: KubernetesSettings): PreparedBinary {
    return this.#tasks.get(taskKey(settings))?.result ?? NOT_PREPARED
  }

  /**
   * Cancels all downloads and forgets which k3s or k0s files were verified, so that they are verified again. This is
   * needed when an OS upgrade has replaced the binary, for example.
   */
  reset(): void {
    for (const task of this.#tasks.values()) task.abort.abort()
    this.#tasks.clear()
  }

  stop(): void {
    this.reset()
  }

  #startTask(key: string, settings: KubernetesSettings, previousResult: PreparedBinary): void {
    // A retried download starts with the previous attempt's result, so that `muster status` keeps showing the last
    // error.
    const task: PreparationTask = { abort: new AbortController(), endedAt: null, result: previousResult }
    this.#tasks.set(key, task)
    const { signal } = task.abort

    const onProblem = (problem: HostProblem | null): void => {
      if (signal.aborted || isDeepStrictEqual(problem, task.result.problem)) return
      task.result = { installedBinary: null, problem }
      this.#onChange()
    }

    const prepare = async (): Promise<PreparedBinary> => {
      const binary = await findBinary(settings, this.#sources, { signal, onProblem })
      await installImages(settings, this.#sources, { signal, onProblem })
      return { installedBinary: binary, problem: null }
    }

    void prepare()
      .catch(
        (error: unknown): PreparedBinary => ({
          installedBinary: null,
          problem: problemFromError(error, this.#sources.paths.state),
        }),
      )
      .then(async (result) => {
        if (signal.aborted) return
        task.result = result
        task.endedAt = performance.now()
        this.#onChange()

        if (result.installedBinary === null) return
        void this.#unpack(result.installedBinary, signal)
        await this.#offer(settings, result.installedBinary, signal)
      })
      // Failing to share the downloaded binary and images with other nodes is not fatal. Those nodes download them from
      // another source, or report the problem themselves.
      .catch(this.#onNotOffered)
  }

  async #unpack({ path }: InstalledBinary, signal: AbortSignal): Promise<void> {
    const { binaryInfo, data } = this.#sources.paths
    if (binaryInfo.kind !== 'k3s') return
    const shouldUnpack = await sleep(UNPACK_AFTER_MS, true, { signal, ref: false }).catch(() => false)
    if (shouldUnpack) await unpackAhead(path, data, signal)
  }

  async #offer(settings: KubernetesSettings, binary: InstalledBinary, signal: AbortSignal): Promise<void> {
    const { store, paths } = this.#sources
    if (store === null) return

    const { localBinary: binarySha256 } = resolveArtefacts(settings)
    const files = settings.images.map(({ sha256, name }) => ({ sha256, path: imagePath(paths, name) }))
    if (binarySha256 !== null) files.unshift({ sha256: binarySha256, path: binary.path })
    for (const { sha256, path } of files) if (!signal.aborted) await store.offer(sha256, path)
  }
}

const taskKey = ({ version, artefacts, images }: KubernetesSettings): string =>
  JSON.stringify([version, artefacts, images])
