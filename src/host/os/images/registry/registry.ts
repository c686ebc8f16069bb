/**
 * Pulls container images from a registry (opencontainers/distribution-spec). Interrupted downloads resume,
 * even after a daemon restart.
 */
import { existsSync } from 'node:fs'
import { mkdir, open, rename, rm, stat } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { backOffMs } from '../../../../core/base/back-off.ts'
import { errorCode, errorText } from '../../../../core/base/error-text.ts'
import { sha256Hex } from '../../../base/files/checksum.ts'
import { connectionFailureReason } from '../../../base/outbound/failure-reason.ts'
import { SlotError } from '../../slot-engine.ts'
import { hexDigestOf, type OciDescriptor } from '../oci.ts'
import { findRegistrySettings, RegistryClient, RegistryError, readBounded } from './authentication.ts'
import { digestMismatchError, type ImageBlobs, requireSmallDocument, verifyBlobFile } from './blobs.ts'
import {
  DEFAULT_REGISTRY_SETTINGS,
  DOCKER_HUB,
  type ImageReference,
  type RegistrySettings,
} from './reference.ts'

export interface RegistryOptions {
  readonly reference: ImageReference
  /** The settings of registries and mirrors, keyed by host. */
  readonly registries: ReadonlyMap<string, RegistrySettings>
  /** The directory for image layers pulled from the registry. It persists, so that pulls resume after a restart. */
  readonly workDirectory: string
  readonly env: Readonly<Record<string, string | undefined>>
  readonly signal: AbortSignal
  readonly backoffMs?: number
}

const ACCEPTED_MEDIA_TYPES = [
  'application/vnd.oci.image.index.v1+json',
  'application/vnd.oci.image.manifest.v1+json',
  'application/vnd.docker.distribution.manifest.list.v2+json',
  'application/vnd.docker.distribution.manifest.v2+json',
].join(', ')
/** A registry download is abandoned after this many consecutive attempts that fail without receiving data. */
const ATTEMPTS_MAX = 4
const RETRY_BACKOFF_MS = 1_000
/** The longest Retry-After to wait for. A longer delay is reported as an error: Docker Hub's can last for hours. */
const RETRY_DELAY_MAX_MS = 5 * 60_000

/** Talos and containerd write a mirror as HOST/v2/PROJECT, but a project can also have the name v2. */
const mirrorPaths = (mirror: string): ReadonlySet<string> =>
  new Set([mirror.replace(/^([^/]+)\/v2(?=\/|$)/, '$1'), mirror])

export function registryBlobs(options: RegistryOptions): ImageBlobs {
  return new RegistryBlobs(options)
}

/** Downloads the blobs of one image, from the registry's mirror if it has them, and otherwise from the registry. */
class RegistryBlobs implements ImageBlobs {
  readonly name: string
  readonly #options: RegistryOptions
  readonly #client: RegistryClient
  /** The hosts to try, in order. The registry itself is always last. */
  readonly #hosts: string[]
  /** Whether a mirror accepted the latest request, so that a broken or wrong response body is the mirror's fault. */
  #isFromMirror = false
  /** Whether a mirror has accepted any request. The registry may have completed a layer that the mirror began. */
  #hasUsedMirror = false

  constructor(options: RegistryOptions) {
    const { reference, registries, env, signal } = options
    const { registry, repository, target, digest } = reference
    const { mirror, caFile } = registries.get(registry) ?? DEFAULT_REGISTRY_SETTINGS

    this.name = `${registry}/${repository}${digest === null ? `:${target}` : `@${digest}`}`
    this.#options = options
    this.#hosts = mirror === null ? [registry] : [...mirrorPaths(mirror), registry]
    this.#client = new RegistryClient({ registries, caFile, env, signal })
  }

  readonly root: ImageBlobs['root'] = () => this.#bypassingDamagedMirror(() => this.#fetchRoot())

  readonly document: ImageBlobs['document'] = (descriptor) =>
    this.#bypassingDamagedMirror(() => this.#fetchDocument(descriptor))

  readonly file: ImageBlobs['file'] = (descriptor, onBytes) =>
    this.#bypassingDamagedMirror(() => this.#fetchLayer(descriptor, onBytes))

  /** Runs an action. If a mirror sent a bad response, stops using the mirror and runs the action again. */
  async #bypassingDamagedMirror<T>(action: () => Promise<T>): Promise<T> {
    try {
      return await action()
    } catch (error) {
      if (!this.#mayBeMirrorFault(error)) throw error

      // Keep only the last host, which is the registry itself.
      this.#hosts.splice(0, this.#hosts.length - 1)
      return await action()
    }
  }

