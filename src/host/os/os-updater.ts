/** Performs this machine's steps of an OS upgrade, and prepares OS images for rollouts. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Artefact } from '../../core/file-sources.ts'
import { type Conversion, conversionSchema } from '../../core/os/conversions.ts'
import type { ObservedOsState, OsSpec } from '../../core/plan/os.ts'
import { makeDirectoryDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import type { WriteLog } from '../base/log/log.ts'
import { outboundVariables } from '../base/outbound/settings.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import type { NodeDrainer } from '../distribution/node-drainer.ts'
import type { Content, EnsureOptions } from '../downloads/content.ts'
import { type FoundEngine, findSlotEngine, unreadableOsState } from './engines/find-engine.ts'
import { KAIROS_PATHS, toKairosLayout } from './engines/kairos/layout.ts'
import { pinBranch } from './engines/ostree.ts'
import { unreadImageWarnings, upgradeWarnings } from './images/content-checks.ts'
import { filesInImage, filesInRoot } from './images/image-files.ts'
import { type MinisignKey, parseSigningKey } from './images/minisign.ts'
import { type ImageConfig, platformArchitecture } from './images/oci.ts'
import type { RegistrySettings } from './images/registry/reference.ts'
import { instructionWarnings } from './images/unused-content.ts'
import type { EmbeddedCloudConfig } from './rollout-step/actions.ts'
import { markDaemonStarted } from './rollout-step/failed-start.ts'
import { startHealthChecks } from './rollout-step/health-checks.ts'
import { rebootMachine } from './rollout-step/reboot.ts'
import { stagedImageError } from './rollout-step/staged-image-check.ts'
import { type Shell, systemShell } from './shell.ts'
import { SlotController } from './slot-controller.ts'
import type { SlotEngine, SlotError } from './slot-engine.ts'
import { trackSlotLevels } from './slot-levels.ts'
import type { HealthSettings, SlotKind, SlotsSettings } from './slot-settings.ts'
import { Conversions } from './sources/conversions.ts'
import { fetchForUpdateTool, fetchImage } from './sources/fetch-image.ts'
import {
  type ImageOffer,
  type OfferOptions,
  type OfferRequest,
  offerImage,
  validateUpload,
} from './sources/image-offer.ts'
import type { ImagePeers } from './sources/image-peers.ts'
import { KeptImages } from './sources/kept-images.ts'
import { LayerCache } from './sources/layer-cache.ts'
import { delayMissingImage } from './sources/missing-image.ts'
import type { UploadChunk, UploadRequest } from './sources/upload-requests.ts'
import { Uploads } from './sources/uploads.ts'

export interface OsUpdaterOptions {
  readonly embeddedCloudConfig?: EmbeddedCloudConfig
  /** The updater's state directory, which persists across daemon restarts and reboots. */
  readonly directory: string
  readonly root: string
  readonly env: Readonly<Record<string, string | undefined>>
  readonly os: SlotsSettings & {
    readonly keys: readonly string[]
    readonly health: HealthSettings
    readonly registries: ReadonlyMap<string, RegistrySettings>
  }
  /** A directory on tmpfs for marker files that must disappear at reboot. */
  readonly markerDirectory: string
  readonly drainer: NodeDrainer
  readonly isBroken?: () => boolean
  readonly backUp?: (signal: AbortSignal) => Promise<void>
  readonly content: Pick<Content, 'ensure' | 'adoptLocal' | 'adoptPart' | 'find' | 'keep'>
  readonly peers: ImagePeers
  readonly findBundledImage?: OfferOptions['findBundledImage']
  /** Receives the OS status, or null if this machine has no supported A/B update mechanism. */
  onObserved(observed: ObservedOsState | null): void
  /** Whether this is the first time that muster runs on this machine. */
  readonly isNew?: boolean
  /** Returns the cluster's format level, which the muster version in a new image must support. */
  formatLevel?(): number
  readonly retryDelayMs?: number
  readonly log: WriteLog
}

type SizedImage = Pick<ImageOffer['images'][number], 'digest' | 'size' | 'arch'>

export interface OsUpdater {
  /** Requests the next action of an OS upgrade on this machine. The action waits until the slot status can be read. */
  apply(spec: OsSpec): void
  /** Prepares the images of an upgrade, and returns what a rollout distributes. */
  offer(request: OfferRequest, signal: AbortSignal): Promise<ImageOffer>
  /** Describes the current step of the conversion of this source, or returns null if it is not being converted. */
  progressOf(source: string): string | null
  warnings(imageOffer: ImageOffer): Promise<string[]>
  /** Throws if the image is for this machine's architecture, and is larger than its slots. */
  checkSize(image: SizedImage): Promise<void>
  conversions(): readonly Conversion[]
  /** Starts or resumes a file upload. Like `addToUpload`, returns the number of bytes received so far. */
  beginUpload(request: UploadRequest, isOnPeer: () => Promise<boolean>): Promise<number>
  addToUpload(chunk: UploadChunk, compressed: Uint8Array): Promise<number>
  compareBlocks: Uploads['compare']
  stop(): Promise<void>
}

