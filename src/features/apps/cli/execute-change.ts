/** Performs a confirmed change of an app, and checks that it has taken effect. */

import { requireCurrent } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { untilClaimsDeleted, withClaimBackups } from '../../volumes/cli/claim-deletion.ts'
import { APP_ROUTES, WORKLOAD_ROUTES, workloadKindSchema } from '../api.ts'
import type { AppObject, AppReport, ReleaseReport } from '../app-report.ts'
import { withoutObjects } from '../object-identity.ts'
import { distributeImages, openImageArchives, requireImagesKept } from './app-images.ts'
import type { AppOptions } from './app-options.ts'
import { fetchRelease } from './charts/release.ts'
import { HELM_TIMEOUT_MS } from './charts/target.ts'
import type { AppChange } from './compute-change.ts'
import { formatAppObjects, listStrays } from './deletions.ts'
import { sendManifest, withStrays } from './manifest-requests.ts'
import type { AppTarget, DeployOptions } from './types.ts'
import { waitUntilAppliedOrRefused } from './wait-applied.ts'
import { explainFailure } from './wait-ready.ts'

/** How much longer than Helm's timeout the command waits, so that it can show Helm's error about a hook that hangs. */
const HELM_TIMEOUT_MARGIN_MS = 3 * 60_000

/** Returns the objects that the app has afterwards. `claims` are backed up before they are deleted. */
export async function executeChange(
  change: AppChange,
  claims: readonly string[],
  options: DeployOptions,
  context: Context,
): Promise<readonly AppObject[]> {
  const { chart } = change.target
  await prepareChange(change, options, context)
  await sendChange(change, claims, options, context)

  const objects = chart
    ? await waitUntilChartDeployed(change, chart, options, context)
    : await waitUntilManifestApplied(change, options, context)

  if (options.isRollback) await finishRollback(change, objects, options, context)
  await requireImagesKept(change, options, context)
  await untilClaimsDeleted(claims, parseDuration(options.timeout), options, context)
  return objects
}

/** The checksum of the version that the user has seen, which the change must still find. */
const reviewedChecksum = ({ installedApp }: AppChange): string | null => installedApp?.sha256 ?? null
const toBasis = (change: AppChange) => ({ app: { name: change.name, sha256: reviewedChecksum(change) } })

const addsClaim = ({ added }: AppChange): boolean =>
  (added ?? []).some(({ kind }) => kind === 'PersistentVolumeClaim')

/** Provides the images and namespaces that the new version needs, and protects a Helm release's data. */
async function prepareChange(change: AppChange, options: DeployOptions, context: Context): Promise<void> {
  const { name, target, isSameManifest } = change
  await distributeImages(change, { ...options, basis: toBasis(change) }, context)

  for (const namespace of namespacesToCreate(target, options)) {
    await createNamespace(namespace, options, context)
  }
  if (target.chart && !isSameManifest) {
    await fetchRelease(
      { name, namespace: target.chart.release.namespace, protect: true },
      context.connect(options),
    )
  }
}

async function sendChange(
  change: AppChange,
  claims: readonly string[],
  options: DeployOptions,
  context: Context,
): Promise<void> {
  const { name, target, isSameManifest, uploads, reinstatedArchives } = change
  // An unchanged manifest is sent too if it comes with images, because the servers then record a new version.
  const hasImages = uploads.length + reinstatedArchives.length > 0
  if (isSameManifest && !hasImages) return await requireCurrent(toBasis(change), options, context)
  await withClaimBackups(claims, options, context, () =>
    sendManifest(name, target.text, reviewedChecksum(change), options, context),
  )
}

async function waitUntilManifestApplied(
  change: AppChange,
  options: DeployOptions,
  context: Context,
): Promise<readonly AppObject[]> {
  const { name, sha256, installedApp, target, isSameManifest, missingObjects: missing } = change
  if (!isSameManifest) context.printNote(`Waiting for Kubernetes to apply ${name}.`)
  else if (installedApp) await applyAgain(installedApp, options, context)

  const app = await waitUntilAppliedOrRefused(
    { name, sha256, seen: reviewedChecksum(change) },
    `applied ${name}`,
    options,
    context,
  )
  await requireAppliedAndComplete(app, addsClaim(change) || missing.length > 0, options, context)
  return target.objects
}

