/**
 * Imports the image archives in the plan into this machine's containerd, and deletes images that have left the plan.
 * The archives stay in the content store, so that machines that join later can fetch them.
 */

import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { type AppArchive, newestArchiveByImage } from '../../../core/kubernetes/app-archives.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../../host/daemon/feature.ts'
import type { Containerd, StoredImage } from './containerd.ts'

export interface AppImagesOptions extends Pick<FeatureContext, 'content' | 'driver' | 'clock' | 'log'> {
  readonly architecture: string
  /** False on a server without a kubelet, which only stores the archives. */
  runsPods(): boolean
  containerd(stopped: AbortSignal): Containerd | null
}

const REASON_LENGTH_MAX = 300

export const imageReportSchema = z.object({
  architecture: z.string().max(32),
  /** The checksums of the container image archives that this machine has imported into containerd or does not need. */
  ready: z.array(z.string().max(64)),
  /** The import error of each archive that failed, by checksum. */
  faults: z.record(z.string().max(64), z.string().max(REASON_LENGTH_MAX)),
  /** Whether a disk of the machine is nearly full. The leader then deletes old app versions. */
  isDiskLow: z.boolean().optional(),
})
export type ImageReport = z.infer<typeof imageReportSchema>

const NO_CONTAINERD_ERROR =
  'the containerd of k3s or k0s is not running, and muster cannot import images into another container runtime'

const POLL_INTERVAL_MS = 3_000
const RETRY_DELAY_MS = 20_000
/** How often to check that the uploaded app images are still in containerd, in case a user has deleted one. */
const RECHECK_INTERVAL_MS = 10 * 60_000

const checksumsOf = (archives: readonly AppArchive[]): string[] => archives.map(({ sha256 }) => sha256)

export class AppImages {
  readonly #options: AppImagesOptions
  readonly #loop: ControllerLoop
  /** The image archive downloads in progress, keyed by the archive's checksum. */
  readonly #downloads = new Map<string, AbortController>()
  readonly #errors = new Map<string, string>()
  /** The checksums of the archives that the last pass found in the plan, and of those that were ready. */
  #result: { planned: string[]; ready: string[] } = { planned: [], ready: [] }
  /** When containerd was last seen, or when the daemon started. */
  #containerdSeenAt: number
  /** The last pass is repeated when its inputs change, or at `dueAt`. Null makes a pass due now. */
  #lastPass: { readonly inputs: string; dueAt: number } | null = null