  #mayBeMirrorFault(error: unknown): boolean {
    if (!(error instanceof SlotError) || this.#hosts.length === 1) return false
    if (error.code === 'MUSTER_E_SLOT_DIGEST') return this.#hasUsedMirror
    return error.code === 'MUSTER_E_SLOT_SOURCE' && this.#isFromMirror
  }

  async #fetchRoot(): Promise<Uint8Array> {
    const { target, digest } = this.#options.reference
    const bytes = await this.#getBytes(`manifests/${target}`, { accept: ACCEPTED_MEDIA_TYPES })

    const actualDigest = `sha256:${sha256Hex(bytes)}`
    if (digest !== null && actualDigest !== digest) throw digestMismatchError(this.name, digest)
    return bytes
  }

  async #fetchDocument(descriptor: OciDescriptor): Promise<Uint8Array> {
    requireSmallDocument(descriptor, this.name)
    const isManifest = /(manifest|index)/.test(descriptor.mediaType ?? '')
    const path = isManifest ? `manifests/${descriptor.digest}` : `blobs/${descriptor.digest}`
    const bytes = await this.#getBytes(path, isManifest ? { accept: ACCEPTED_MEDIA_TYPES } : {})

    const actualDigest = `sha256:${sha256Hex(bytes)}`
    if (actualDigest !== descriptor.digest) throw digestMismatchError(this.name, descriptor.digest)
    return bytes
  }

  /** Returns the path of a verified layer, after downloading whatever part of it is not cached. */
  async #fetchLayer(descriptor: OciDescriptor, onBytes?: (bytes: number) => void): Promise<string> {
    const { workDirectory } = this.#options
    const path = join(workDirectory, hexDigestOf(descriptor))
    if (existsSync(path)) {
      // Verify the cached layer again, because a power cut may have truncated it.
      const isIntact = await verifyBlobFile(path, descriptor).then(
        () => true,
        () => false,
      )
      if (isIntact) return path
      await rm(path)
    }

    await mkdir(workDirectory, { recursive: true, mode: 0o700 })
    const partPath = `${path}.part`
    let resumeOffset = existsSync(partPath) ? (await stat(partPath)).size : 0
    if (resumeOffset > descriptor.size) {
      await rm(partPath)
      resumeOffset = 0
    }

    await this.#downloadRest(descriptor, partPath, resumeOffset, onBytes)

    try {
      await verifyBlobFile(partPath, descriptor)
    } catch (error) {
      await rm(partPath, { force: true })
      // The earlier part may come from a damaged mirror, or may have been corrupted by a power cut.
      if (resumeOffset > 0) return await this.#fetchLayer(descriptor, onBytes)
      throw error
    }

    await rename(partPath, path)
    return path
  }

  /** Completes a partial file that has `offset` bytes. Each retry resumes where the previous attempt ended. */
  #downloadRest(
    { digest, size }: OciDescriptor,
    partPath: string,
    offset: number,
    onBytes?: (bytes: number) => void,
  ): Promise<void> {
    let receivedBytes = offset

    const download = async (): Promise<void> => {
      if (receivedBytes === size) return

      const range: Record<string, string> = receivedBytes > 0 ? { range: `bytes=${receivedBytes}-` } : {}
      const response = await this.#getFromAnyHost(`blobs/${digest}`, range)
      // A server that ignores the range sends the whole layer.
      if (response.statusCode === 200) receivedBytes = 0

      await saveResponse(response, partPath, receivedBytes, size, (count) => {
        receivedBytes += count
        onBytes?.(receivedBytes)
      })
      if (receivedBytes < size) throw new RegistryError('the connection broke', false)
    }

    return this.#withRetries(`a layer of ${this.name}`, download, () => receivedBytes)
  }

  #getBytes(path: string, headers: Record<string, string>): Promise<Uint8Array> {
    return this.#withRetries(this.name, async () => readBounded(await this.#getFromAnyHost(path, headers)))
  }

  /** Retries an action with back-off. The count of failures starts again whenever `progress` has increased. */
  async #withRetries<T>(subject: string, action: () => Promise<T>, progress = () => 0): Promise<T> {
    const { signal, backoffMs = RETRY_BACKOFF_MS } = this.#options
    let failures = 0
    for (;;) {
      const progressBefore = progress()
      try {
        return await action()
      } catch (error) {
        signal.throwIfAborted()
        if (!(error instanceof RegistryError)) throw error

        failures = progress() > progressBefore ? 1 : failures + 1
        const requestedDelayMs = error.retryDelayMs ?? 0
        const givesUp = error.isFinal || failures >= ATTEMPTS_MAX || requestedDelayMs > RETRY_DELAY_MAX_MS
        if (givesUp) throw downloadError(subject, error)

        const delayMs = Math.max(requestedDelayMs, backOffMs(failures + 1, backoffMs))
        await sleep(delayMs, undefined, { signal })
      }
    }
  }

  /** Returns the response of the first host that succeeds, or throws an error that combines those of all hosts. */
  async #getFromAnyHost(path: string, headers: Record<string, string>): Promise<IncomingMessage> {
    const errors: string[] = []
    const delays: number[] = []
    let isFinal = true
    let isRateLimited = false
    this.#isFromMirror = false

    for (const host of this.#hosts) {
      try {
        const response = await this.#getFromHost(host, path, headers)
        this.#isFromMirror = host !== this.#options.reference.registry
        this.#hasUsedMirror ||= this.#isFromMirror
        return response
      } catch (error) {
        if (!(error instanceof RegistryError)) throw error
        isFinal &&= error.isFinal
        isRateLimited ||= error.isRateLimited
        errors.push(`${host}: ${error.message}`)
        if (error.retryDelayMs !== null) delays.push(error.retryDelayMs)
      }
    }

    throw new RegistryError(errors.join('; '), isFinal, {
      retryDelayMs: delays.length === 0 ? null : Math.min(...delays),
      isRateLimited,
    })
  }

  #getFromHost(host: string, path: string, headers: Record<string, string>): Promise<IncomingMessage> {
    const { reference, registries } = this.#options

    // A mirror may serve images under a path prefix, as Harbor's proxy projects do.
    const [domain = '', ...prefixSegments] = host.split('/')
    const repository = [...prefixSegments, reference.repository].join('/')
    const scheme = findRegistrySettings(registries, domain).isPlainHttp ? 'http' : 'https'

    // The `ns` query parameter tells a mirror which upstream registry has the image, as in containerd.
    const upstream = reference.registry === DOCKER_HUB ? 'docker.io' : reference.registry
    const query = host === reference.registry ? '' : `?ns=${upstream}`

    return this.#client.get(`${scheme}://${domain}/v2/${repository}/${path}${query}`, headers, repository)
  }
}

