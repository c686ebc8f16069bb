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
import { reasonOf } from '../../../base/outbound/failure-reason.ts'
import { SlotError, type SlotErrorCode } from '../../slot-engine.ts'
import { hexDigestOf, type OciDescriptor } from '../oci.ts'
import { authenticatedRequests, RegistryError, readBounded, settingsOf } from './authentication.ts'
import { checkFile, damaged, type ImageBlobs, requireSmall } from './blobs.ts'
import { DOCKER_HUB, type ImageReference, PLAIN_REGISTRY, type RegistrySettings } from './reference.ts'

export interface RegistryOptions {
  readonly reference: ImageReference
  /** The settings of registries and mirrors, keyed by host. */
  readonly registries: ReadonlyMap<string, RegistrySettings>
  /** The directory for image layers pulled from the registry. It persists, so that pulls resume after a restart. */
  readonly work: string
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

const BAD_RESPONSE_CODES: ReadonlySet<SlotErrorCode> = new Set([
  'MUSTER_E_SLOT_DIGEST',
  'MUSTER_E_SLOT_SOURCE',
])

/** Talos and containerd write a mirror as HOST/v2/PROJECT, but a project can also have the name v2. */
const mirrorPaths = (mirror: string): ReadonlySet<string> =>
  new Set([mirror.replace(/^([^/]+)\/v2(?=\/|$)/, '$1'), mirror])

export function registryBlobs(options: RegistryOptions): ImageBlobs {
  const { reference, registries, work, env, signal } = options
  const { registry, repository, target, digest } = reference
  const name = `${registry}/${repository}${digest === null ? `:${target}` : `@${digest}`}`
  const { mirror, caFile } = registries.get(registry) ?? PLAIN_REGISTRY
  const hosts = mirror === null ? [registry] : [...mirrorPaths(mirror), registry]
  const send = authenticatedRequests({ registries, caFile, env, signal })

  /** The `ns` query parameter tells a mirror which upstream registry has the image, as in containerd. */
  const upstreamQuery = `?ns=${registry === DOCKER_HUB ? 'docker.io' : registry}`

  /** Whether a mirror accepted the latest request, so that a broken or wrong response body is the mirror's fault. */
  let isFromMirror = false

  const withoutDamagedMirror = async <T>(action: () => Promise<T>): Promise<T> => {
    try {
      return await action()
    } catch (error) {
      const isDamaged = error instanceof SlotError && BAD_RESPONSE_CODES.has(error.code)
      if (!isDamaged || !isFromMirror) throw error
      hosts.splice(0, hosts.length - 1)
      return await action()
    }
  }

  const get = async (path: string, headers: Record<string, string>): Promise<IncomingMessage> => {
    const errors: string[] = []
    const delays: number[] = []
    let isFinal = true
    let isRateLimited = false
    isFromMirror = false

    for (const host of hosts) {
      try {
        // A mirror may serve images under a path prefix, as Harbor's proxy projects do.
        const [domain = '', ...prefixSegments] = host.split('/')
        const name = [...prefixSegments, repository].join('/')
        const scheme = settingsOf(registries, domain).isPlainHttp ? 'http' : 'https'
        const url = `${scheme}://${domain}/v2/${name}/${path}${host === registry ? '' : upstreamQuery}`
        const response = await send(url, headers, name)
        isFromMirror = host !== registry
        return response
      } catch (error) {
        if (!(error instanceof RegistryError)) throw error
        isFinal &&= error.isFinal
        isRateLimited ||= error.isRateLimited
        errors.push(`${host}: ${error.message}`)
        if (error.restMs !== null) delays.push(error.restMs)
      }
    }

    throw new RegistryError(errors.join('; '), isFinal, {
      restMs: delays.length === 0 ? null : Math.min(...delays),
      isRateLimited,
    })
  }

  const withRetries = async <T>(
    subject: string,
    action: () => Promise<T>,
    progress = () => 0,
  ): Promise<T> => {
    let failures = 0
    for (;;) {
      const progressBefore = progress()
      try {
        return await action()
      } catch (error) {
        signal.throwIfAborted()
        if (!(error instanceof RegistryError)) throw error

        failures = progress() > progressBefore ? 1 : failures + 1
        const retryDelayMs = error.restMs ?? 0
        if (error.isFinal || failures >= ATTEMPTS_MAX || retryDelayMs > RETRY_DELAY_MAX_MS)
          throw downloadError(subject, error)
        await sleep(
          Math.max(retryDelayMs, backOffMs(failures + 1, options.backoffMs ?? RETRY_BACKOFF_MS)),
          undefined,
          {
            signal,
          },
        )
      }
    }
  }

  const getDocument = (path: string, headers: Record<string, string>): Promise<Uint8Array> =>
    withRetries(name, async () => readBounded(await get(path, headers)))

  const file: ImageBlobs['file'] = async (descriptor, onBytes) => {
    const hex = hexDigestOf(descriptor)
    const path = join(work, hex)
    if (existsSync(path)) {
      // Verify the cached layer again, because a power cut may have truncated it.
      const isIntact = await checkFile(path, descriptor).then(
        () => true,
        () => false,
      )
      if (isIntact) return path
      await rm(path)
    }

    await mkdir(work, { recursive: true, mode: 0o700 })
    const partPath = `${path}.part`
    let receivedBytes = existsSync(partPath) ? (await stat(partPath)).size : 0
    if (receivedBytes > descriptor.size) {
      await rm(partPath)
      receivedBytes = 0
    }
    const isResumed = receivedBytes > 0

    await withRetries(
      `a layer of ${name}`,
      async () => {
        if (receivedBytes === descriptor.size) return
        const range: Record<string, string> = receivedBytes > 0 ? { range: `bytes=${receivedBytes}-` } : {}
        const response = await get(`blobs/${descriptor.digest}`, range)
        if (response.statusCode === 200) receivedBytes = 0
        await saveResponse(response, partPath, receivedBytes, descriptor.size, (count) => {
          receivedBytes += count
          onBytes?.(receivedBytes)
        })
        if (receivedBytes < descriptor.size) throw new RegistryError('the connection broke', false)
      },
      () => receivedBytes,
    )

    try {
      await checkFile(partPath, descriptor)
    } catch (error) {
      await rm(partPath, { force: true })
      // The earlier part may come from a damaged mirror, or may have been corrupted by a power cut.
      if (isResumed) return await file(descriptor, onBytes)
      throw error
    }

    await rename(partPath, path)
    return path
  }

  const root = async (): Promise<Uint8Array> => {
    const bytes = await getDocument(`manifests/${target}`, { accept: ACCEPTED_MEDIA_TYPES })
    const actualDigest = `sha256:${sha256Hex(bytes)}`
    if (digest !== null && actualDigest !== digest) throw damaged(name, digest)
    return bytes
  }

  const document = async (descriptor: OciDescriptor): Promise<Uint8Array> => {
    requireSmall(descriptor, name)
    const isManifest = /(manifest|index)/.test(descriptor.mediaType ?? '')
    const path = isManifest ? `manifests/${descriptor.digest}` : `blobs/${descriptor.digest}`
    const bytes = await getDocument(path, isManifest ? { accept: ACCEPTED_MEDIA_TYPES } : {})
    const actualDigest = `sha256:${sha256Hex(bytes)}`
    if (actualDigest !== descriptor.digest) throw damaged(name, descriptor.digest)
    return bytes
  }

  return {
    name,
    root: () => withoutDamagedMirror(root),
    document: (descriptor) => withoutDamagedMirror(() => document(descriptor)),
    file: (descriptor, onBytes) => withoutDamagedMirror(() => file(descriptor, onBytes)),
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
    throw new RegistryError(error instanceof Error ? reasonOf(error) : String(error), false, { cause: error })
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
