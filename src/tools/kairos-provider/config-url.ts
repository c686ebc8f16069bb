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
import { machineEnvironment } from '../../host/base/environment/machine-environment.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { fetchBytes } from '../../host/downloads/fetch-text.ts'
import { CLOUD_DIRECTORIES } from '../../host/os/kairos/cloud-config.ts'
import { CLUSTER_BLOCKS, type CloudConfig } from '../../host/os/kairos/other-provider.ts'

const HEADER = /^#(cloud|kairos|node)-config\b/m

const REQUEST_TIMEOUT_MS = 10_000
const BYTES_MAX = 1_048_576
const RETRY_TIMEOUT_MS = 10 * 60_000

export interface Fetched {
  readonly config: CloudConfig
  /** The part of the cloud-config that was downloaded from `config_url`, or null if that is unknown. */
  readonly fromUrl: CloudConfig | null
  /** Why the download failed. */
  readonly error?: string
}

/**
 * Adds the remote settings from the cloud-config's `config_url`, downloading them if Kairos failed to do so.
 * @param merged the cloud-config that Kairos assembled during this boot
 * @param last the cached result of the previous download
 */
export async function withConfigUrl(
  merged: CloudConfig,
  last: CloudConfig | null,
  root: string,
  patienceMs = RETRY_TIMEOUT_MS,
): Promise<Fetched> {
  const files = readLocalFiles(root)
  const url = files.config_url ?? merged.config_url
  const more = difference(merged, files)
  if (hasClusters(more)) return { config: merged, fromUrl: { ...more, config_url: url } }
  const known = last?.config_url === url ? last : null
  if (known === null && hasToken(merged)) return { config: merged, fromUrl: null }
  const end = performance.now() + (known === null ? patienceMs : 0)
  for (;;) {
    const there = typeof url === 'string' ? await fetchCloudConfig(url, root).catch(errorText) : {}
    if (typeof there !== 'string') {
      return {
        config: deepMerge(merged, there) as CloudConfig,
        fromUrl: { ...difference(there, files), config_url: url },
      }
    }
    if (known !== null) {
      return { config: deepMerge(known, merged) as CloudConfig, fromUrl: known, error: there }
    }
    if (performance.now() >= end) return { config: merged, fromUrl: null, error: there }
    await sleep(REQUEST_TIMEOUT_MS)
  }
}

/** Serialises only the cloud-config sections that the daemon needs, so that user passwords are not copied. */
export function clusterConfigText(blocks: CloudConfig): string {
  const ours = Object.entries(blocks).filter(([key]) => key === 'config_url' || CLUSTER_BLOCKS.includes(key))
  return `#cloud-config\n${stringify(Object.fromEntries(ours))}`
}

export function parseCloudConfig(text: string): CloudConfig {
  const found: unknown = parse(text)
  return isRecord(found) ? found : {}
}

/** Whether the cloud-config has a network token, which means that the user wants a cluster. */
export function hasToken({ muster, p2p }: CloudConfig): boolean {
  // Kairos treats empty strings as unset.
  const has = (block: unknown, ...keys: string[]): boolean =>
    isRecord(block) && Object.entries(block).some(([key, value]) => keys.includes(key) && value !== '')

  return has(muster, 'token', 'token_file') || has(p2p, 'network_token')
}

const hasClusters = (blocks: CloudConfig): boolean => CLUSTER_BLOCKS.some((key) => blocks[key] !== undefined)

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
    .filter((text) => HEADER.test(text))
    .reduce<CloudConfig>((all, text) => {
      try {
        return deepMerge(all, parseCloudConfig(text)) as CloudConfig
      } catch {
        return all
      }
    }, {})
}

/** Returns the values in `merged` that are absent from `files` or differ from it. */
function difference(merged: CloudConfig, files: CloudConfig): CloudConfig {
  const parts = Object.entries(merged).flatMap(([key, value]): [string, unknown][] => {
    const other = files[key]
    if (isDeepStrictEqual(value, other)) return []
    if (!isRecord(value) || !isRecord(other)) return [[key, value]]
    const part = difference(value, other)
    return Object.keys(part).length === 0 ? [] : [[key, part]]
  })
  return Object.fromEntries(parts)
}

function deepMerge(lower: unknown, upper: unknown): unknown {
  if (upper === undefined) return lower
  if (!isRecord(lower) || !isRecord(upper)) return upper
  const keys = new Set([...Object.keys(lower), ...Object.keys(upper)])
  return Object.fromEntries([...keys].map((key) => [key, deepMerge(lower[key], upper[key])]))
}

async function fetchCloudConfig(url: string, root: string): Promise<CloudConfig> {
  const origin = { caFile: null, env: machineEnvironment(process.env, root).outbound }
  const text = String(await fetchBytes(url, origin, AbortSignal.timeout(REQUEST_TIMEOUT_MS), BYTES_MAX))
  if (!HEADER.test(text)) throw new Error('the response has no #cloud-config line')
  try {
    return parseCloudConfig(text)
  } catch {
    // The parser's message quotes the document, which contains secrets.
    throw new Error('the response is not valid YAML')
  }
}
