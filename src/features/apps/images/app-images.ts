/**
 * Imports the image archives in the plan into this machine's containerd, and deletes images that have left the plan.
 * The archives stay in the content store, so that machines that join later can fetch them.
 */

import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { type AppArchive, sourcesOfImages } from '../../../core/kubernetes/app-archives.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../../host/daemon/feature.ts'
import type { Containerd, StoredImage } from './containerd.ts'

export interface AppImagesOptions extends Pick<FeatureContext, 'content' | 'driver' | 'clock' | 'log'> {
  readonly architecture: string
  /** False on a server without a kubelet, which only stores the archives. */
  runsPods(): boolean
  containerd(stopped: AbortSignal): Containerd | null
}

const REASON_MAX = 300

export const imageReportSchema = z.object({
  architecture: z.string().max(32),
  /** The checksums of the container image archives that this machine has imported into containerd or does not need. */
  ready: z.array(z.string().max(64)),
  faults: z.record(z.string().max(64), z.string().max(REASON_MAX)),
  isDiskLow: z.boolean().optional(),
})
export type ImageReport = z.infer<typeof imageReportSchema>

const NO_CONTAINERD =
  'the containerd of k3s or k0s is not running, and muster cannot import images into another container runtime'

const POLL_MS = 3_000
const RETRY_MS = 20_000
/** How often to check that the uploaded app images are still in containerd, in case a user has deleted one. */
const AGAIN_MS = 10 * 60_000

export class AppImages {
  readonly #options: AppImagesOptions
  readonly #loop: ControllerLoop
  /** The image archive downloads in progress, keyed by the archive's checksum. */
  readonly #fetches = new Map<string, AbortController>()
  readonly #errors = new Map<string, string>()
  #ready: { of: string; sums: string[] } = { of: '', sums: [] }
  /** When containerd was last seen, or when the daemon started. */
  #containerdAt: number
  #done = { of: '', until: 0 }