async function saveResponse(
  response: IncomingMessage,
  path: string,
  start: number,
  size: number,
  onBytes: (count: number) => void,
): Promise<void> {
  let totalBytes = start
  const file = await open(path, start === 0 ? 'w' : 'a', 0o600)
  try {
    for await (const chunk of response) {
      const bytes = chunk as Uint8Array
      totalBytes += bytes.length
      if (totalBytes > size) {
        throw new RegistryError('the registry sent more bytes than the layer’s declared size', true)
      }
      await file.writeFile(bytes).catch((error: unknown) => {
        throw diskError(path, error)
      })
      // Report progress only after the bytes are written to the file, because a retry resumes from the reported offset.
      onBytes(bytes.length)
    }
  } catch (error) {
    if (error instanceof RegistryError || error instanceof SlotError) throw error
    throw new RegistryError(error instanceof Error ? connectionFailureReason(error) : String(error), false, {
      cause: error,
    })
  } finally {
    await file.close()
  }
}

function diskError(path: string, error: unknown): SlotError {
  const isFull = ['ENOSPC', 'EDQUOT'].includes(errorCode(error) ?? '')
  return new SlotError(
    isFull ? 'MUSTER_E_SLOT_SPACE' : 'MUSTER_E_SLOT_IO',
    `${path} cannot be written: ${errorText(error)}`,
    isFull
      ? 'free some space on that file system; muster keeps the partial download'
      : 'check `dmesg` for disk errors',
    { cause: error },
  )
}

const downloadError = (subject: string, failure: RegistryError): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_SOURCE',
    `cannot download ${subject}: ${failure.message}`,
    failure.isRateLimited
      ? 'the registry is rate-limiting requests: try again later to resume the download. To avoid the limit, configure credentials or a mirror in os.registries'
      : 'check the reference, credentials, CA and proxy (os.registries), and try again; muster then resumes the download',
    { cause: failure },
  )
