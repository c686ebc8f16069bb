/** Predicts which objects Helm adds and deletes, by rendering the chart locally. */

import type { Context } from '../../../../cli/framework/context.ts'
import type { Chart } from '../../../../config/manifest/chart-manifest.ts'
import { at } from '../../../../config/manifest/object-checks.ts'
import { objectOf, valuesOf } from '../../../../config/manifest/read-manifest.ts'
import { errorText } from '../../../../core/base/error-text.ts'
import type { AppObject, ReleaseReport } from '../../app-report.ts'
import type { ApplyOptions } from '../apply.ts'
import { deletionLines, objectsText, without } from '../deletions.ts'
import { appObjectOf } from '../manifest-source.ts'
import { renderChart } from './chart-source.ts'

/** The predicted effect of applying a chart. `rendered`, `added` and `deleted` are null if rendering failed. */
interface Preview {
  readonly rendered: string | null
  readonly added: readonly AppObject[] | null
  readonly deleted: readonly AppObject[] | null
  /** The warnings that the user must confirm. */
  readonly lines: readonly string[]
}

const objectsIn = (rendered: string) =>
  valuesOf(rendered).flatMap((value) => {
    const object = objectOf(value)
    return object === null ? [] : { object, hook: at(value, 'metadata', 'annotations', 'helm.sh/hook') }
  })

/**
 * Renders the chart locally. The API versions of the installed release's objects are passed to Helm as available,
 * because templates may omit objects whose API seems to be missing.
 */
async function render(name: string, chart: Chart, release: ReleaseReport, context: Context) {
  const apis = objectsIn(release.rendered ?? '').flatMap(({ object: { apiVersion, kind } }) => [
    apiVersion,
    `${apiVersion}/${kind}`,
  ])
  const flags = ['--skip-tests', ...new Set(apis.map((api) => `--api-versions=${api}`))]
  const rendered = await renderChart(name, release.namespace, chart, flags, context)
  return rendered === null ? null : { rendered, objects: objectsIn(rendered) }
}

export async function previewChart(
  name: string,
  chart: Chart,
  release: ReleaseReport,
  isSame: boolean,
  { dryRun, image }: ApplyOptions,
  context: Context,
): Promise<Preview> {
  if (isSame)
    return { rendered: release.isDeployed ? release.rendered : null, added: [], deleted: [], lines: [] }
  let why = 'helm is not on the PATH'
  const result = await render(name, chart, release, context).catch((error: unknown) => {
    if (dryRun) throw error
    why = errorText(error)
    return null
  })
  if (result === null) {
    const line = `muster cannot preview the chart: ${why}`
    const isUpgrade = release.objects.length > 0 || Boolean(release.rendered)
    if (!isUpgrade && (dryRun || image)) context.printNote(`warning: ${line}`)
    const lines = isUpgrade
      ? [line, 'Helm deletes any objects that are no longer in the chart, except PersistentVolumeClaims.']
      : []
    return { rendered: null, added: null, deleted: null, lines }
  }
  const placed = (object: AppObject): AppObject => ({
    ...object,
    namespace: object.namespace ?? release.namespace,
  })
  const onlyIn = (these: readonly AppObject[], those: readonly AppObject[]): AppObject[] =>
    these.filter((object) => without([placed(object)], those.map(placed)).length > 0)
  const { rendered, objects } = result
  const wanted = objects.flatMap(({ object, hook }) => (hook ? [] : appObjectOf(object)))
  const recreated = objects.filter(
    ({ object, hook }) => object.kind === 'PersistentVolumeClaim' && String(hook).includes('upgrade'),
  )
  const dropped = onlyIn(release.objects, wanted)
  const deleted = without(dropped, [...release.withData, ...release.keptOnUninstall])
  const kept = without(dropped, deleted)
  const lines = [
    ...(deleted.length === 0
      ? []
      : ['The chart no longer has these objects. Helm deletes them:', ...deletionLines(deleted, [])]),
    ...recreated.map(
      ({ object }) =>
        `The PersistentVolumeClaim ${object.name} is a Helm hook, so each upgrade deletes its data.`,
    ),
    ...(kept.length === 0
      ? []
      : [`The chart no longer has ${objectsText(kept)}. The upgrade does not delete these objects.`]),
  ]
  return { rendered, added: onlyIn(wanted, release.objects), deleted, lines }
}
