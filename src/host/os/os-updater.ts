/** Performs this machine's steps of an OS upgrade, and prepares OS images for rollouts. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Artefact } from '../../core/file-sources.ts'
import { type Conversion, conversionSchema } from '../../core/os/conversions.ts'
import type { OsFacts, OsOrder } from '../../core/plan/os.ts'
import { makeDirectoryDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import type { WriteLog } from '../base/log/log.ts'
import { outboundVariables } from '../base/outbound/settings.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import type { NodeDrainer } from '../distribution/node-drainer.ts'
import type { Content, EnsureOptions } from '../downloads/content.ts'
import { type FoundEngine, searchEngine, unreadable } from './engines/find-engine.ts'
import { KAIROS_PATHS, layoutOf } from './engines/kairos/layout.ts'
import { pinBranch } from './engines/ostree.ts'
import { unreadImageWarnings, upgradeWarnings } from './images/content-checks.ts'
import { filesInImage, filesInRoot } from './images/image-files.ts'
import { type MinisignKey, parseSigningKey } from './images/minisign.ts'
import { instructionWarnings } from './images/not-carried.ts'
import { type ImageConfig, platformArchitecture } from './images/oci.ts'
import type { RegistrySettings } from './images/registry/reference.ts'
import type { CarriedConfig } from './rollout-step/actions.ts'
import { noteStarted } from './rollout-step/failed-start.ts'
import { startHealthChecks } from './rollout-step/health-checks.ts'
import { rebootMachine } from './rollout-step/reboot.ts'
import { stagedImageError } from './rollout-step/staged-image-check.ts'
import { type Shell, systemShell } from './shell.ts'
import { SlotController } from './slot-controller.ts'
import type { SlotEngine, SlotError } from './slot-engine.ts'
import { trackSlotLevels } from './slot-levels.ts'
import type { HealthSettings, SlotKind, SlotsSettings } from './slot-settings.ts'
import { Conversions } from './sources/conversions.ts'
import { fetchForSystem, fetchImage } from './sources/fetch-image.ts'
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
import type { UploadPiece, UploadRequest } from './sources/upload-requests.ts'
import { Uploads } from './sources/uploads.ts'

export interface OsUpdaterOptions {
  readonly carried?: CarriedConfig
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
  readonly notes: string
  readonly drainer: NodeDrainer
  readonly isBroken?: () => boolean
  readonly content: Pick<Content, 'ensure' | 'adoptLocal' | 'adoptPart' | 'find' | 'keep'>
  readonly peers: ImagePeers
  readonly bundled?: OfferOptions['bundled']
  /** Receives the OS status, or null if this machine has no supported A/B update mechanism. */
  onFacts(facts: OsFacts | null): void
  /** Whether this is the first time that muster runs on this machine. */
  readonly isNew?: boolean
  /** Returns the cluster's format level, which the muster version in a new image must support. */
  level?(): number
  readonly againMs?: number
  readonly log: WriteLog
}

type SizedImage = Pick<ImageOffer['images'][number], 'digest' | 'size' | 'arch'>

export interface OsUpdater {
  /** Requests the next action of an OS upgrade on this machine. The action waits until the slot status can be read. */
  apply(spec: OsOrder): void
  offer(request: OfferRequest, signal: AbortSignal): Promise<ImageOffer>
  /** Describes the current step of the conversion of this source, or returns null if it is not being converted. */
  progressOf(source: string): string | null
  warnings(imageOffer: ImageOffer): Promise<string[]>
  /** Throws if the image is for this machine's architecture, and is larger than its slots. */
  checkSize(image: SizedImage): Promise<void>
  conversions(): readonly Conversion[]
  /** Starts or resumes a file upload. Like `addToUpload`, returns the number of bytes received so far. */
  beginUpload(request: UploadRequest, isOnPeer: () => Promise<boolean>): Promise<number>
  addToUpload(chunk: UploadPiece, compressed: Uint8Array): Promise<number>
  compareBlocks: Uploads['compare']
  stop(): Promise<void>
}

/** The OSTree-based update mechanisms, for which a branch name can be pinned to a commit. */
const COMMIT_BASED_KINDS: ReadonlySet<SlotKind> = new Set(['ostree', 'rpm-ostree', 'atomic'])

