/** Reads and checks everything that fleet.yaml refers to, before any site is contacted. */
import { basename, join } from 'node:path'
import { printConfigWarnings } from '../../../cli/config/change-settings.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import {
  ARCHITECTURE_PREFIX,
  type FileToSend,
  openFilesToSend,
  readSignatures,
} from '../../../cli/rollout/image-arguments.ts'
import type { ClusterContexts } from '../../../cli/sites/contexts-file.ts'
import { ConfigError, formatKeyPath } from '../../../config/config-error.ts'
import { withDecryption } from '../../../config/reading/decrypting.ts'
import type { KeyPath } from '../../../config/reading/written-yaml.ts'
import { type ClusterFiles, readClusterFiles } from '../../../config.ts'
import { type NodeId, nodeId } from '../../../core/base/ids.ts'
import type { KeyLabels } from '../../../core/plan/key-labels.ts'
import { type OsRelease, parseImageReference } from '../../../core/plan/os.ts'
import { measureImage } from '../../../tools/disk-images/image-file.ts'
import { type HeartbeatSetting, readHeartbeat } from '../../alerts/cli/heartbeat.ts'
import { readWebhook, type WebhookSetting } from '../../alerts/cli/webhook.ts'
import { readBucket, type SourcedBucket } from '../../backups/cli/bucket.ts'
import { namedOsRelease } from '../core/guards.ts'
import { readFleetFile, type SiteEntry } from './fleet-file.ts'
import { type DesiredApps, loadSiteApps } from './folder-apps.ts'
import { FolderReader } from './folder-reader.ts'
import { buildLayout, checkLayout, type Layer, type Layout, type LayoutSite } from './layout.ts'
import { readRevocationsFile } from './revocations-file.ts'
import type { Wave } from './waves.ts'

export interface DesiredSite extends Pick<LayoutSite, 'name' | 'savedContext'>, DesiredApps {
  /** Null if the site's entry could not be read. The site then gets only the revocations. */
  readonly network: string | null
  readonly revoked: readonly NodeId[]
  readonly labels: KeyLabels
  readonly settings: ClusterFiles | null
  /** The values that were decrypted from fleet.yaml and the settings files. */
  readonly secrets: readonly string[]
  /** Null removes the site's bucket, webhook or heartbeat, and undefined keeps it. */
  readonly bucket: SourcedBucket | null | undefined
  readonly webhook: WebhookSetting | null | undefined
  readonly heartbeat: HeartbeatSetting | null | undefined
  readonly image: { readonly release: OsRelease; readonly files: readonly FileToSend[] } | null
  readonly window: string | null
  readonly unchecked: readonly string[]
}

export interface FleetFolder extends Omit<Layout, 'waves'> {
  readonly waves: readonly Wave<DesiredSite>[]
}

const resolveFleetFile = (path: string): string => (/\.ya?ml$/.test(path) ? path : join(path, 'fleet.yaml'))

export async function readFleetFolder(
  path: string,
  contexts: ClusterContexts,
  context: Context,
): Promise<FleetFolder> {
  const file = withDecryption(context.io.env, () => readFleetFile(resolveFleetFile(path)))
  const reader = new FolderReader(file.result, file.secrets, context)
  const layout = buildLayout(reader, contexts)
  const unmatched = checkLayout(layout, reader, contexts)
  for (const selector of unmatched) context.printNote(`warning: no context matches ${selector}`)
  return await loadFolder(layout, reader)
}

/** Reads only the revocations of a folder for which `readFleetFolder` fails. Returns null if there are none. */
export async function readRevocations(
  path: string,
  contexts: ClusterContexts,
  context: Context,
): Promise<FleetFolder | null> {
  const file = readRevocationsFile(resolveFleetFile(path), context.io.env)
  if (file === 'unreadable') {
    context.printNote(
      'warning: no key is revoked, because `revoked`, `waves` or `groups` is invalid or encrypted. You can apply a plain file that has only these keys',
    )
  }
  if (file === 'unreadable' || file === null || file.fleet.revoked.length === 0) return null

  const reader = new FolderReader(file, [], context)
  const folder = await loadFolder(buildLayout(reader, contexts), reader)
  const withoutNetwork = (site: DesiredSite): DesiredSite => ({ ...site, network: null })
  return {
    ...folder,
    waves: folder.waves.map((wave) => ({ ...wave, sites: wave.sites.map(withoutNetwork) })),
  }
}