  constructor(options: AppImagesOptions) {
    this.#options = options
    this.#containerdAt = options.clock.monotonic()
    this.#loop = new ControllerLoop({
      reconcile: () => this.#reconcile().then(() => POLL_MS),
      onError: (error, failures) => {
        options.log(failures === 10 ? 'warn' : 'debug', 'app.images-unread', { message: errorText(error) })
        return RETRY_MS
      },
      isCoalesced: true,
    })
  }

  report(): ImageReport {
    return {
      architecture: this.#options.architecture,
      // An archive that was added again takes its tags back, so a result for another list of archives is outdated.
      ready:
        this.#ready.of ===
        this.#options.driver
          .plan()
          ?.archives?.map(({ sha256 }) => sha256)
          .join()
          ? this.#ready.sums
          : [],
      faults: Object.fromEntries(this.#errors),
    }
  }

  problems(): HostProblem[] {
    const { driver, clock } = this.#options
    const mayBeStarting = clock.monotonic() - this.#containerdAt < AGAIN_MS
    const failing = (driver.plan()?.archives ?? []).filter(
      ({ sha256 }) =>
        this.#errors.has(sha256) && !(mayBeStarting && this.#errors.get(sha256) === NO_CONTAINERD),
    )
    return failing.slice(0, 1).map(({ app, images, sha256 }) => ({
      code: `app.no-image.${app}`,
      severity: 'warning',
      message: `this machine is missing the image ${images[0]} of ${app}: ${this.#errors.get(sha256)}`,
      hint: `muster keeps trying; if the image archive is lost or damaged, recreate it and run \`muster app apply FILE --name ${app} --image ARCHIVE\``,
    }))
  }

  async stop(): Promise<void> {
    await this.#loop.stop()
    for (const fetch of this.#fetches.values()) fetch.abort()
  }

  async #reconcile(): Promise<void> {
    const { driver, content, clock, architecture } = this.#options
    const planned = driver.plan()
    if (planned === null) return
    const { archives = [] } = planned
    // Do not contact containerd if no app image was ever uploaded to the cluster: there is nothing to import or delete.
    const containerd = planned.archives === undefined ? null : this.#options.containerd(this.#loop.stopped)
    if (containerd !== null) this.#containerdAt = clock.monotonic()
    const sums = archives.map(({ sha256 }) => sha256)
    const of = [containerd !== null, ...sums].join()
    if (of === this.#done.of && clock.monotonic() < this.#done.until) return
    const done = { of, until: clock.monotonic() + RETRY_MS }
    this.#done = done
    for (const [sha256, fetch] of this.#fetches) if (!sums.includes(sha256)) fetch.abort()
    for (const sha256 of this.#errors.keys()) if (!sums.includes(sha256)) this.#errors.delete(sha256)
    await content.keep(sums, 'apps')

    const sources = sourcesOfImages(archives, architecture)
    const ready: string[] = []
    for (const archive of archives) {
      const names = archive.images.filter((name) => sources.get(name)?.sha256 === archive.sha256)
      if (names.length === 0 || (await this.#provide(archive, names, containerd))) ready.push(archive.sha256)
      // Also store an archive whose tags a newer archive has taken, because a rollback may need it.
      const isSuperseded = names.length === 0 && archive.architectures.includes(architecture)
      if (isSuperseded && (await content.find(archive.sha256)) === null) this.#fetch(archive)
    }
    this.#ready = { of: sums.join(), sums: ready }
    for (const sha256 of ready) this.#errors.delete(sha256)
    const isTidy = containerd === null || (await this.#removeOthers(containerd, new Set(sources.keys())))
    if (isTidy && ready.length === sums.length) done.until += AGAIN_MS
  }

  async #provide(
    archive: AppArchive,
    names: readonly string[],
    containerd: Containerd | null,
  ): Promise<boolean> {
    const { sha256, app } = archive
    const path = await this.#options.content.find(sha256)
    if (path === null) this.#fetch(archive)
    else if (containerd === null && !this.#options.runsPods()) return true
    else if (containerd === null) this.#setError(sha256, NO_CONTAINERD)
    if (path === null || containerd === null) return false
    const stored = await containerd.images()
    if (names.every((name) => stored.some((one) => one.name === name && one.archive === sha256))) return true
    try {
      await containerd.import(path, archive)
      this.#options.log('info', 'app.images-imported', { app, images: names.join() })
      return true
    } catch (error) {
      this.#setError(sha256, errorText(error))
      return false
    }
  }

  /** Downloads an archive in the background, so that an unavailable archive does not block the others. */
  #fetch({ sha256, size, app }: AppArchive): void {
    if (this.#fetches.has(sha256)) return
    const fetch = new AbortController()
    this.#fetches.set(sha256, fetch)
    void this.#options.content
      .ensure(
        { name: `images of ${app}`, sha256, size, url: null },
        {
          signal: fetch.signal,
          progress: ({ problem }) => this.#setError(sha256, problem?.message ?? null),
        },
      )
      .then(
        () => {
          this.#done = { of: '', until: 0 }
          this.#loop.wake()
        },
        (error: unknown) => this.#setError(sha256, fetch.signal.aborted ? null : errorText(error)),
      )
      .finally(() => this.#fetches.delete(sha256))
  }

  #setError(sha256: string, why: string | null): void {
    if (why === null) this.#errors.delete(sha256)
    else this.#errors.set(sha256, why.slice(0, REASON_MAX))
  }

  /** Deletes unwanted images, except those that containers still use. Returns whether all were deleted. */
  async #removeOthers(containerd: Containerd, wanted: ReadonlySet<string>): Promise<boolean> {
    const stored = await containerd.images()
    const left = stored.filter((one) => one.archive !== null && !isId(one) && !wanted.has(one.name))
    if (left.length === 0) return true
    const used = await containerd.used()
    const aliases = ({ digest }: StoredImage) => stored.filter((one) => one.digest === digest)
    const free = left.filter((image) => aliases(image).every(({ name }) => !used.has(name)))
    const ids = stored.filter(
      (id) =>
        isId(id) && aliases(id).length > 1 && aliases(id).every((one) => one === id || free.includes(one)),
    )
    if (free.length > 0) await containerd.remove([...ids, ...free].map(({ name }) => name))
    for (const { name } of free) this.#options.log('info', 'app.image-removed', { name })
    return free.length === left.length
  }
}

/**
 * Whether this is the extra entry that containerd lists under an image's ID. Layers are freed only once it is deleted
 * too.
 */
const isId = ({ name }: StoredImage): boolean => name.startsWith('sha256:')
