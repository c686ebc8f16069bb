/** Compares a site with the folder, using the code and the guards of `config apply`, `upgrade` and `app apply`. */
import { refuseForeignToken, settingsFromFiles } from '../../../cli/config/apply.ts'
import {
  type ChangeOptions,
  effectLines,
  refuseFixedKeys,
  sendSettings,
  settingsCommand,
} from '../../../cli/config/change-settings.ts'
import { changesBetween, settingChangeLines } from '../../../cli/config/settings-diff.ts'
import { requireAccepted } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { refuseLockout } from '../../../cli/operator/allowed-keys.ts'
import {
  dryRun,
  type PlannedUpgrade,
  resolveTarget,
  startUpgrade,
  untilUpgraded,
} from '../../../cli/rollout/upgrade.ts'
import { untilRolledOut, type WaitOptions } from '../../../cli/rollout/wait.ts'
import { ConfigError } from '../../../config/config-error.ts'
import { chartManifest } from '../../../config/manifest/chart-manifest.ts'
import { DEFAULT_POLICY } from '../../../core/plan/os.ts'
import { rolloutOutcome } from '../../../core/status/rollout-outcome.ts'
import { hasKubernetes, osRolloutOf, type StatusDocument } from '../../../core/status/status.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { APP_ROUTES } from '../../apps/api.ts'
import { ALL_APPS, type AppReport } from '../../apps/app-report.ts'
import { readChange, resultText } from '../../apps/cli/change-workflow.ts'
import { HelmError } from '../../apps/cli/charts/helm.ts'
import { objectsText, straysOf } from '../../apps/cli/deletions.ts'
import { executeChange } from '../../apps/cli/execute-change.ts'
import { presentApps, requireManifestAccepted } from '../../apps/cli/manifest-requests.ts'
import { backupLines, claimsToBackUp } from '../../volumes/cli/claim-deletion.ts'
import { imageState, mayOwnVolume } from '../core/guards.ts'
import type { WantedApp, WantedSite } from './folder.ts'

export interface FleetOptions extends ChangeOptions, Pick<WaitOptions, 'timeout'> {
  readonly retry?: true
  readonly deleteVolumes?: true
}

export interface Site extends WantedSite {
  /** Addresses this site, like `--cluster`. */
  readonly context: Context
  readonly options: FleetOptions
}

export interface Difference {
  readonly lines: readonly string[]
  /** Asks the site's leader for a dry run. */
  check?(): Promise<unknown>
  /** Absent if the site already has the change, but has not finished its rollout. */
  send?(): Promise<unknown>
  wait?(options: WaitOptions): Promise<unknown>
}

/** Changes nothing, and throws if a guard refuses the difference. */
export type Comparison = (site: Site, status: StatusDocument) => Promise<Difference | null>

export const compareSettings: Comparison = async ({ settings: files, options, context }, status) => {
  if (files === null) return null
  if (files.token !== null) await refuseForeignToken(files.token, options, context)
  const { settings: current, index } = await context.connect(options).settings()
  // --allow-downgrade only permits a version that the folder names. It does not reset an omitted one.
  const { wanted } = settingsFromFiles(current, files, {})
  const changes = changesBetween(current, wanted)
  const wait: Difference['wait'] = (how) =>
    untilRolledOut('distribution', index + Math.sign(changes.length), how, context)
  if (changes.length === 0) {
    const { state, text } = rolloutOutcome(status, 'distribution')
    return state === 'done' ? null : { lines: [text], wait }
  }
  refuseFixedKeys(changes)
  refuseLockout(current.operators, wanted.operators, options, context)
  return {
    lines: [
      ...changes.flatMap(settingChangeLines),
      ...(await effectLines(current, wanted, options, context)),
    ],
    check: async () =>
      requireAccepted(await settingsCommand(current, wanted, options, context), options, context),
    send: () => sendSettings(current, wanted, options, context),
    wait,
  }
}

export const compareImage: Comparison = async ({ image, window, options, context }, status) => {
  const state = image && imageState(status, image.release)
  if (image === null || state === 'runs') return null
  const { release: target, files } = image
  const { text } = rolloutOutcome(status, 'os')
  if (state === 'failed' && !options.retry)
    throw new CliError('MUSTER_E_REFUSED', text, 'if the folder’s image was not the cause, add --retry', {
      needsRetry: true,
    })
  const policy = { ...DEFAULT_POLICY, window, acceptDowntime: options.acceptDowntime === true }
  const planned: PlannedUpgrade = {
    target,
    policy,
    files,
    latest: osRolloutOf(status),
    order: [],
    source: null,
    signature: null,
  }
  let hasStarted = false
  const wait: Difference['wait'] = (how) => untilUpgraded(planned, hasStarted, how, context)
  if (state === 'under way') return { lines: [text], wait }
  const running = new Set(status.nodes.map(({ os }) => os.version ?? 'unknown'))
  return {
    lines: [
      `image: ${[...running].join(', ')} → ${target.version}${window === null ? '' : `, with reboots in ${window}`}`,
    ],
    check: () => dryRun(planned, options, context),
    async send() {
      const { images } = await resolveTarget(planned, options, context)
      hasStarted = (await startUpgrade({ ...planned, target: { ...target, images } }, null, options, context))
        .changed
    },
    wait,
  }
}

/** Returns the apps that may differ, with one request. A full comparison takes about six requests per app. */
export async function appsToCompare({ apps, context }: Site, status: StatusDocument): Promise<WantedApp[]> {
  const present: readonly AppReport[] =
    apps.length > 0 && hasKubernetes(status)
      ? await context.connect({}).routes(APP_ROUTES).apps({ check: ALL_APPS })
      : []
  return apps.filter(({ name, namespace = 'default', source }) => {
    const app = present.find((each) => each.name === name)
    const text = 'text' in source ? source.placedText : chartManifest(name, namespace, source)
    return app?.sha256 !== sha256Hex(text) || app.state === 'refused' || straysOf(app, 'deleted').length > 0
  })
}

export const compareApp =
  ({ name, namespace, source, location }: WantedApp): Comparison =>
  async ({ context, ...site }) => {
    // A longer timeout would become part of a chart's manifest, and so count as a difference.
    const options = { ...site.options, namespace, timeout: '5m' }
    const apps = await presentApps(options, context)
    const change = await readChange({ name, source, apps }, { ...options, dryRun: true }, context).catch(
      (error: unknown) => {
        // Rendering needs the site's Kubernetes version and APIs, so reading the folder cannot find this mistake.
        throw error instanceof HelmError
          ? new ConfigError([{ ...location, message: error.message, hint: error.hint }])
          : error
      },
    )
    if (change.isSameManifest && change.missing.length === 0) return null
    const owners = change.atRisk.filter(mayOwnVolume)
    if (owners.length > 0 && !options.deleteVolumes)
      throw new CliError(
        'MUSTER_E_REFUSED',
        `the app ${name} may lose ${objectsText(owners)}, and the data of its volumes`,
        change.deleted === null
          ? `${change.warnings[0]}. Fix that so that muster can tell, or add --delete-volumes`
          : 'keep these objects in the app, or add --delete-volumes',
      )
    const claims = await claimsToBackUp(change.atRisk, options, context)
    return {
      lines: [`app ${name} ${resultText(change, true)}`, ...change.warnings, ...backupLines(claims, options)],
      check: async () =>
        change.isSameManifest || requireManifestAccepted(name, change.sha256, options, context),
      send: () => executeChange(change, claims, options, context),
    }
  }