async function loadFolder(layout: Layout, reader: FolderReader): Promise<FleetFolder> {
  const { context } = reader
  const { env } = context.io
  const allSites = layout.waves.flatMap(({ sites }) => sites)
  const settings = withDecryption(
    env,
    () => new Map(allSites.map((site) => [site, loadSettings(site, reader)])),
  )
  warnAboutSettings([...new Set(settings.result.values())], context)

  const secrets = [...reader.secrets, ...settings.secrets]
  const { revoked } = reader.file.fleet
  const labels = Object.entries(reader.file.fleet.labels).map(([key, label]) => ({ key: nodeId(key), label }))
  const heartbeatUsers = new Map<string, string>()
  const bucketUsers = new Map<string, string>()

  const loadSite = async (site: LayoutSite): Promise<DesiredSite> => ({
    name: site.name,
    savedContext: site.savedContext,
    revoked,
    labels,
    secrets,
    ...(await loadSiteApps(site, reader)),
    network: lastLayerWith(site.layers, 'network')?.entry.network ?? site.name,
    window: lastLayerWith(site.layers, 'window')?.entry.window ?? null,
    unchecked: site.layers.flatMap(({ entry }) => entry.unchecked),
    settings: settings.result.get(site) ?? null,
    bucket: await loadBucket(site, reader, bucketUsers),
    webhook: await loadWebhook(site, reader),
    heartbeat: await loadHeartbeat(site, reader, heartbeatUsers),
    image: await loadSystemImage(site, reader),
  })

  const waves: Wave<DesiredSite>[] = []
  for (const wave of layout.waves) {
    const sites: DesiredSite[] = []
    for (const site of wave.sites) sites.push(await loadSite(site))
    waves.push({ ...wave, sites })
  }
  return { ...layout, waves }
}

const lastLayerWith = (layers: readonly Layer[], key: keyof SiteEntry): Layer | undefined =>
  layers.findLast(({ entry }) => entry[key] !== undefined)

function loadSettings({ layers }: LayoutSite, reader: FolderReader): ClusterFiles | null {
  const { document, writtenYaml } = reader.file
  const inlinePaths = new Map<string, KeyPath>()
  const files = layers.flatMap(({ entry, path: layerPath }) =>
    entry.settings.map((item, index) => {
      const path = writtenYaml.itemPath([...layerPath, 'settings'], index)
      if (typeof item === 'string') return reader.resolvePath(path, item)
      const name = `${document.file} (${formatKeyPath(path)})`
      // Inline settings may be wrapped in a single `muster` key, as in a configuration file.
      inlinePaths.set(name, writtenYaml.keysAt(path).join() === 'muster' ? [...path, 'muster'] : path)
      return name
    }),
  )
  if (files.length === 0) return null

  const texts = new Map([...inlinePaths].map(([name, path]) => [name, `muster: ${writtenYaml.textAt(path)}`]))
  try {
    return reader.cached(['settings', files], () => withoutManifests(readClusterFiles(files, {}, texts)))
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    const issues = error.faults.map((issue) => {
      const path = inlinePaths.get(issue.file ?? '')
      const nestedKeys = issue.key?.split('.').slice(1) ?? []
      return path === undefined ? issue : { ...issue, ...document.locationOf([...path, ...nestedKeys]) }
    })
    throw new ConfigError(issues)
  }
}

/** The output of `muster config print` lists the site's manifests, which would replace its apps. */
function withoutManifests(files: ClusterFiles): ClusterFiles {
  if (files.omittedKeys.includes('k3s.manifests')) return files
  const warning = 'distribution.manifests in the settings is ignored: list the manifests under `apps`'
  return {
    ...files,
    omittedKeys: [...files.omittedKeys, 'k3s.manifests'],
    ignoredKeyNotes: [...files.ignoredKeyNotes, warning],
  }
}

function warnAboutSettings(siteSettings: readonly (ClusterFiles | null)[], context: Context): void {
  const advice = siteSettings.flatMap((files) => files?.advice ?? [])
  printConfigWarnings([...new Map(advice.map((entry) => [entry.message, entry])).values()], context)
  for (const line of new Set(siteSettings.flatMap((files) => files?.ignoredKeyNotes ?? []))) {
    context.printNote(`warning: ${line}`)
  }
}

/** Merges the keys of a section over all layers. `none` discards those of the earlier layers. */
function mergeSections<Keys extends object>(
  sections: readonly (Keys | null | undefined)[],
): Keys | null | undefined {
  let result: Keys | null | undefined
  for (const section of sections) if (section !== undefined) result = section && { ...result, ...section }
  return result
}

