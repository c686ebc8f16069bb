/** Implements `muster app apply` for a Helm chart. */

import type { Context } from '../../../../cli/framework/context.ts'
import { CliError } from '../../../../cli/framework/errors.ts'
import { parseDuration } from '../../../../cli/terminal/duration.ts'
import { manifestName } from '../../../../config/cluster/manifests.ts'
import { chartManifest, NEEDS_K3S } from '../../../../config/manifest/chart-manifest.ts'
import { sha256Hex } from '../../../../host/base/files/checksum.ts'
import { APP_ROUTES } from '../../api.ts'
import type { AppReport, ReleaseReport } from '../../app-report.ts'
import { archiveLine, archivesFor, bringImages, dropUnusedImages } from '../app-images.ts'
import { appNameOf } from '../app-name.ts'
import type { ApplyOptions } from '../apply.ts'
import {
  checked,
  presentApps,
  requireManifestAccepted,
  sendManifest,
  settled,
  shown,
  warnAndAsk,
} from '../change-app.ts'
import {
  fateOf,
  lacksHeading,
  leftoverDeletions,
  objectsText,
  straysOf,
  unknownDeletions,
  without,
} from '../deletions.ts'
import { explainFailure, readyLines, untilReady } from '../wait.ts'
import type { GivenChart } from './chart-source.ts'
import { previewChart } from './preview.ts'
import { installableRelease, releaseOf, wrapperObjects } from './release.ts'

/** Helm's default timeout for a hook. */
const HELM_TIMEOUT_MS = 5 * 60_000
/** How much longer than Helm's timeout the command waits, so that it can show Helm's error about a hook that hangs. */
const HELM_MARGIN_MS = 3 * 60_000

export async function applyChart(given: GivenChart, options: ApplyOptions, context: Context): Promise<void> {
  const apps = await presentApps(options, context)
  const name = appNameOf(null, options.name ?? manifestName(given.name), [])
  const client = context.connect(options)
  if ((await client.settings()).settings.distribution === 'k0s')
    throw new CliError('MUSTER_E_REFUSED', NEEDS_K3S.message, NEEDS_K3S.hint)
  const before = await installableRelease({ name, namespace: options.namespace }, client)
  const timeoutMs = parseDuration(options.timeout)
  const timeout = timeoutMs > HELM_TIMEOUT_MS ? `${timeoutMs}ms` : undefined
  const chart = { ...given, values: given.values.length > 0 ? given.values : before.values, timeout }
  const { namespace } = before
  const listed = apps.find((app) => app.name === name)
  const old = listed && (await checked(listed, options, context))
  const others = apps.filter((app) => app !== listed)
  const needsRetry = old?.state === 'refused' || straysOf(old, 'deleted').length > 0
  const text = chartManifest(name, namespace, chart, needsRetry ? old?.sha256 : before.attempt)
  const sha256 = sha256Hex(text)
  const isSame = old?.sha256 === sha256
  const { rendered, added, deleted, lines } = await previewChart(
    name,
    chart,
    before,
    isSame,
    options,
    context,
  )
  const archives = await archivesFor(options.image ?? [], rendered, old !== undefined, options, context)
  const hasLeftovers = !old && (await client.routes(APP_ROUTES).hasLeftovers({ app: name }))
  const replaced = fateOf(without(old?.objects ?? [], wrapperObjects(name)), old, others, lacksHeading(name))
  const warnings = [
    ...(hasLeftovers
      ? [leftoverDeletions(name)]
      : old?.objects === null
        ? [unknownDeletions(name)]
        : replaced.lines),
    ...(old || before.rendered === null
      ? []
      : [`muster takes over the existing Helm release ${namespace}/${name}.`]),
    ...lines,
  ]
  const print = (state: string, more: readonly string[], urls?: readonly string[]): void => {
    const message = `${name} ${state}: chart ${chart.name} ${chart.version} in the namespace ${namespace}`
    if (!options.json) context.print([message, ...more].map(shown).join('\n'))
    else
      context.printJson({
        ok: true,
        message,
        name,
        sha256,
        added,
        deleted: deleted && [...replaced.deleted, ...deleted],
        urls,
      })
  }
  if (options.dryRun) {
    if (!isSame) await requireManifestAccepted(name, sha256, options, context)
    return print(isSame ? 'is unchanged' : `would be ${old ? 'updated' : 'added'}`, [
      ...warnings,
      ...archives.map(archiveLine),
    ])
  }
  await warnAndAsk(warnings, options, context)
  await bringImages(name, archives, options, context)
  if (!isSame) {
    await releaseOf({ name, namespace, protect: true }, client)
    await sendManifest(name, text, old?.sha256 ?? null, options, context)
    context.printNote(`Waiting for Helm to ${before.rendered === null ? 'install' : 'upgrade'} ${name}.`)
  }
  const marginMs = timeoutMs < HELM_TIMEOUT_MS ? 0 : HELM_MARGIN_MS
  const app = await settled({ name, sha256 }, `applied ${name}`, options, context, marginMs).catch(
    async (error: unknown) => {
      if (options.wait) await explainFailure(name, options, context)
      throw error
    },
  )
  if (options.wait && app.state === 'refused') await explainFailure(name, options, context)
  const after = await releaseOf({ name, namespace }, client)
  requireDeployed(app, after)
  // If the chart could not be rendered locally, check the --image archives against the objects that Helm deployed.
  if (rendered === null) await archivesFor(options.image ?? [], after.rendered, false, options, context)
  await dropUnusedImages(name, after.rendered ?? '', options, context)
  const unused = without(after.withData, after.objects)
  if (unused.length > 0)
    context.printNote(
      `The chart no longer has ${objectsText(unused)}. muster keeps the data until you delete it with kubectl.`,
    )
  const urls = options.wait && (await untilReady(app, options, context))
  print(
    isSame ? 'is applied, and is unchanged' : 'is applied',
    urls ? readyLines(name, urls, after.objects) : [],
    urls,
  )
}

/**
 * Throws unless the app is applied and its Helm release is deployed. The app's state alone is not enough, because
 * muster 0.3.0 reports a chart as applied before Helm has run.
 */
function requireDeployed({ name, state, reason }: AppReport, { isDeployed, error }: ReleaseReport): void {
  if (state === 'applied' && isDeployed) return
  const why = error ?? reason
  if (why === null)
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `Helm has not deployed ${name} yet`,
      'run the command again to wait longer',
    )
  throw new CliError(
    'MUSTER_E_REFUSED',
    `Helm cannot deploy ${name}: ${why}`,
    'correct the chart or its values, and apply it again; the release is neither rolled back nor uninstalled',
    { name, reason: why },
  )
}
