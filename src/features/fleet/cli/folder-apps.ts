/** Reads the apps that fleet.yaml gives one site. */
import type { ConfigLocation } from '../../../config/config-error.ts'
import { chartManifest } from '../../../config/manifest/chart-manifest.ts'
import { listValues } from '../../../config/manifest/ciphertext.ts'
import { markDecrypted } from '../../../config/manifest/helm-values.ts'
import type { KeyPath } from '../../../config/reading/written-yaml.ts'
import { withoutUndefined } from '../../../core/base/without-undefined.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import type { AppObject } from '../../apps/app-report.ts'
import { sharedObjectsWarning } from '../../apps/cli/app-name.ts'
import { type AppSource, isChartName, parseAppSource } from '../../apps/cli/app-source.ts'
import { type LoadedChart, loadValuesFile, pathInChart } from '../../apps/cli/charts/chart-source.ts'
import { type LoadedManifest, toAppObject } from '../../apps/cli/manifest-source.ts'
import { parseNamespaceName, setManifestNamespace, withEffectiveNamespace } from '../../apps/cli/namespace.ts'
import { readApp } from '../../apps/cli/read-app.ts'
import type { AppEntry } from './fleet-file.ts'
import type { FolderReader } from './folder-reader.ts'
import type { LayoutSite } from './layout.ts'

export interface DesiredApp {
  readonly name: string
  readonly namespace: string | undefined
  /** The app's last entry in fleet.yaml. */
  readonly location: ConfigLocation
  readonly source: LoadedChart | LoadedManifest
  /** The checksum and the objects of the app's manifest, as far as they can be told without a cluster. */
  readonly sha256: string
  readonly objects: readonly AppObject[]
}

export interface DesiredApps {
  readonly apps: readonly DesiredApp[]
  readonly retired: readonly string[]
}

interface AppLayer {
  readonly entry: AppEntry
  readonly path: KeyPath
}

export const RENAME_HINT =
  'keep each object in one app. To rename an app, list it under `apps` with its new name, and add `retire: [OLD-NAME]`: the new app takes over the objects, and then the old app is removed. A Helm chart must keep its name'

export async function loadSiteApps({ layers }: LayoutSite, reader: FolderReader): Promise<DesiredApps> {
  const entries = new Map<string, AppLayer[]>()
  const excluded = new Set<string>()
  const retired = new Set<string>()

  for (const { entry: site, path: layerPath } of layers) {
    for (const name of reader.file.writtenYaml.keysAt([...layerPath, 'apps'])) {
      const entry = site.apps[name]
      const path = [...layerPath, 'apps', name]
      if (entry) entries.set(name, [...(entries.get(name) ?? []), { entry, path }])
      if (entry) excluded.delete(name)
      else excluded.add(name)
      retired.delete(name)
    }
    for (const name of site.retire) retired.add(name)
  }

  const apps: DesiredApp[] = []
  for (const [name, appLayers] of entries) {
    if (excluded.has(name) || retired.has(name)) continue
    const app = await loadApp(name, appLayers, reader)
    const [sharingWarning] = apps.flatMap((other) => sharedObjectsWarning(other, app.objects) ?? [])
    if (sharingWarning !== undefined) {
      throw reader.configError(appLayers.at(-1)?.path ?? [], sharingWarning, RENAME_HINT)
    }
    apps.push(app)
  }
  return { apps, retired: [...retired] }
}

/**
 * Merges an app's entry over that of an earlier layer. If a path or URL replaces a chart from a repository, the earlier
 * entry's other keys are dropped, except for the namespace and, for an OCI URL, the version.
 */
function overlayEntry(base: AppEntry, override: AppEntry): AppEntry {
  const isReplaced = base.repo !== undefined && override.source !== undefined && !isChartName(override.source)
  if (!isReplaced) return { ...base, ...override }
  const version = override.source?.startsWith('oci://') ? base.version : undefined
  return { namespace: base.namespace, version, ...override }
}