/** A URL that several sites share gets the site's name as a prefix. `sitesByUrl` has the URLs in use. */
async function loadBucket(
  { name, layers }: LayoutSite,
  reader: FolderReader,
  sitesByUrl: Map<string, string>,
): Promise<DesiredSite['bucket']> {
  const keys = mergeSections(layers.map(({ entry }) => entry.bucket))
  if (keys === null || keys === undefined) return keys

  const path = [...(lastLayerWith(layers, 'bucket')?.path ?? []), 'bucket']
  const { url, region } = keys
  if (url === undefined) throw reader.configError(path, 'has no url', 'add `url`')
  const credentials = keys.credentials && reader.resolvePath([...path, 'credentials'], keys.credentials)
  const bucket = await reader.load(path, keys, () => readBucket({ url, region, credentials }, reader.context))

  // The path of a site's own entry is ['sites', NAME].
  const hasSiteUrl = layers.some((layer) => layer.path[1] === name && layer.entry.bucket?.url !== undefined)
  const siteUrl = hasSiteUrl ? bucket.url : `${bucket.url}/${name}`
  const otherSite = sitesByUrl.get(siteUrl)
  if (otherSite !== undefined) {
    throw reader.configError(
      path,
      `${name} and ${otherSite} have the same url`,
      'give each site its own prefix',
    )
  }
  sitesByUrl.set(siteUrl, name)
  return { ...bucket, url: siteUrl }
}

async function loadWebhook({ layers }: LayoutSite, reader: FolderReader): Promise<DesiredSite['webhook']> {
  const keys = mergeSections(layers.map(({ entry }) => entry.webhook))
  if (keys === null || keys === undefined) return keys

  const path = [...(lastLayerWith(layers, 'webhook')?.path ?? []), 'webhook']
  const urlFile = keys.url_file && reader.resolvePath([...path, 'url_file'], keys.url_file)
  const keyFile = keys.key_file && reader.resolvePath([...path, 'key_file'], keys.key_file)
  return await reader.load(path, keys, () =>
    readWebhook({ urlFile, keyFile, format: keys.format }, reader.context),
  )
}

/** A shared URL would hide an offline site behind the pings of the others. `sitesByUrl` has the URLs in use. */
async function loadHeartbeat(
  { name, layers }: LayoutSite,
  reader: FolderReader,
  sitesByUrl: Map<string, string>,
): Promise<DesiredSite['heartbeat']> {
  const keys = mergeSections(layers.map(({ entry }) => entry.heartbeat))
  if (keys === null || keys === undefined) return keys

  const path = [...(lastLayerWith(layers, 'heartbeat')?.path ?? []), 'heartbeat']
  const urlFile = keys.url_file && reader.resolvePath([...path, 'url_file'], keys.url_file)
  const template = await reader.load(path, keys, () => readHeartbeat(urlFile, reader.context))
  const url = template.url.replaceAll('{site}', name)

  const otherSite = sitesByUrl.get(url)
  if (otherSite !== undefined) {
    throw reader.configError(
      path,
      `${name} and ${otherSite} have the same URL`,
      'write {site} in the URL for the site’s name, or give each site its own url_file',
    )
  }
  sitesByUrl.set(url, name)
  return { url }
}

async function loadSystemImage({ layers }: LayoutSite, reader: FolderReader): Promise<DesiredSite['image']> {
  const layer = lastLayerWith(layers, 'image')
  const imageRefs = layer?.entry.image ?? []
  const [firstRef] = imageRefs
  if (layer === undefined || firstRef === undefined) return null

  // The signature of an earlier layer belongs to another image.
  const signatureLayer = lastLayerWith(layers.slice(layers.indexOf(layer)), 'signature')
  const signatureFiles = (signatureLayer?.entry.signature ?? []).map((file) =>
    reader.resolvePath([...(signatureLayer?.path ?? []), 'signature'], file),
  )

  const path = [...layer.path, 'image']
  return await reader.load(path, [imageRefs, signatureFiles], async () => {
    const signatures = readSignatures(signatureFiles, imageRefs)
    const name = basename(firstRef.replace(/[?@].*/, ''))
    const downloads = imageRefs.flatMap(
      (imageRef, index) => parseImageReference(imageRef, signatures[index] ?? null) ?? [],
    )
    if (downloads.length === imageRefs.length) return { release: namedOsRelease(name, downloads), files: [] }

    if (imageRefs.some((imageRef) => imageRef.includes(':'))) throw unknownDigestError()
    const resolved = imageRefs.map(
      (imageRef) =>
        `${ARCHITECTURE_PREFIX.exec(imageRef)?.[0] ?? ''}${reader.resolvePath(path, imageRef.replace(ARCHITECTURE_PREFIX, ''))}`,
    )

    const opened = await openFilesToSend(resolved, signatures, {})
    if (opened.some(({ file }) => file.form === 'container')) throw unknownDigestError()
    const files = await Promise.all(
      opened.map(async (openedFile) => ({ ...openedFile, measurement: await measureImage(openedFile.file) })),
    )

    const images = files.map(
      ({ measurement: { sha256, size }, architectures: [arch = null], signature }) => ({
        digest: sha256,
        size,
        arch,
        signature,
        source: null,
      }),
    )
    return { release: namedOsRelease(name, images), files }
  })
}

const unknownDigestError = (): UsageError =>
  new UsageError(
    'the digest of this image is unknown, so it cannot be compared with what a site runs',
    'name either disk or file system images, or downloads as URL@sha256:DIGEST with all 64 digits',
  )
