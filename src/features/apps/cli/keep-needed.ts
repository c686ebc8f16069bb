/** Prevents a change from deleting objects that its own result needs. */
import { CliError } from '../../../cli/framework/errors.ts'
import { valueAtPath } from '../../../config/manifest/object-checks.ts'
import type { AppObject } from '../app-report.ts'
import { type DefinedObject, explainNeededObjects, neededObjects } from '../needed-objects.ts'
import { objectKey, withoutObjects } from '../object-identity.ts'
import { formatAppObjects, listStrays } from './deletions.ts'
import { parseDefinitions } from './manifest-source.ts'
import type { AppTarget, InstalledAppState } from './types.ts'

/**
 * Adds the Namespaces that the app has and still needs to the new manifest.
 * @param readCurrent returns the manifest from which they keep their labels and annotations, or null if it is unknown
 * @throws CliError if the change would delete any other object that it needs
 */
export async function keepNeededNamespaces(
  { name, installedApp }: InstalledAppState,
  target: AppTarget,
  readCurrent: () => Promise<string | null>,
): Promise<AppTarget> {
  const notOwned = [...listStrays(installedApp, 'taken'), ...listStrays(installedApp, 'deleted')]
  const dropped = withoutObjects(installedApp?.objects ?? [], [...target.objects, ...notOwned])
  if (dropped.length === 0) return target

  const desiredObjects = [...parseDefinitions(target.text), ...releaseDefinitions(target)]
  const needs = neededObjects(dropped, desiredObjects)
  if (needs.length === 0) return target

  // The manifest of a chart app has a fixed form, so it cannot take a Namespace.
  const unkeepableNeeds = needs.filter(
    ({ object }) => object.kind !== 'Namespace' || target.chart !== undefined,
  )
  if (unkeepableNeeds.length > 0) {
    const { message, hint } = explainNeededObjects(name, unkeepableNeeds)
    throw new CliError('MUSTER_E_REFUSED', message, hint)
  }

  const namespaces = needs.map(({ object }) => object)
  const currentManifest = await readCurrent()
  const definitions = new Map(
    parseDefinitions(currentManifest ?? '').map((definition) => [objectKey(definition), definition.value]),
  )
  const manifests = namespaces.map((namespace) =>
    namespaceManifest(namespace, definitions.get(objectKey(namespace))),
  )
  return {
    ...target,
    text: [...manifests, target.text].join('---\n'),
    warnings: currentManifest === null ? [unknownLabelsWarning(name, namespaces)] : [],
    objects: [...namespaces, ...target.objects],
    summary: `${target.summary}, keeping ${formatAppObjects(namespaces)} for them`,
  }
}

function releaseDefinitions({ chart }: AppTarget): DefinedObject[] {
  if (chart === undefined) return []
  const objects = parseDefinitions(chart.rendered ?? '')
  return objects.map((object) => ({ ...object, namespace: object.namespace ?? chart.release.namespace }))
}

const unknownLabelsWarning = (app: string, namespaces: readonly AppObject[]): string =>
  `muster cannot read the current manifest of ${app} here, so the labels and annotations that it gave ${formatAppObjects(namespaces)} are removed. To keep them, define the Namespace in the new manifest.`

function namespaceManifest({ name }: AppObject, definition: unknown): string {
  const fields = [`name: ${JSON.stringify(name)}`]
  for (const key of ['labels', 'annotations']) {
    const value = valueAtPath(definition, 'metadata', key)
    if (value != null) fields.push(`${key}: ${JSON.stringify(value)}`)
  }
  return `# Kept by muster, because the app has objects in it.\napiVersion: v1\nkind: Namespace\nmetadata: {${fields.join(', ')}}\n`
}