async function loadApp(name: string, layers: readonly AppLayer[], reader: FolderReader): Promise<DesiredApp> {
  const lastPath = layers.at(-1)?.path ?? []

  const keyPathOf = (key: keyof AppEntry): KeyPath => [
    ...(layers.findLast(({ entry }) => key in entry)?.path ?? lastPath),
    key,
  ]

  const {
    source: sourceText,
    namespace,
    values: _,
    ...keys
  } = layers.map(({ entry }) => entry).reduce(overlayEntry)
  if (sourceText === undefined) {
    throw reader.configError(lastPath, 'has no source', 'add `source`, or correct the app’s name')
  }
  if (namespace !== undefined) {
    await reader.load(keyPathOf('namespace'), namespace, () => parseNamespaceName(namespace))
  }

  const options = { ...withoutUndefined(keys), directory: reader.directory }
  const origin = await reader.load(keyPathOf('source'), [sourceText, options], () =>
    parseAppSource(sourceText, options),
  )
  const pinKey = origin.form === 'repository' ? 'version' : 'checksum'
  if ((origin.form === 'repository' || origin.form === 'url') && keys[pinKey] === undefined) {
    const message = `a download needs a ${pinKey}, so that all waves get the same content`
    throw reader.configError(keyPathOf('source'), message, `add \`${pinKey}\``)
  }

  const loaded = await reader.load(keyPathOf('source'), [origin, options], () =>
    readApp([origin], options, reader.context),
  )
  const values: string[] = []
  for (const layer of layers) values.push(...(await loadValues(layer, origin, reader)))

  const app = { name, namespace, location: reader.file.document.locationOf(lastPath) }
  if ('text' in loaded) {
    const input = [origin, options, namespace]
    const namespaced = await reader.load(keyPathOf('source'), input, () =>
      namespacedManifest(loaded, namespace),
    )
    return { ...app, ...namespaced }
  }

  // Without any values, a chart would keep its previous ones, and reverting the folder would not reset them.
  const source = { ...loaded, values: values.length > 0 ? values : ['{}'] }
  const sha256 = reader.cached([name, origin, options, namespace, values], () =>
    sha256Hex(chartManifest(name, namespace ?? 'default', source)),
  )
  return { ...app, source, sha256, objects: [] }
}

function namespacedManifest(
  loaded: LoadedManifest,
  namespace: string | undefined,
): Pick<DesiredApp, 'source' | 'sha256' | 'objects'> {
  const source = { ...loaded, text: withLineFeeds(loaded.text) }
  const namespaced = namespace === undefined ? null : setManifestNamespace(source.text, namespace)
  const objects = (namespaced?.objects.map(toAppObject) ?? loaded.objects).map((object) =>
    withEffectiveNamespace(object, []),
  )
  return { source, sha256: sha256Hex((namespaced ?? source).text), objects }
}

async function loadValues(
  { entry, path }: AppLayer,
  origin: AppSource,
  reader: FolderReader,
): Promise<string[]> {
  const { writtenYaml } = reader.file
  const texts: string[] = []
  for (const [index, item] of (entry.values ?? []).entries()) {
    const itemPath = writtenYaml.itemPath([...path, 'values'], index)
    if (!origin.isChart) {
      throw reader.configError(
        itemPath,
        'only a Helm chart has values',
        'give the site a kustomize overlay as its `source`',
      )
    }

    if (typeof item !== 'string') {
      const text = `${writtenYaml.textAt(itemPath)}\n`
      texts.push(
        listValues(text).some((value) => reader.secrets.includes(value)) ? markDecrypted(text) : text,
      )
      continue
    }

    const file = { form: 'file', path: reader.resolvePath(itemPath, item) } as const
    if (pathInChart(origin, file) !== null) {
      const message = `${file.path} is inside the chart, which every site gets`
      throw reader.configError(itemPath, message, 'move the file out of the chart’s folder')
    }
    texts.push(withLineFeeds(await reader.load(itemPath, file, () => loadValuesFile(file, reader.context))))
  }
  return texts
}

/** Git may check the folder out with CRLF on one computer only, which must not count as a difference. */
const withLineFeeds = (yaml: string): string => yaml.replaceAll('\r\n', '\n')