export async function startOsUpdater(options: OsUpdaterOptions): Promise<OsUpdater> {
  noteStarted(options.root)
  const { directory, env, os, content, peers, log } = options
  const shell = systemShell({ env: { ...process.env, ...env }, notes: options.notes, root: options.root })
  // Sync the new directory, so that a power cut cannot lose it together with the upgrade state inside.
  await makeDirectoryDurably(directory)
  const needed: Partial<Record<'images' | 'uploads' | 'layers', readonly string[]>> = {}

  const keep = async (what: keyof typeof needed, sha256s: readonly string[]): Promise<void> => {
    needed[what] = sha256s
    if (needed.images === undefined || needed.uploads === undefined || needed.layers === undefined) return
    await content.keep(Object.values(needed).flat(), 'os').catch((error: unknown) => {
      log('warn', 'slots.not-cleared', { message: String(error) })
    })
  }

  const installed = readJsonFile(join(options.root, layoutOf(KAIROS_PATHS).conversion), conversionSchema)
  const conversions = new Conversions(join(directory, 'conversions.json'), peers, installed)
  const layerCache = new LayerCache({
    path: join(directory, 'layers.json'),
    content,
    fetch: peers.fetch,
    keep: (sha256s) => keep('layers', sha256s),
    log,
  })
  const kept = new KeptImages(join(directory, 'kept.json'), (sha256s) => void keep('images', sha256s))

  // Opens the directory for uploaded images. A failure, such as a full disk, is retried later instead of stopping the
  // updater, because the updater must still run the health checks of a newly booted OS image.
  const openUploads = () =>
    Uploads.open({
      directory,
      content,
      similar: () => slotFiles(options.root),
      keep: (sha256s) => keep('uploads', sha256s),
    })

  let opening = openUploads()
  await opening.catch(() => keep('uploads', []))

  const uploads = (): Promise<Uploads> => {
    opening = opening.catch(openUploads)
    return opening
  }

  const stopping = new AbortController()
  let kind: SlotKind = 'none'
  let engine: SlotEngine | null = null
  let slotError: SlotError | null = null
  let slots: SlotController | null = null
  let ordered: OsOrder | null = null
  const detected = Promise.withResolvers<void>()

  const search = async (): Promise<void> => {
    const found = await searchEngine({ shell, stateDirectory: directory, root: options.root }, os, {
      signal: stopping.signal,
      ...(options.againMs === undefined ? {} : { againMs: options.againMs }),
      onError: (error) => {
        slotError = error
        log('warn', 'slots.unreadable', { message: error.message, hint: error.hint })
        options.onFacts(unreadable(os.slots, error))
        detected.resolve()
      },
    })
    slotError = null
    if (found === null) {
      if (!stopping.signal.aborted) options.onFacts(null)
    } else {
      kind = found.kind
      engine = found.engine
      slots = createSlotController(found, shell, conversions, options)
      if (ordered !== null) slots.apply(ordered)
    }
    detected.resolve()
  }

  const searching = search()
  /** The configuration of the container image from which each file system image was last offered, by digest. */
  const configs = new Map<string, ImageConfig | undefined>()

  const warnings = async ({ images }: ImageOffer): Promise<string[]> => {
    const found: string[] = []
    const running = filesInRoot(options.root)
    for (const { digest, size } of kind === 'kairos' || kind === 'none' ? images : []) {
      if (size === null) {
        found.push(...(await unreadImageWarnings(running)))
        continue
      }
      // A prepared image is missing from the store only if the machines run it already.
      const path = await content.find(digest)
      const next = path === null ? running : filesInImage(path)
      if (path !== null) found.push(...(await upgradeWarnings(running, next)))
      const config = configs.get(digest)
      if (config !== undefined) found.push(...(await instructionWarnings(config, next)))
    }
    return [...new Set(found)]
  }

  const checkSize = async ({ digest, size, arch }: SizedImage): Promise<void> => {
    await detected.promise
    const isForThisMachine = arch === null || arch === platformArchitecture()
    if (isForThisMachine && size !== null) await engine?.checkSize?.(digest, size)
  }

  const progress = new Map<string, string>()
  const offers = new SerialQueue()

  const offer = async (request: OfferRequest, signal: AbortSignal): Promise<ImageOffer> => {
    await detected.promise
    if (slotError !== null) throw slotError
    const { registries } = os
    const read: ImageConfig[] = []
    const imageOffer = await offerImage(request, {
      onConfig: (config) => read.push(config),
      onProgress: (step) => progress.set(request.source, step),
      kind,
      directory,
      env,
      registries,
      content,
      conversions,
      layerCache,
      signal,
      ...(options.bundled === undefined ? {} : { bundled: options.bundled }),
      uploaded: async (sha256) => (await uploads()).whole(sha256, signal),
      keys: signingKeysOf(os),
      ...(COMMIT_BASED_KINDS.has(kind) ? { pin: (ref) => pinBranch(shell, ref) } : {}),
    })
    for (const [index, image] of imageOffer.images.entries()) {
      await checkSize(image)
      configs.set(image.digest, read[index])
    }
    await kept.offer(imageOffer.images.map(({ digest }) => digest))
    log('info', 'slots.offered', { source: request.source, images: imageOffer.images.length })
    for (const message of await warnings(imageOffer)) log('warn', 'slots.image-warning', { message })
    return imageOffer
  }

  return {
    warnings,
    checkSize,
    apply: (spec) => {
      ordered = spec
      slots?.apply(spec)
      kept
        .order(spec.target?.images.map(({ digest }) => digest) ?? [])
        .catch((error: unknown) => log('warn', 'slots.not-kept', { message: String(error) }))
    },
    // Prepare OS images for rollouts one at a time, because they all use the same download directory.
    offer: (request, signal) => {
      const until = AbortSignal.any([signal, stopping.signal])
      return offers.run(() => offer(request, until).finally(() => progress.clear()))
    },
    progressOf: (source) => progress.get(source) ?? null,
    conversions: () => conversions.known,
    beginUpload: async (request, isOnPeer) => {
      if (request.form !== 'app') {
        await detected.promise
        if (slotError !== null) throw slotError
        validateUpload(request, { kind, keys: signingKeysOf(os) })
      }
      log('info', 'slots.upload', { sha256: request.sha256, size: request.size })
      return await (await uploads()).begin(request, isOnPeer)
    },
    addToUpload: async (chunk, compressed) => (await uploads()).add(chunk, compressed),
    compareBlocks: async (chunk, compressed) => (await uploads()).compare(chunk, compressed),
    stop: async () => {
      stopping.abort(new Error('the daemon stops'))
      await Promise.all([
        searching,
        offers.idle(),
        opening.then((open) => open.stop()).catch(() => undefined),
      ])
      await slots?.stop()
    },
  }
}