/** The OSTree-based update mechanisms, for which a branch name can be pinned to a commit. */
const COMMIT_BASED_KINDS: ReadonlySet<SlotKind> = new Set(['ostree', 'rpm-ostree', 'atomic'])

export async function startOsUpdater(options: OsUpdaterOptions): Promise<OsUpdater> {
  markDaemonStarted(options.root)
  const { directory, env, root } = options
  const shell = systemShell({
    env: { ...process.env, ...env },
    markerDirectory: options.markerDirectory,
    root,
  })

  // Sync the new directory, so that a power cut cannot lose it together with the upgrade state inside.
  await makeDirectoryDurably(directory)
  const storage = await ImageStorage.open(options)

  return new RunningOsUpdater(options, shell, storage)
}

/** Holds the OS images, layers and uploads that this machine stores, and protects them from garbage collection. */
class ImageStorage {
  readonly conversions: Conversions
  readonly layerCache: LayerCache
  readonly keptImages: KeptImages
  readonly #options: OsUpdaterOptions
  /** The checksums that each user of the content store needs. An entry is missing until that user has reported. */
  readonly #neededFiles: Partial<Record<StorageUser, readonly string[]>> = {}
  #openingUploads: Promise<Uploads>

  private constructor(options: OsUpdaterOptions) {
    const { directory, root, content, peers, log } = options
    this.#options = options

    const installedConversion = readJsonFile(
      join(root, toKairosLayout(KAIROS_PATHS).conversion),
      conversionSchema,
    )
    this.conversions = new Conversions(join(directory, 'conversions.json'), peers, installedConversion)
    this.layerCache = new LayerCache({
      path: join(directory, 'layers.json'),
      content,
      fetch: peers.fetch,
      keep: (sha256s) => this.#keep('layers', sha256s),
      log,
    })
    this.keptImages = new KeptImages(
      join(directory, 'kept.json'),
      (sha256s) => void this.#keep('images', sha256s),
    )
    this.#openingUploads = this.#openUploads()
  }

  static async open(options: OsUpdaterOptions): Promise<ImageStorage> {
    const storage = new ImageStorage(options)
    // A failure to open the uploads, such as a full disk, is retried later instead of stopping the updater, because
    // the updater must still run the health checks of a newly booted OS image.
    await storage.#openingUploads.catch(() => storage.#keep('uploads', []))
    return storage
  }

  /** Returns the uploads. If their directory could not be opened before, tries again. */
  uploads(): Promise<Uploads> {
    this.#openingUploads = this.#openingUploads.catch(() => this.#openUploads())
    return this.#openingUploads
  }

  stop(): Promise<void> {
    return this.#openingUploads.then((uploads) => uploads.stop()).catch(() => undefined)
  }

  #openUploads(): Promise<Uploads> {
    const { directory, content, root } = this.#options
    return Uploads.open({
      directory,
      content,
      similarFiles: () => slotFiles(root),
      keep: (sha256s) => this.#keep('uploads', sha256s),
    })
  }

  /** Records the files that one user needs. Unneeded files are released only after all three users have reported. */
  async #keep(user: StorageUser, sha256s: readonly string[]): Promise<void> {
    const { content, log } = this.#options
    this.#neededFiles[user] = sha256s

    const { images, uploads, layers } = this.#neededFiles
    if (images === undefined || uploads === undefined || layers === undefined) return

    await content.keep(Object.values(this.#neededFiles).flat(), 'os').catch((error: unknown) => {
      log('warn', 'slots.not-cleared', { message: String(error) })
    })
  }
}

type StorageUser = 'images' | 'uploads' | 'layers'

/** The public members are arrow functions, so that they can be passed as callbacks. */
class RunningOsUpdater implements OsUpdater {
  readonly #options: OsUpdaterOptions
  readonly #shell: Shell
  readonly #storage: ImageStorage
  readonly #stopController = new AbortController()

