/** Implements `muster sites init`, which writes a folder that describes the sites as they are, without secrets. */
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { Document, isCollection, visit } from 'yaml'
import type { Context, JsonOption } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { toFailure } from '../../../cli/framework/failure.ts'
import { SiteConnections } from '../../../cli/sites/connections.ts'
import { readContexts } from '../../../cli/sites/contexts-file.ts'
import { existingContextsPath } from '../../../cli/sites/contexts-path.ts'
import { clusterKeys } from '../../../config/cluster/cluster-keys.ts'
import { chartOfManifest } from '../../../config/manifest/chart-manifest.ts'
import { hasValues } from '../../../config/manifest/helm-values.ts'
import { readClusterFiles } from '../../../config.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { withDefaults } from '../../../core/base/setting-keys.ts'
import { manifestsOf } from '../../../core/kubernetes/settings.ts'
import { NoDaemonError } from '../../../host/api/errors.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { limitConcurrency } from '../../../host/base/limit-concurrency.ts'
import { HISTORY_ROUTES } from '../../apps/api.ts'
import { isSiteUnreachable } from './problems.ts'
import { findSecretInChart, findSecretInManifest, isSecretSetting } from './secret-scan.ts'
import {
  sharedApps,
  sharedSettings,
  siteSpecificApps,
  siteSpecificSettings,
  type YamlMap,
} from './shared-keys.ts'
import { CONCURRENT_READS_MAX } from './waves.ts'

interface SiteSnapshot {
  readonly name: string
  readonly network: string
  readonly settings: YamlMap
  readonly apps: Readonly<Record<string, YamlMap>>
}

/** The folder's files by path. Sites with the same content share one file. */
class FolderFiles {
  readonly contents = new Map<string, string | Uint8Array>()
  readonly #paths = new Map<string, string>()

  add(stem: string, site: string, extension: string, content: string | Uint8Array): string {
    const key = `${stem} ${sha256Hex(content)}`
    const unusedPath = this.contents.has(`${stem}${extension}`)
      ? `${stem}.${site}${extension}`
      : `${stem}${extension}`
    const path = this.#paths.get(key) ?? unusedPath
    this.#paths.set(key, path)
    this.contents.set(path, content)
    return path
  }
}

export async function initFolder(folder: string, options: JsonOption, context: Context): Promise<void> {
  if (
    existsSync(folder) &&
    withWriteError(folder, () => readdirSync(folder)).some((name) => !name.startsWith('.'))
  ) {
    throw new UsageError(`${folder} is not empty`, 'name a new folder')
  }

  const contextsPath = existingContextsPath(context.io)
  const { byName: validContexts, invalidEntries: invalidContexts } = readContexts(contextsPath)
  const connections = new SiteConnections(context)
  const files = new FolderFiles()

  const warnings = [...invalidContexts].map(([name, { message }]) => `${name} is left out: ${message}`)
  const offlineNames: string[] = []
  const limit = limitConcurrency(CONCURRENT_READS_MAX)
  const reads = [...validContexts].map(async ([name, saved]) => {
    const warn = (text: string): void => void warnings.push(`${name}: ${text}`)
    try {
      return await limit(() => snapshotSite(name, files, connections.contextOf(name, saved, warn)))
    } catch (error) {
      if (toFailure(error) === null) throw error
      warnings.push(`${name} is left out: ${errorText(error)}`)
      if (isSiteUnreachable(error)) offlineNames.push(name)
      return []
    }
  })
  const sites = (await Promise.all(reads)).flat()
  await connections.save(contextsPath)

  for (const warning of warnings) context.printNote(`warning: ${warning}`)
  if (sites.length === 0) throw new NoDaemonError('no site is reachable', 'see `muster sites`')

  for (const [name, content] of [...files.contents, ['fleet.yaml', formatFleetFile(sites)] as const]) {
    const path = join(folder, name)
    withWriteError(path, () => mkdirSync(dirname(path), { recursive: true }))
    withWriteError(path, () => writeFileSync(path, content, { mode: 0o600 }))
  }

  if (!options.json) {
    context.print(
      `Wrote ${join(folder, 'fleet.yaml')}. Review its waves, and run \`muster sites apply ${folder} --dry-run\`.`,
    )
  }

  const result = { sites: sites.map(({ name }) => name), warnings }
  const missingNames = [...invalidContexts.keys(), ...validContexts.keys()].filter(
    (name) => !result.sites.includes(name),
  )
  if (missingNames.length > 0) {
    throw new CliError(
      missingNames.length === offlineNames.length ? 'MUSTER_E_SITES_OFFLINE' : 'MUSTER_E_SITES_INCOMPLETE',
      `the folder lacks ${missingNames.join(', ')}`,
      'add these sites to fleet.yaml, or write a new folder when `muster sites` reaches them',
      { ok: false, ...result },
    )
  }
  if (options.json) context.printJson({ ok: true, ...result })
}

