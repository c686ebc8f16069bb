/** Holds the requests to the daemon that the commands which change an app share. */
import { confirmAndSend, readReasonAndKey, requireAccepted } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import type { AppArchive } from '../../../core/kubernetes/app-archives.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { APP_ROUTES } from '../api.ts'
import type { AppReport } from '../app-report.ts'
import type { AppOptions } from './app-options.ts'

/** Returns the cluster's apps. It also rejects invalid options and read-only keys before any prompt. */
export async function fetchInstalledApps(
  options: AppOptions,
  context: Context,
): Promise<readonly AppReport[]> {
  // These two calls only validate, and throw on an error.
  parseDuration(options.timeout)
  readReasonAndKey(options, context)

  const client = context.connect(options)
  const { distribution } = (await client.settings()).settings
  if (isKubernetes(distribution)) return await client.routes(APP_ROUTES).apps({ objects: '1' })
  throw new CliError(
    'MUSTER_E_REFUSED',
    `this cluster runs no Kubernetes: its distribution is ${distribution}`,
    'apps need a cluster with k3s or k0s',
  )
}

/** Returns the app's report, extended with the objects that were deleted or taken over by another app. */
export async function withStrays(app: AppReport, options: AppOptions, context: Context): Promise<AppReport> {
  const apps = await context.connect(options).routes(APP_ROUTES).apps({ check: app.name })
  const checkedApp = apps.find(({ name, sha256 }) => name === app.name && sha256 === app.sha256)
  return { ...app, strays: checkedApp?.strays }
}

/** Returns whether Kubernetes has objects of an app that is not in the plan, or null if no server can tell. */
export async function readLeftovers(app: string, client: DaemonClient): Promise<boolean | null> {
  const { hasLeftovers, isChecked } = await client.routes(APP_ROUTES).hasLeftovers({ app })
  return isChecked ? hasLeftovers : null
}

/** Returns the uploaded image archives of all apps. */
export async function readArchives(client: DaemonClient): Promise<readonly AppArchive[]> {
  return (await client.routes(APP_ROUTES).appImages({})).archives
}

/**
 * Uploads a manifest and adds it to the plan, or removes it from the plan if `text` is null.
 * @param reviewedSha256 the app's checksum when the user reviewed the change, or null for a new app
 */
export async function sendManifest(
  name: string,
  text: string | null,
  reviewedSha256: string | null,
  options: AppOptions,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const upload = text === null ? null : await client.takeManifest({ name, text })
  if (upload?.ok === false) throw new CliError('MUSTER_E_REFUSED', upload.message, upload.hint)

  const file = upload === null ? null : { url: null, sha256: upload.sha256 }
  await confirmAndSend(
    { verb: 'manifest', name, file },
    null,
    { ...options, basis: { app: { name, sha256: reviewedSha256 } } },
    context,
  )
}

/** Asks the leader to validate a manifest change as a dry run. Kubernetes may still reject the objects later. */
export const requireManifestAccepted = (
  name: string,
  sha256: string,
  options: AppOptions,
  context: Context,
): Promise<void> => requireAccepted({ verb: 'manifest', name, file: { url: null, sha256 } }, options, context)

export const concurrentChangeError = (name: string): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    `somebody else changed ${name} in the meantime`,
    'see `muster app list`, and run the command again',
  )