  /** Resolves when the search for the slot engine has ended. The search continues while the slots are unreadable. */
  readonly #engineSearch: Promise<void>
  /** Resolves after the first attempt to find the slot engine, even if that attempt has failed. */
  readonly #firstDetection = Promise.withResolvers<void>()
  #slotKind: SlotKind = 'none'
  #engine: SlotEngine | null = null
  #slotError: SlotError | null = null
  #slotController: SlotController | null = null
  /** The latest spec, which is applied as soon as the slot engine has been found. */
  #spec: OsSpec | null = null

  /** Prepares OS images for rollouts one at a time, because they all use the same download directory. */
  readonly #offerQueue = new SerialQueue()
  readonly #progressBySource = new Map<string, string>()
  /** The configuration of the container image from which each file system image was last offered, by digest. */
  readonly #imageConfigs = new Map<string, ImageConfig | undefined>()

  constructor(options: OsUpdaterOptions, shell: Shell, storage: ImageStorage) {
    this.#options = options
    this.#shell = shell
    this.#storage = storage
    this.#engineSearch = this.#findEngineAndStart()
  }

  readonly apply: OsUpdater['apply'] = (spec) => {
    const { log } = this.#options
    this.#spec = spec
    this.#slotController?.apply(spec)

    const digests = spec.target?.images.map(({ digest }) => digest) ?? []
    this.#storage.keptImages
      .setRolloutImages(digests)
      .catch((error: unknown) => log('warn', 'slots.not-kept', { message: String(error) }))
  }