function createSlotController(
  { engine, kind }: FoundEngine,
  shell: Shell,
  conversions: Conversions,
  options: OsUpdaterOptions,
): SlotController {
  const { directory, root, env, os, drainer, content, onFacts, log } = options
  log('info', 'slots.found', { engine: kind })

  const ensure = (artefact: Artefact, ensureOptions: EnsureOptions) =>
    content.ensure(artefact, { ...ensureOptions, similar: slotFiles(root) })

  const fetchDefaults = { directory: join(directory, 'images'), env, keys: signingKeysOf(os), ensure }

  return new SlotController({
    engine,
    name: kind,
    carried: options.carried,
    isBroken: options.isBroken,
    levelsOf: trackSlotLevels(directory, options.isNew === true),
    directory,
    drainer,
    prepare: async (target, signal, onProgress) => {
      using delayed = delayMissingImage(onProgress)
      const fetchOptions = { ...fetchDefaults, signal, progress: delayed.onProgress }
      if (kind !== 'kairos') return await fetchForSystem(target, kind, fetchOptions)
      const image = await fetchImage(target, fetchOptions)
      await conversions.copyRecordsOf(target.images.map(({ digest }) => digest))
      return image
    },
    reboot: () => rebootMachine(engine, shell, root),
    stagedImageError: () =>
      stagedImageError(engine, {
        shell,
        point: join(options.notes, 'new-root'),
        level: options.level?.(),
        log,
      }),
    health: startHealthChecks({ ...os.health, env: outboundVariables(process.env) }),
    onFacts,
    log,
  })
}

/**
 * Lists the installed OS image files, whose blocks need not be transferred again for a new image. The list is empty on
 * systems without the Kairos layout, which do not store their images as files.
 */
function slotFiles(root: string): string[] {
  const { active, passive } = layoutOf(KAIROS_PATHS)
  return [active, passive].map((path) => join(root, path)).filter((path) => existsSync(path))
}

const signingKeysOf = ({ keys }: OsUpdaterOptions['os']): MinisignKey[] =>
  keys.flatMap((text) => parseSigningKey(text) ?? [])