function withWriteError<T>(path: string, use: () => T): T {
  try {
    return use()
  } catch (error) {
    throw new CliError('MUSTER_E_FILE', `cannot write ${path}: ${errorText(error)}`, 'name a writable folder')
  }
}

async function snapshotSite(name: string, files: FolderFiles, context: Context): Promise<SiteSnapshot> {
  const client = context.connect({})
  const { network } = (await client.status()).cluster
  const { settings } = await client.settings()

  const routes = client.routes(HISTORY_ROUTES)
  const apps: Record<string, YamlMap> = {}
  for (const { name: app, sha256 } of manifestsOf(settings.k3s)) {
    const version = (await routes.appHistory({ app })).versions.findLast(
      (keptVersion) => keptVersion.sha256 === sha256,
    )
    const text = version && (await routes.appManifest({ app, number: version.number })).text
    const entry = text ? appEntry(app, text, name, files) : NOT_REPRODUCIBLE
    if (typeof entry === 'string') context.printNote(`the app ${app} is left out, because ${entry}`)
    else apps[app] = entry
  }

  const { distribution, ...otherSettings } = clusterKeys(settings, (value) => value)
  const { manifests: _, ...distributionSettings }: YamlMap = Object(distribution)
  const publicSettings = withoutSecretSettings(distributionSettings, 'distribution', context)
  return { name, network, apps, settings: { ...otherSettings, distribution: publicSettings } }
}

/** A site keeps the settings that the folder omits. */
function withoutSecretSettings(settings: YamlMap, section: string, context: Context): YamlMap {
  const entries = Object.entries(settings).flatMap(([key, value]) => {
    if (key === 'agent') return [[key, withoutSecretSettings(Object(value), `${section}.${key}`, context)]]
    if (!isSecretSetting(key, value)) return [[key, value]]

    context.printNote(`the setting ${section}.${key} is left out, because it may contain a secret`)
    return []
  })
  return Object.fromEntries(entries)
}

const NOT_REPRODUCIBLE = 'a folder cannot reproduce its present version'
const ENCRYPTION_HINT = 'encrypt its files with SOPS, and add it to the folder'

/** Returns the app's entry, or the reason why it is left out. A folder's files always get Unix line endings. */
function appEntry(app: string, text: string, site: string, files: FolderFiles): YamlMap | string {
  const chart = chartOfManifest(app, text)
  if (chart === null) {
    const secret = findSecretInManifest(text)
    if (secret !== null) return `${secret}: ${ENCRYPTION_HINT}`
    return text.includes('\r\n')
      ? NOT_REPRODUCIBLE
      : { source: files.add(`apps/${app}`, site, '.yaml', text) }
  }

  const { source, namespace, timeout, values } = chart
  if ('chart' in source || timeout !== undefined) return NOT_REPRODUCIBLE
  // The cluster keeps all values in a Secret, and nothing tells which of them are confidential.
  if (hasValues(values))
    return 'its Helm values may be secret: add it to the folder, and encrypt secret values with SOPS'
  return findSecretInChart(source) ?? { source: files.add(`charts/${app}`, site, '.tgz', source), namespace }
}

function defaultSettings(): YamlMap {
  const { cluster } = readClusterFiles(['defaults'], {}, new Map([['defaults', 'muster: {}']]))
  return clusterKeys(withDefaults(cluster), (value) => value)
}

function formatFleetFile(sites: readonly SiteSnapshot[]): string {
  const defaults = defaultSettings()
  const settings = sharedSettings(sites.map((site) => site.settings)) ?? {}
  const apps = sharedApps(sites.map((site) => site.apps)) ?? {}

  const entries = sites.flatMap(({ name, network, ...site }) => {
    const entry = {
      network: network === name ? undefined : network,
      settings: siteSpecificSettings(site.settings, settings, defaults),
      apps: siteSpecificApps(site.apps, apps),
    }
    return Object.values(entry).some(Boolean) ? [[name, entry] as const] : []
  })

  const [pilot, ...otherSites] = sites.map(({ name }) => name)
  const waves = [
    { name: 'pilot', sites: [pilot] },
    ...(otherSites.length === 0 ? [] : [{ name: 'rest', sites: otherSites }]),
  ]

  const document = new Document(
    { waves, settings: siteSpecificSettings(settings, {}, defaults), apps, sites: new Map(entries) },
    { aliasDuplicateObjects: false },
  )
  // Write each wave, app and site on one line.
  visit(document, {
    Collection(_, node, ancestors) {
      node.flow = ancestors.filter(isCollection).length >= 2
    },
  })
  return document.toString({ lineWidth: 0, flowCollectionPadding: false })
}