async function waitUntilChartDeployed(
  change: AppChange,
  chart: Required<AppTarget>['chart'],
  options: DeployOptions,
  context: Context,
): Promise<readonly AppObject[]> {
  const { name, sha256, isSameManifest } = change
  const action = chart.release.rendered === null ? 'install' : 'upgrade'
  if (!isSameManifest) context.printNote(`Waiting for Helm to ${action} ${name}.`)

  const marginMs = parseDuration(options.timeout) >= HELM_TIMEOUT_MS ? HELM_TIMEOUT_MARGIN_MS : 0
  const sentManifest = { name, sha256, seen: reviewedChecksum(change) }
  const app = await waitUntilAppliedOrRefused(
    sentManifest,
    `applied ${name}`,
    options,
    context,
    marginMs,
  ).catch(async (error: unknown) => {
    if (options.wait) await explainFailure(name, options, context)
    throw error
  })

  if (options.wait && app.state === 'refused') await explainFailure(name, options, context)
  const objects = await deployedObjects(app, chart, options, context)
  await requireAppliedAndComplete(app, addsClaim(change), options, context)
  return objects
}

/** Replaces stuck StatefulSet pods, and restarts the workloads whose image tags have returned to an earlier build. */
async function finishRollback(
  { reinstatedArchives }: AppChange,
  objects: readonly AppObject[],
  options: AppOptions,
  context: Context,
): Promise<void> {
  const images = reinstatedArchives.flatMap((archive) => archive.images)
  const routes = context.connect(options).routes(WORKLOAD_ROUTES)
  for (const { group, namespace, name, ...object } of objects) {
    const kind = workloadKindSchema.safeParse(object.kind).data
    if (group !== 'apps' || kind === undefined || (kind !== 'StatefulSet' && images.length === 0)) continue

    try {
      const { isRestarted, pods } = await routes.finishRollback({
        kind,
        namespace: namespace ?? 'default',
        name,
        images,
      })
      if (isRestarted) context.printNote(`Restarting the ${kind} ${name} with the earlier build.`)
      for (const pod of pods) {
        context.printNote(`Replacing the pod ${pod}, which is not ready and would block the rollback.`)
      }
    } catch (error) {
      throw new CliError(
        'MUSTER_E_NOT_REACHED',
        `the manifest is applied, but the ${kind} ${name} may keep pods of the newer version: ${errorText(error)}`,
        'delete those pods',
        {},
        error,
      )
    }
  }
}

async function deployedObjects(
  app: AppReport,
  { release, rendered }: Required<AppTarget>['chart'],
  options: DeployOptions,
  context: Context,
): Promise<AppObject[]> {
  const deployedRelease = await fetchRelease(
    { name: app.name, namespace: release.namespace },
    context.connect(options),
  )
  requireDeployed(app, deployedRelease)

  // If the chart could not be rendered locally, check the --image archives against the objects that Helm deployed.
  if (rendered === null) {
    await openImageArchives(options.image ?? [], deployedRelease.rendered, false, options, context)
  }

  const unusedDataObjects = withoutObjects(deployedRelease.withData, deployedRelease.objects)
  if (unusedDataObjects.length > 0) {
    context.printNote(
      `The chart no longer has ${formatAppObjects(unusedDataObjects)}. muster keeps the data until you delete it with kubectl.`,
    )
  }
  return deployedRelease.objects
}

/** Throws unless the app is applied and its Helm release is deployed. */
function requireDeployed({ name, state, reason }: AppReport, { isDeployed, error }: ReleaseReport): void {
  if (state === 'applied' && isDeployed) return
  const failure = error ?? reason
  if (failure === null) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `Helm has not deployed ${name} yet`,
      'run the command again to wait longer',
    )
  }
  throw new CliError(
    'MUSTER_E_REFUSED',
    `Helm cannot deploy ${name}: ${failure}`,
    `correct the chart or its values, and apply it again; the release is neither rolled back nor uninstalled. \`muster app rollback ${name}\` undoes an upgrade`,
    { name, reason: failure },
  )
}

