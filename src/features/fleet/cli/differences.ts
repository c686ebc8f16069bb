/**
 * Compares a site's settings, sealed settings and image with the folder, using the code and the guards of the
 * single-site commands.
 */
import { refuseForeignToken } from '../../../cli/config/apply.ts'
import {
  buildSettingsCommand,
  type ChangeOptions,
  describeChangeEffects,
  refuseFixedKeys,
  sendSettings,
} from '../../../cli/config/change-settings.ts'
import { type PruneOption, RESET_NOTE, settingsFromFiles } from '../../../cli/config/from-files.ts'
import { diffSettings, settingChangeLines } from '../../../cli/config/settings-diff.ts'
import { requireAccepted } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { refuseLockout } from '../../../cli/operator/allowed-keys.ts'
import { findRestoredAccess } from '../../../cli/operator/restored-access.ts'
import type { PlannedUpgrade } from '../../../cli/rollout/plan-upgrade.ts'
import { resolveTarget } from '../../../cli/rollout/resolve-target.ts'
import { dryRunUpgrade, startUpgrade } from '../../../cli/rollout/start-upgrade.ts'
import { type ClusterSettings, formatAuthorizedKeys } from '../../../core/base/settings.ts'
import { applySettingsChange } from '../../../core/plan/commands.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../core/plan/os.ts'
import { withoutKeys } from '../../../core/plan/revoked-keys.ts'
import type { SealedName } from '../../../core/plan/sealed-settings.ts'
import { rolloutOutcome } from '../../../core/status/rollout-outcome.ts'
import { osRolloutOf, type StatusDocument } from '../../../core/status/status.ts'
import { desiredBucketSetting, type TemporaryOption } from '../../backups/cli/bucket.ts'
import { compareSetting } from '../../sealed-settings/cli/change.ts'
import { requireFinalBackupsCopied } from '../../volumes/cli/claim-deletion.ts'
import { imageState, needsDowntime } from '../core/guards.ts'
import type { OpenRollout } from '../core/health.ts'
import type { Part } from '../core/parts.ts'
import type { SiteProblem } from '../core/site-state.ts'
import type { DesiredSite } from './folder.ts'

export interface FleetOptions extends ChangeOptions, PruneOption, TemporaryOption {
  readonly timeout?: number
  readonly retry?: true
  readonly deleteVolumes?: true
  readonly diff?: true
  readonly showSecrets?: true
  readonly exitIfScheduled?: true
  readonly only?: readonly string[]
  readonly skip?: readonly string[]
}

export interface Site extends DesiredSite {
  /** Addresses this site, like `--cluster`. */
  readonly context: Context
  readonly options: FleetOptions
  /** Reports something that a run neither changes nor fails for. */
  note(text: string): void
  /** Reports a difference that the site cannot get. The site still gets the other parts. */
  omit(part: Part, problem: SiteProblem): void
}

export interface Difference {
  readonly lines: readonly string[]
  /** The resets of settings and the newly authorized keys. */
  readonly sensitive?: readonly string[]
  /** Replaces the part under which the difference was compared. */
  readonly part?: Part
  /** Set if the change does not wait for the site's wave. */
  readonly isUrgent?: boolean
  /** Throws if the change must not be made. */
  guard?(): unknown
  /** Asks the site's leader for a dry run. */
  check?(): Promise<unknown>
  /** Returns the rollout that the change may have started. */
  send(): Promise<OpenRollout['part'] | null>
}

/** Changes nothing. Returns null if the site matches the folder in this part. */
export type ComparePart = (site: Site, status: StatusDocument) => Promise<Difference | null>

export const optionsForSite = (
  { acceptDowntime, ...otherOptions }: FleetOptions,
  status: StatusDocument,
): FleetOptions => ({
  ...otherOptions,
  ...(acceptDowntime && needsDowntime(status) && { acceptDowntime }),
})

/**
 * Returns the settings that stay as they are, because the folder would restore access. One such key holds back all keys,
 * because the folder would also remove its replacement.
 */
async function omittedSettings(
  site: Site,
  current: ClusterSettings,
  desired: ClusterSettings,
): Promise<(keyof ClusterSettings)[]> {
  if (diffSettings(current, desired).length === 0) return []

  const { options, context } = site
  const omitted: (keyof ClusterSettings)[] = []
  for (const { setting, message, hint } of await findRestoredAccess(
    current,
    desired,
    context.connect(options),
  )) {
    if (setting === 'operators') {
      site.omit('keys', { reason: `no keys are changed, because the folder ${message}`, hint })
      omitted.push('operators', 'readers')
    } else {
      site.omit('settings', { reason: `a setting is left out, because the folder ${message}`, hint })
      omitted.push(setting)
    }
  }
  return omitted
}

