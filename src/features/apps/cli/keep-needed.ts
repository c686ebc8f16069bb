/** Prevents a change from deleting objects that its own result needs. */
import { CliError } from '../../../cli/framework/errors.ts'
import { objectOf, valuesOf } from '../../../config/manifest/read-manifest.ts'
import type { AppObject } from '../app-report.ts'
import { explainNeeds, neededObjects } from '../needed-objects.ts'
import { objectsText, straysOf, without } from './deletions.ts'
import { appObjectOf } from './manifest-source.ts'
import type { Present, Target } from './types.ts'

/**
 * Adds the Namespaces that the app has and still needs to the new manifest.
 * @throws CliError if the change would delete any other object that it needs
 */
export function keepNeeded({ name, old }: Present, target: Target): Target {
  const notOwned = [...straysOf(old, 'taken'), ...straysOf(old, 'deleted')]
  const dropped = without(old?.objects ?? [], [...target.objects, ...notOwned])
  if (dropped.length === 0) return target
  const wanted = [...definitionsIn(target.text), ...releaseDefinitions(target)]
  const needs = neededObjects(dropped, wanted)
  if (needs.length === 0) return target
  // The manifest of a chart app has a fixed form, so it cannot take a Namespace.
  const refused = needs.filter(({ object }) => object.kind !== 'Namespace' || target.chart !== undefined)
  if (refused.length > 0) {
    const { message, hint } = explainNeeds(name, refused)
    throw new CliError('MUSTER_E_REFUSED', message, hint)
  }
  const namespaces = needs.map(({ object }) => object)
  return {
    ...target,
    text: [...namespaces.map(namespaceManifest), target.text].join('---\n'),
    objects: [...namespaces, ...target.objects],
    summary: `${target.summary}, keeping ${objectsText(namespaces)} for them`,
  }
}

const definitionsIn = (text: string) =>
  valuesOf(text).flatMap((value) => {
    const object = objectOf(value)
    return object === null ? [] : { ...appObjectOf(object), value }
  })

function releaseDefinitions({ chart }: Target): ReturnType<typeof definitionsIn> {
  if (chart === undefined) return []
  const objects = definitionsIn(chart.rendered ?? '')
  return objects.map((object) => ({ ...object, namespace: object.namespace ?? chart.release.namespace }))
}

const namespaceManifest = ({ name }: AppObject): string =>
  `# Kept by muster, because the app has objects in it.\napiVersion: v1\nkind: Namespace\nmetadata: {name: ${JSON.stringify(name)}}\n`
