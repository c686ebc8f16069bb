/**
 * Fetches the Kairos `config_url`. Kairos retries for only seconds, but after a power failure machines often boot
 * before their router. If the URL is unreachable, the cached version is merged with the machine's own files.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { parse, stringify } from 'yaml'
import { errorText } from '../../core/base/error-text.ts'
import { readMachineEnvironment } from '../../host/base/environment/machine-environment.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { findYamlExcess } from '../../host/base/yaml/yaml-respelling.ts'
import { fetchBytes } from '../../host/downloads/fetch-text.ts'
import { CLOUD_DIRECTORIES } from '../../host/os/kairos/cloud-config.ts'
import { CLUSTER_BLOCKS, type CloudConfig } from '../../host/os/kairos/other-provider.ts'

const CLOUD_CONFIG_HEADER = /^#(cloud|kairos|node)-config\b/m

const REQUEST_TIMEOUT_MS = 10_000
const RESPONSE_BYTES_MAX = 1_048_576
const RETRY_TIMEOUT_MS = 10 * 60_000

export interface FetchedCloudConfig {
  readonly config: CloudConfig
  /** The part of the cloud-config that was downloaded from `config_url`, or null if that is unknown. */
  readonly fromUrl: CloudConfig | null
  /** Why the download failed. */
  readonly error?: string
}

/**
 * Adds the remote settings from the cloud-config's `config_url`, downloading them if Kairos failed to do so.
 * @param merged the cloud-config that Kairos assembled during this boot
 * @param cached the cached result of the previous download
 */
export async function withConfigUrl(
  merged: CloudConfig,
  cached: CloudConfig | null,
  root: string,
  retryTimeoutMs = RETRY_TIMEOUT_MS,
): Promise<FetchedCloudConfig> {
  const localConfig = readLocalFiles(root)
  const url = localConfig.config_url ?? merged.config_url
  const downloadedByKairos = difference(merged, localConfig)
  if (hasClusterBlocks(downloadedByKairos)) {
    return { config: merged, fromUrl: { ...downloadedByKairos, config_url: url } }
  }
  const usableCache = cached?.config_url === url ? cached : null
  if (usableCache === null && hasToken(merged)) return { config: merged, fromUrl: null }

  // With a cached copy, one failed download is enough to fall back to it.
  const deadline = performance.now() + (usableCache === null ? retryTimeoutMs : 0)
  for (;;) {
    const downloadOrError = typeof url === 'string' ? await fetchCloudConfig(url, root).catch(errorText) : {}
    if (typeof downloadOrError !== 'string') {
      return {
        config: deepMerge(merged, downloadOrError) as CloudConfig,
        fromUrl: { ...difference(downloadOrError, localConfig), config_url: url },
      }
    }
    if (usableCache !== null) {
      return {
        config: deepMerge(usableCache, merged) as CloudConfig,
        fromUrl: usableCache,
        error: downloadOrError,
      }
    }
    if (performance.now() >= deadline) return { config: merged, fromUrl: null, error: downloadOrError }
    await sleep(REQUEST_TIMEOUT_MS)
  }
}

/** Serialises only the cloud-config sections that the daemon needs, so that user passwords are not copied. */
export function clusterConfigText(blocks: CloudConfig): string {
  const clusterBlocks = Object.entries(blocks).filter(
    ([key]) => key === 'config_url' || CLUSTER_BLOCKS.includes(key),
  )
  return `#cloud-config\n${stringify(Object.fromEntries(clusterBlocks))}`
}

export function parseCloudConfig(text: string): CloudConfig {
  const parsed: unknown = parse(text)
  return isRecord(parsed) ? parsed : {}
}

/** Whether the cloud-config has a network token, which means that the user wants a cluster. */
export function hasToken({ muster, p2p }: CloudConfig): boolean {
  // Kairos treats empty strings as unset.
  const hasAnyKey = (block: unknown, ...keys: string[]): boolean =>
    isRecord(block) && Object.entries(block).some(([key, value]) => keys.includes(key) && value !== '')

  return hasAnyKey(muster, 'token', 'token_file') || hasAnyKey(p2p, 'network_token')
}

const hasClusterBlocks = (blocks: CloudConfig): boolean =>
  CLUSTER_BLOCKS.some((key) => blocks[key] !== undefined)

/** Reads and merges the local cloud-config files. Like Kairos, it skips unreadable files. */
function readLocalFiles(root: string): CloudConfig {
  const texts = CLOUD_DIRECTORIES.flatMap((directory) => {
    try {
      const names = readdirSync(join(root, directory), { recursive: true, encoding: 'utf8' }).sort()
      return names
        .filter((name) => /\.ya?ml$/.test(name))
        .map((name) => readFileSync(join(root, directory, name), 'utf8'))
    } catch {
      return []
    }
  })

  return texts
    .filter((text) => CLOUD_CONFIG_HEADER.test(text))
    .reduce<CloudConfig>((merged, text) => {
      try {
        return deepMerge(merged, parseCloudConfig(text)) as CloudConfig
      } catch {
        return merged
      }
    }, {})
}

/** Returns the values in `merged` that are absent from `localConfig` or differ from it. */
function difference(merged: CloudConfig, localConfig: CloudConfig): CloudConfig {
  const differences = Object.entries(merged).flatMap(([key, value]): [string, unknown][] => {
    const localValue = localConfig[key]
    if (isDeepStrictEqual(value, localValue)) return []
    if (!isRecord(value) || !isRecord(localValue)) return [[key, value]]
    const nestedDifference = difference(value, localValue)
    return Object.keys(nestedDifference).length === 0 ? [] : [[key, nestedDifference]]
  })
  return Object.fromEntries(differences)
}

function deepMerge(base: unknown, override: unknown): unknown {
  if (override === undefined) return base
  if (!isRecord(base) || !isRecord(override)) return override
  const keys = new Set([...Object.keys(base), ...Object.keys(override)])
  return Object.fromEntries([...keys].map((key) => [key, deepMerge(base[key], override[key])]))
}

async function fetchCloudConfig(url: string, root: string): Promise<CloudConfig> {
  const origin = { caFile: null, env: readMachineEnvironment(process.env, root).outbound }
  const text = String(
    await fetchBytes(url, origin, AbortSignal.timeout(REQUEST_TIMEOUT_MS), RESPONSE_BYTES_MAX),
  )
  if (!CLOUD_CONFIG_HEADER.test(text)) throw new Error('the response has no #cloud-config line')
  const excess = findYamlExcess(text)
  if (excess !== null) throw new Error(`the response ${excess.message}`)

  try {
    return parseCloudConfig(text)
  } catch {
    // The parser's message quotes the document, which contains secrets.
    throw new Error('the response is not valid YAML')
  }
}