export const compareSettings: ComparePart = async (site, status) => {
  const { settings: settingsFiles, revoked, secrets, context } = site
  if (settingsFiles === null) return null

  const options = { ...optionsForSite(site.options, status), secrets }
  if (settingsFiles.token !== null) await refuseForeignToken(settingsFiles.token, options, context)
  const { settings: current } = await context.connect(options).settings()

  const fromFiles = settingsFromFiles(current, settingsFiles, options)
  if (fromFiles.keptKeys.length > 0) {
    site.note(`settings that the folder does not set, and that stay: ${fromFiles.keptKeys.join(', ')}`)
  }

  const currentWithoutRevoked = withoutKeys(current, revoked)
  const listedWithoutRevoked = withoutKeys(fromFiles.desired, revoked)
  const omitted = await omittedSettings(site, currentWithoutRevoked, listedWithoutRevoked)
  const desired = applySettingsChange(
    listedWithoutRevoked,
    Object.fromEntries(omitted.map((name) => [name, currentWithoutRevoked[name] ?? null])),
  )

  const changes = diffSettings(currentWithoutRevoked, desired, secrets)
  if (changes.length === 0) return null

  const resets = changes.filter(({ key }) => fromFiles.resetKeys.includes(key))
  const newKeys = formatAuthorizedKeys(desired).filter(
    (key) => !formatAuthorizedKeys(currentWithoutRevoked).includes(key),
  )
  const lines = changes.flatMap((change) =>
    settingChangeLines(change).map((line) => (resets.includes(change) ? `${line}${RESET_NOTE}` : line)),
  )

  // A downgrade makes `describeChangeEffects` throw. That is a refusal, and must not hide the lines.
  const effects = describeChangeEffects(current, desired, options, context)
  return {
    part: changes.every(({ key }) => key === 'operators') ? 'keys' : 'settings',
    lines: [...lines, ...(await effects.catch(() => []))],
    sensitive: [
      ...resets.map(({ key }) => `the reset of ${key}`),
      ...newKeys.map((key) => `the new key ${key}`),
    ],
    async guard() {
      refuseFixedKeys(changes)
      refuseLockout(current.operators, desired.operators, options, context)
      await effects
    },
    check: async () =>
      requireAccepted(await buildSettingsCommand(current, desired, options, context), options, context),
    send: () => sendSettings(current, desired, options, context).then(() => 'settings'),
  }
}

export const compareSealed =
  (name: SealedName): ComparePart =>
  async (site) => {
    const { bucket = null, options, context } = site
    const value = site[name]
    if (value === undefined) return null

    const desired = name === 'bucket' ? desiredBucketSetting(bucket, options) : { name, value }
    const difference = await compareSetting(desired, options, context)
    if (difference === null) return null

    const send = async (): Promise<null> => {
      if (name === 'bucket' && value === null) await requireFinalBackupsCopied(options, context)
      for (const note of await difference.send()) context.printNote(note)
      return null
    }

    // The bucket's old key may have leaked, and cannot be disabled until all sites have the new one.
    return {
      ...difference,
      send,
      isUrgent: name === 'bucket' && difference.before?.url === difference.after?.url,
    }
  }

/** Throws an error with `needsRetryFlag` in its data if the image has already failed at the site. */
export const compareImage: ComparePart = async (
  { image, window, options: fleetOptions, context },
  status,
) => {
  const state = image && imageState(status, image.release)
  if (image === null || state === 'runs' || state === 'under way') return null

  const options = optionsForSite(fleetOptions, status)
  if (state === 'failed' && !options.retry) {
    const hint = 'if the folder’s image was not the cause, add --retry'
    throw new CliError('MUSTER_E_REFUSED', rolloutOutcome(status, 'os').text, hint, { needsRetry: true })
  }

  const { release: target, files } = image
  const policy = { ...DEFAULT_ROLLOUT_POLICY, window, acceptDowntime: options.acceptDowntime === true }
  const latestRollout = osRolloutOf(status)
  const plannedUpgrade: PlannedUpgrade = {
    target,
    policy,
    files,
    latestRollout,
    order: [],
    source: null,
    signature: null,
  }
  const runningVersions = new Set(status.nodes.map(({ os }) => os.version ?? 'unknown'))
  const reboots = window === null ? '' : `, with reboots in ${window}`
  return {
    lines: [`image: ${[...runningVersions].join(', ')} → ${target.version}${reboots}`],
    check: () => dryRunUpgrade(plannedUpgrade, options, context),
    async send() {
      const { images } = await resolveTarget(plannedUpgrade, options, context)
      const resolved = { ...plannedUpgrade, target: { ...target, images } }
      const { changed } = await startUpgrade(resolved, null, options, context)
      return changed ? 'image' : null
    },
  }
}