  readonly offer: OsUpdater['offer'] = (request, signal) => {
    const offerSignal = AbortSignal.any([signal, this.#stopController.signal])
    return this.#offerQueue.run(() =>
      this.#prepareOffer(request, offerSignal).finally(() => this.#progressBySource.clear()),
    )
  }

  readonly progressOf: OsUpdater['progressOf'] = (source) => this.#progressBySource.get(source) ?? null

  readonly warnings: OsUpdater['warnings'] = async ({ images }) => {
    const runningImage = filesInRoot(this.#options.root)
    const usesFileSystemImages = this.#slotKind === 'kairos' || this.#slotKind === 'none'
    if (!usesFileSystemImages) return []

    const warnings: string[] = []
    for (const { digest, size } of images) {
      if (size === null) {
        warnings.push(...(await unreadImageWarnings(runningImage)))
        continue
      }

      // A prepared image is missing from the store only if the machines run it already.
      const path = await this.#options.content.find(digest)
      const newImage = path === null ? runningImage : filesInImage(path)
      if (path !== null) warnings.push(...(await upgradeWarnings(runningImage, newImage)))

      const config = this.#imageConfigs.get(digest)
      if (config !== undefined) warnings.push(...(await instructionWarnings(config, newImage)))
    }
    return [...new Set(warnings)]
  }

  readonly checkSize: OsUpdater['checkSize'] = async ({ digest, size, arch }) => {
    await this.#firstDetection.promise
    const isForThisMachine = arch === null || arch === platformArchitecture()
    if (isForThisMachine && size !== null) await this.#engine?.checkSize?.(digest, size)
  }

  readonly conversions: OsUpdater['conversions'] = () => this.#storage.conversions.known

  readonly beginUpload: OsUpdater['beginUpload'] = async (request, isOnPeer) => {
    const { os, log } = this.#options
    if (request.form !== 'app') {
      await this.#firstDetection.promise
      if (this.#slotError !== null) throw this.#slotError
      validateUpload(request, { kind: this.#slotKind, keys: parseSigningKeys(os) })
    }

    log('info', 'slots.upload', { sha256: request.sha256, size: request.size })
    const uploads = await this.#storage.uploads()
    return await uploads.begin(request, isOnPeer)
  }

  readonly addToUpload: OsUpdater['addToUpload'] = async (chunk, compressed) =>
    (await this.#storage.uploads()).add(chunk, compressed)

  readonly compareBlocks: OsUpdater['compareBlocks'] = async (chunk, compressed) =>
    (await this.#storage.uploads()).compare(chunk, compressed)

  readonly stop: OsUpdater['stop'] = async () => {
    this.#stopController.abort(new Error('the daemon stops'))
    await Promise.all([this.#engineSearch, this.#offerQueue.idle(), this.#storage.stop()])
    await this.#slotController?.stop()
  }

  /** Finds this machine's slot engine, and starts the controller that performs the steps of an upgrade with it. */
  async #findEngineAndStart(): Promise<void> {
    const options = this.#options
    const { directory, root, os, log } = options
    const { signal } = this.#stopController

    const foundEngine = await findSlotEngine({ shell: this.#shell, stateDirectory: directory, root }, os, {
      signal,
      ...(options.retryDelayMs === undefined ? {} : { retryDelayMs: options.retryDelayMs }),
      onError: (error) => {
        this.#slotError = error
        log('warn', 'slots.unreadable', { message: error.message, hint: error.hint })
        options.onObserved(unreadableOsState(os.slots, error))
        this.#firstDetection.resolve()
      },
    })
    this.#slotError = null

    if (foundEngine === null) {
      if (!signal.aborted) options.onObserved(null)
    } else {
      this.#slotKind = foundEngine.kind
      this.#engine = foundEngine.engine
      this.#slotController = createSlotController(
        foundEngine,
        this.#shell,
        this.#storage.conversions,
        options,
      )
      if (this.#spec !== null) this.#slotController.apply(this.#spec)
    }
    this.#firstDetection.resolve()
  }

  /** Prepares the images of an upgrade, checks that they fit, and keeps them for the other machines. */
  async #prepareOffer(request: OfferRequest, signal: AbortSignal): Promise<ImageOffer> {
    const { log } = this.#options
    await this.#firstDetection.promise
    if (this.#slotError !== null) throw this.#slotError

    const configs: ImageConfig[] = []
    const imageOffer = await offerImage(request, {
      onConfig: (config) => configs.push(config),
      onProgress: (step) => this.#progressBySource.set(request.source, step),
      ...this.#offerOptions(signal),
    })

    for (const [index, image] of imageOffer.images.entries()) {
      await this.checkSize(image)
      this.#imageConfigs.set(image.digest, configs[index])
    }
    await this.#storage.keptImages.addOfferedImages(imageOffer.images.map(({ digest }) => digest))

    log('info', 'slots.offered', { source: request.source, images: imageOffer.images.length })
    for (const message of await this.warnings(imageOffer)) log('warn', 'slots.image-warning', { message })
    return imageOffer
  }

  #offerOptions(signal: AbortSignal): OfferOptions {
    const { directory, env, os, content, findBundledImage } = this.#options
    const { conversions, layerCache } = this.#storage

    return {
      kind: this.#slotKind,
      directory,
      env,
      registries: os.registries,
      content,
      conversions,
      layerCache,
      signal,
      ...(findBundledImage === undefined ? {} : { findBundledImage }),
      findUpload: async (sha256) => (await this.#storage.uploads()).finishedFile(sha256, signal),
      keys: parseSigningKeys(os),
      ...(COMMIT_BASED_KINDS.has(this.#slotKind) ? { pin: (ref) => pinBranch(this.#shell, ref) } : {}),
    }
  }
}

function createSlotController(
  { engine, kind }: FoundEngine,
  shell: Shell,
  conversions: Conversions,
  options: OsUpdaterOptions,
): SlotController {
  const { directory, root, env, os, drainer, content, onObserved, log } = options
  log('info', 'slots.found', { engine: kind })

  const ensure = (artefact: Artefact, ensureOptions: EnsureOptions) =>
    content.ensure(artefact, { ...ensureOptions, similarFiles: slotFiles(root) })

  const fetchDefaults = { directory: join(directory, 'images'), env, keys: parseSigningKeys(os), ensure }

  return new SlotController({
    engine,
    name: kind,
    embeddedCloudConfig: options.embeddedCloudConfig,
    isBroken: options.isBroken,
    backUp: options.backUp,
    levelsOf: trackSlotLevels(directory, options.isNew === true),
    directory,
    drainer,
    prepare: async (target, signal, onProgress) => {
      using delayed = delayMissingImage(onProgress)
      const fetchOptions = { ...fetchDefaults, signal, progress: delayed.onProgress }
      if (kind !== 'kairos') return await fetchForUpdateTool(target, kind, fetchOptions)
      const image = await fetchImage(target, fetchOptions)
      await conversions.copyRecordsOf(target.images.map(({ digest }) => digest))
      return image
    },
    reboot: () => rebootMachine(engine, shell, root),
    stagedImageError: () =>
      stagedImageError(engine, {
        shell,
        mountPoint: join(options.markerDirectory, 'new-root'),
        level: options.formatLevel?.(),
        log,
      }),
    health: startHealthChecks({ ...os.health, env: outboundVariables(process.env) }),
    onObserved,
    log,
  })
}

/**
 * Lists the installed OS image files, whose blocks need not be transferred again for a new image. The list is empty on
 * systems without the Kairos layout, which do not store their images as files.
 */
function slotFiles(root: string): string[] {
  const { active, passive } = toKairosLayout(KAIROS_PATHS)
  return [active, passive].map((path) => join(root, path)).filter((path) => existsSync(path))
}

const parseSigningKeys = ({ keys }: OsUpdaterOptions['os']): MinisignKey[] =>
  keys.flatMap((text) => parseSigningKey(text) ?? [])