/** A stored manifest does not say whether it was applied with --namespace, so a rollback creates all that it uses. */
function namespacesToCreate(
  { namespace, objects, chart }: AppTarget,
  { isRollback }: DeployOptions,
): Set<string> {
  if (!isRollback || chart !== undefined) return new Set(namespace === undefined ? [] : [namespace])
  const usedNamespaces = new Set(objects.flatMap((object) => object.namespace ?? []))
  const definedNamespaces = objects.filter(({ kind }) => kind === 'Namespace').map(({ name }) => name)
  return usedNamespaces.difference(new Set([...definedNamespaces, 'default']))
}

/** Creates a namespace unless it exists. A failure is only a warning, because agents have no Kubernetes API. */
async function createNamespace(name: string, options: AppOptions, context: Context): Promise<void> {
  const reply = await queryDaemon(() =>
    context.connect(options).routes(WORKLOAD_ROUTES).createNamespace({ name }),
  )
  if (reply.kind === 'answered') {
    if (reply.value.isNew) context.printNote(`Created the namespace ${name}.`)
    return
  }

  context.printNote(`warning: cannot ensure that the namespace ${name} exists: ${reply.error.message}`)
}

async function applyAgain(app: AppReport, options: AppOptions, context: Context): Promise<void> {
  const { name, sha256 } = app
  const reply = await queryDaemon(() =>
    context.connect(options).routes(APP_ROUTES).applyAgain({ name, sha256 }),
  )
  if (reply.kind === 'answered' && reply.value.hasBegun) {
    return context.printNote(`Waiting for Kubernetes to apply ${name} again.`)
  }

  const missing = listStrays(app, 'deleted')
  if (missing.length === 0) return
  const cause = reply.kind === 'cannot-tell' ? reply.error : undefined
  throw new CliError(
    'MUSTER_E_REFUSED',
    `${name} is missing ${formatAppObjects(missing)}, and this machine cannot reapply it${cause ? `: ${cause.message}` : ''}`,
    'run the command on a server, or with --cluster and an operator’s key',
    {},
    cause,
  )
}

/**
 * Throws unless the app is applied and all its objects exist. An object that was terminating during the apply can be
 * missing even though the apply succeeded.
 */
async function requireAppliedAndComplete(
  app: AppReport,
  mayMissObjects: boolean,
  options: DeployOptions,
  context: Context,
): Promise<void> {
  const { name, state, reason } = app
  const missing = mayMissObjects ? listStrays(await withStrays(app, options, context), 'deleted') : []
  if (missing.length > 0) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `the app ${name} is still missing ${formatAppObjects(missing)}, which Kubernetes has not finished deleting`,
      'run the command again after the deletion has finished; Kubernetes deletes a PersistentVolumeClaim only when no pod uses it, so delete that pod. `muster volume restore` then restores its last backup',
    )
  }

  if (state === 'applied') return
  const fix = options.isRollback ? 'choose another version with --to' : refusalHint(name, reason)
  throw new CliError(
    'MUSTER_E_REFUSED',
    `Kubernetes refuses ${name}: ${reason}`,
    `the manifest’s other objects may have been applied; ${fix}`,
    { name, reason },
  )
}

function refusalHint(name: string, kubernetesError: string | null): string {
  const missingNamespace = /namespaces "([a-z0-9-]+)" not found/.exec(kubernetesError ?? '')?.[1]
  const fix = missingNamespace
    ? `add that Namespace to the manifest or pass \`--namespace ${missingNamespace}\``
    : 'correct and reapply the manifest'
  return `${fix}, undo an update with \`muster app rollback ${name}\`, or remove the app and its volumes with \`muster app remove ${name}\``
}