  constructor(options: AppImagesOptions) {
    this.#options = options
    this.#containerdSeenAt = options.clock.monotonic()
    this.#loop = new ControllerLoop({
      reconcile: () => this.#reconcile().then(() => POLL_INTERVAL_MS),
      onError: (error, failures) => {
        options.log(failures === 10 ? 'warn' : 'debug', 'app.images-unread', { message: errorText(error) })
        return RETRY_DELAY_MS
      },
      isCoalesced: true,
    })
  }

  report(): ImageReport {
    const { architecture, driver } = this.#options
    const { planned, ready } = this.#result
    // An archive that was added again takes its tags back, so a result for another list of archives is outdated.
    const isCurrent = planned.join() === checksumsOf(driver.plan()?.archives ?? []).join()
    return {
      architecture,
      ready: isCurrent ? ready : [],
      faults: Object.fromEntries(this.#errors),
    }
  }

  problems(): HostProblem[] {
    const { driver, clock } = this.#options
    const mayBeStarting = clock.monotonic() - this.#containerdSeenAt < RECHECK_INTERVAL_MS
    const failing = (driver.plan()?.archives ?? []).filter(
      ({ sha256 }) =>
        this.#errors.has(sha256) && !(mayBeStarting && this.#errors.get(sha256) === NO_CONTAINERD_ERROR),
    )
    return failing.slice(0, 1).map(({ app, images, sha256 }) => ({
      code: `app.no-image.${app}`,
      message: `this machine is missing the image ${images[0]} of ${app}: ${this.#errors.get(sha256)}`,
      hint: `muster keeps trying; if the image archive is lost or damaged, recreate it and run \`muster app apply FILE --name ${app} --image ARCHIVE\``,
    }))
  }

  async stop(): Promise<void> {
    await this.#loop.stop()
    for (const download of this.#downloads.values()) download.abort()
  }

  async #reconcile(): Promise<void> {
    const { driver, clock, architecture } = this.#options
    const plan = driver.plan()
    if (plan === null) return

    const { archives = [] } = plan
    // Do not contact containerd if no app image was ever uploaded to the cluster: there is nothing to import or delete.
    const containerd = plan.archives === undefined ? null : this.#options.containerd(this.#loop.stopped)
    if (containerd !== null) this.#containerdSeenAt = clock.monotonic()

    const checksums = checksumsOf(archives)
    const inputs = [containerd !== null, ...checksums].join()
    if (inputs === this.#lastPass?.inputs && clock.monotonic() < this.#lastPass.dueAt) return
    const pass = { inputs, dueAt: clock.monotonic() + RETRY_DELAY_MS }
    this.#lastPass = pass

    await this.#keepOnly(checksums)
    const sources = newestArchiveByImage(archives, architecture)
    const areAllReady = await this.#provideAll(archives, sources, containerd)
    const isTidy =
      containerd === null || (await this.#removeUnwantedImages(containerd, new Set(sources.keys())))
    if (areAllReady && isTidy) pass.dueAt += RECHECK_INTERVAL_MS
  }

  /** Drops the downloads, errors and files of all other archives. */
  async #keepOnly(checksums: readonly string[]): Promise<void> {
    for (const [sha256, download] of this.#downloads) if (!checksums.includes(sha256)) download.abort()
    for (const sha256 of this.#errors.keys()) if (!checksums.includes(sha256)) this.#errors.delete(sha256)
    await this.#options.content.keep(checksums, 'apps')
  }

  /** Provides each image from its archive in `sources`, and records the result. Returns whether all are ready. */
  async #provideAll(
    archives: readonly AppArchive[],
    sources: ReadonlyMap<string, AppArchive>,
    containerd: Containerd | null,
  ): Promise<boolean> {
    const ready: string[] = []
    for (const archive of archives) {
      const names = archive.images.filter((name) => sources.get(name)?.sha256 === archive.sha256)
      const isUnused = names.length === 0
      if (isUnused) await this.#storeForRollback(archive)
      if (isUnused || (await this.#provide(archive, names, containerd))) ready.push(archive.sha256)
    }
    this.#result = { planned: checksumsOf(archives), ready }
    for (const sha256 of ready) this.#errors.delete(sha256)
    return ready.length === archives.length
  }

  /** Downloads an archive whose tags a newer archive has taken. */
  async #storeForRollback(archive: AppArchive): Promise<void> {
    const { architecture, content } = this.#options
    if (!archive.architectures.includes(architecture)) return
    if ((await content.find(archive.sha256)) === null) this.#fetch(archive)
  }

  /** Downloads or imports an archive. Returns whether it is ready. */
  async #provide(
    archive: AppArchive,
    names: readonly string[],
    containerd: Containerd | null,
  ): Promise<boolean> {
    const path = await this.#options.content.find(archive.sha256)
    if (path === null) {
      this.#fetch(archive)
      return false
    }

    if (containerd !== null) return await this.#import(archive, path, names, containerd)
    if (!this.#options.runsPods()) return true
    this.#setError(archive.sha256, NO_CONTAINERD_ERROR)
    return false
  }

  async #import(
    archive: AppArchive,
    path: string,
    names: readonly string[],
    containerd: Containerd,
  ): Promise<boolean> {
    const { sha256, app } = archive
    const storedImages = await containerd.images()
    if (
      names.every((name) =>
        storedImages.some((storedImage) => storedImage.name === name && storedImage.archive === sha256),
      )
    ) {
      return true
    }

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
    if (this.#downloads.has(sha256)) return
    const download = new AbortController()
    this.#downloads.set(sha256, download)

    void this.#options.content
      .ensure(
        { name: `images of ${app}`, sha256, size, url: null },
        {
          signal: download.signal,
          progress: ({ problem }) => this.#setError(sha256, problem?.message ?? null),
        },
      )
      .then(
        () => {
          this.#lastPass = null
          this.#loop.wake()
        },
        (error: unknown) => this.#setError(sha256, download.signal.aborted ? null : errorText(error)),
      )
      .finally(() => this.#downloads.delete(sha256))
  }

  #setError(sha256: string, reason: string | null): void {
    if (reason === null) this.#errors.delete(sha256)
    else this.#errors.set(sha256, reason.slice(0, REASON_LENGTH_MAX))
  }

  /** Deletes unwanted images, except those that containers still use. Returns whether all were deleted. */
  async #removeUnwantedImages(containerd: Containerd, desiredNames: ReadonlySet<string>): Promise<boolean> {
    const storedImages = await containerd.images()
    const unwantedImages = storedImages.filter(
      (storedImage) =>
        storedImage.archive !== null && !isIdEntry(storedImage) && !desiredNames.has(storedImage.name),
    )
    if (unwantedImages.length === 0) return true

    const usedNames = await containerd.imagesInUse()

    const aliases = ({ digest }: StoredImage) =>
      storedImages.filter((storedImage) => storedImage.digest === digest)

    const removableImages = unwantedImages.filter((image) =>
      aliases(image).every(({ name }) => !usedNames.has(name)),
    )

    const losesAllNames = (idEntry: StoredImage): boolean => {
      const named = aliases(idEntry).filter((image) => image !== idEntry)
      return named.length > 0 && named.every((image) => removableImages.includes(image))
    }

    const idEntries = storedImages.filter(isIdEntry).filter(losesAllNames)
    if (removableImages.length > 0) {
      await containerd.remove([...idEntries, ...removableImages].map(({ name }) => name))
    }
    for (const { name } of removableImages) this.#options.log('info', 'app.image-removed', { name })
    return removableImages.length === unwantedImages.length
  }
}

/**
 * Whether this is the extra entry that containerd lists under an image's ID. Layers are freed only once it is deleted
 * too.
 */
const isIdEntry = ({ name }: StoredImage): boolean => name.startsWith('sha256:')
