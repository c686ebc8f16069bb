/** Changes the cluster settings: shows the diff, asks for confirmation and sends the command. */

import type { Command as CliCommand } from 'commander'
import { FIXED_KEYS } from '../../config/cluster/cluster-edits.ts'
import type { LocalManifest } from '../../config/cluster/manifests.ts'
import { FIRST_LEVEL } from '../../core/base/levels.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { needsRollout } from '../../core/kubernetes/settings.ts'
import { DOWNGRADE_FLAG } from '../../core/kubernetes/version-change.ts'
import { POLICY_NAMES, removedKeys } from '../../core/plan/access.ts'
import { buildSettingsChange, type Command } from '../../core/plan/commands.ts'
import { isMinorDowngrade } from '../../core/plan/revisions.ts'
import {
  confirmAndSend,
  describeRequiredLevel,
  REASON_LENGTH_MAX,
  raiseLevelIfNeeded,
  readReasonAndKey,
  requireAccepted,
  requireCurrent,
  withCommandOptions,
  withYesOption,
} from '../framework/cluster-command.ts'
import type { Context, SettingsEffects, VolumeBackupOption } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { settingsEffects } from '../framework/feature.ts'
import { describeAccessChanges } from '../operator/access-history.ts'
import { type OwnKeyOptions, refuseLockout } from '../operator/allowed-keys.ts'
import { fetchKeyRecords, keysToRevoke } from '../operator/key-records.ts'
import { type WaitOptions, waitUntilRolledOut } from '../rollout/wait.ts'
import { confirm, requireTerminalOrYes } from '../terminal/confirm.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { checkVersionChange } from './downgrade-check.ts'
import { restartLines } from './restart-text.ts'
import { diffSettings, type SettingChange, settingChangeLines } from './settings-diff.ts'

export interface ChangeOptions extends OwnKeyOptions, VolumeBackupOption {
  readonly dryRun?: true
  readonly acceptDowntime?: true
  readonly allowDowngrade?: true
  /** Set by `muster rollout rollback`, to suppress the hint about how to roll the change back. */
  readonly isRollback?: true
  /** The values that were decrypted from the settings files. */
  readonly secrets?: readonly string[]
  /** The labels to send with the settings, and keys to revoke besides those that the settings remove. */
  readonly keyChanges?: Pick<Extract<Command, { verb: 'config' }>, 'labels' | 'revoke'>
}

export const CHANGE_HELP = `
JSON output with --dry-run: {"changed", "settings": [{"key", "from", "to"}]}. Secrets are redacted.`

export const withChangeOptions = (command: CliCommand): CliCommand =>
  withYesOption(withCommandOptions(command))
    .option('--dry-run', 'show and validate the changes without applying them')
    .option('--accept-downtime', 'continue even if restarting a server makes the cluster unavailable')

/** Adds --allow-downgrade to a command that can change the Kubernetes version. */
export const withDowngradeOption = (command: CliCommand): CliCommand =>
  command.option(DOWNGRADE_FLAG, 'allow a downgrade of k3s or k0s within the same minor version')

interface ChangeTexts {
  readonly annotateChange?: (change: SettingChange) => string
  /** A note that is shown before the confirmation prompt. */
  readonly note?: string
  readonly unchangedMessage?: string
  /** The manifests to upload with the change. */
  readonly manifests?: readonly LocalManifest[]
  /** A hook that runs after the user confirms the new settings, and before they are sent to the cluster. */
  readonly prepare?: () => Promise<void>
}

const ACCESS_KEYS: readonly string[] = ['operators', ...POLICY_NAMES]

const UNCHANGED_MESSAGE = 'the cluster has these settings already: nothing to change'

/** Shows the difference between the settings, asks for confirmation unless --yes is set, and applies the change. */
export async function changeSettings(
  current: ClusterSettings,
  desired: ClusterSettings,
  options: ChangeOptions & WaitOptions,
  context: Context,
  {
    annotateChange = () => '',
    note,
    unchangedMessage = UNCHANGED_MESSAGE,
    manifests = [],
    prepare = async () => undefined,
  }: ChangeTexts = {},
): Promise<void> {
  const changes = diffSettings(current, desired, options.secrets)
  const preview = { changed: changes.length > 0, settings: changes }

  if (changes.length === 0) {
    await requireCurrent({ settings: current }, options, context)
    // With 0 as the minimum plan index, this waits for any rollout that is still running.
    if (options.wait && !options.dryRun) await waitUntilRolledOut('distribution', 0, options, context)
    const answer = options.dryRun === true ? preview : { ok: true, message: unchangedMessage, changed: false }
    return options.json === true ? context.printJson(answer) : context.print(unchangedMessage)
  }

  refuseFixedKeys(changes)
  refuseLockout(current.operators, desired.operators, options, context)

  const effects = await describeChangeEffects(current, desired, options, context)
  const { warnings, protect } = await settingsEffects(current, desired, manifests, options, context)
  const deletionWarnings = warnings.map(sanitizeText)
  const changeLines = diffLines(changes, annotateChange)

  if (options.dryRun === true) {
    if (options.json !== true) {
      context.print([...changeLines, ...deletionWarnings, ...(note ? [note] : [])].join('\n'))
    } else {
      for (const line of deletionWarnings) context.printNote(line)
    }
    await requireAccepted(
      await buildSettingsCommand(current, desired, options, context),
      options,
      context,
      preview,
    )
    return options.json === true ? context.printJson(preview) : undefined
  }

  readReasonAndKey(options, context)
  if (options.yes !== true) {
    requireTerminalOrYes(context.io)
    const command = await buildSettingsCommand(current, desired, options, context)
    const levelWarnings = await describeRequiredLevel(command, options, context)
    await confirm(
      [
        'For all machines:',
        ...changeLines,
        ...effects,
        ...deletionWarnings,
        ...(note ? [note] : []),
        ...levelWarnings,
      ].join('\n'),
      context.io,
    )
    await raiseLevelIfNeeded(command, options, context)
  } else {
    // Without a prompt, the output still names every reset and every change of access.
    const notable = changes.filter(
      (change) => ACCESS_KEYS.includes(change.key) || annotateChange(change) !== '',
    )
    const notableLines = diffLines(notable, annotateChange).map((line) => line.trimStart())
    for (const line of [...notableLines, ...deletionWarnings]) context.printNote(line)
  }

  await uploadManifests(manifests, options, context)
  await prepare()
  await sendAndPrintSettings(current, desired, protect, options, context)
}

export const diffLines = (
  changes: readonly SettingChange[],
  annotateChange: (change: SettingChange) => string = () => '',
): string[] =>
  changes.flatMap((change) =>
    settingChangeLines(change).map((line) => `  ${sanitizeText(line)}${annotateChange(change)}`),
  )

const isRollout = (current: ClusterSettings, desired: ClusterSettings): boolean =>
  needsRollout(current.k3s, desired.k3s)

/**
 * Detects an upgrade to a new Kubernetes minor version. Such an upgrade is irreversible, because the older version may
 * not read the newer data.
 */
async function isIrreversible(
  current: ClusterSettings,
  desired: ClusterSettings,
  options: ChangeOptions,
  context: Context,
): Promise<boolean> {
  const targetVersion = desired.k3s?.version ?? null
  if (targetVersion === null || targetVersion === current.k3s?.version) return false

  const currentVersion =
    current.k3s?.version ?? (await context.connect(options).status()).distribution.version
  return currentVersion !== null && isMinorDowngrade(targetVersion, currentVersion)
}

/** Describes the effects of a change for the prompt. Throws for a downgrade without --allow-downgrade. */
export async function describeChangeEffects(
  current: ClusterSettings,
  desired: ClusterSettings,
  options: ChangeOptions,
  context: Context,
): Promise<string[]> {
  const client = context.connect(options)
  const { runningVersion, warnings } = await checkVersionChange(
    current,
    desired,
    options.allowDowngrade === true,
    client,
  )
  const isPermanent = await isIrreversible(current, desired, options, context)

  return [
    ...restartLines(current, desired, runningVersion),
    ...warnings,
    ...(isPermanent
      ? ['To return to the older minor version later, you must restore a snapshot from before this upgrade.']
      : []),
  ]
}

/** Prints configuration warnings, for example about a manifest that Kubernetes will reject. */
export function printConfigWarnings(advice: readonly HostProblem[], context: Context): void {
  for (const { message, hint } of advice) context.printNote(`warning: ${message}; ${hint}`)
}

async function uploadManifests(
  manifests: readonly LocalManifest[],
  options: ChangeOptions,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  for (const { name, text } of manifests) {
    const uploadResult = await client.takeManifest({ name, text })
    if (!uploadResult.ok) throw new CliError('MUSTER_E_REFUSED', uploadResult.message, uploadResult.hint)
  }
}

/** Sends the new settings and prints the result. `current` must be the settings that the user reviewed. */
async function sendAndPrintSettings(
  current: ClusterSettings,
  desired: ClusterSettings,
  protect: SettingsEffects['protect'],
  options: ChangeOptions & WaitOptions,
  context: Context,
): Promise<void> {
  const isPermanent = await isIrreversible(current, desired, options, context)
  const settingsBefore = options.wait && (await context.connect(options).settings())

  let message = ''
  await protect(async () => {
    message = await sendSettings(current, desired, options, context)
  })
  if (settingsBefore) await waitUntilRolledOut('distribution', settingsBefore.index + 1, options, context)

  const settings = diffSettings(current, desired, options.secrets)
  if (options.json === true) return context.printJson({ ok: true, message, changed: true, settings })
  context.print(sanitizeText(message))

  if (desired.k3s !== null && desired.address !== undefined && desired.address !== current.address) {
    context.printNote(
      `Kubernetes’ certificates will include ${desired.address} once ${desired.distribution} has restarted on each server. You can use the kubeconfig from \`muster kubeconfig\` without waiting for the restarts.`,
    )
  }

  if (!isRollout(current, desired)) return
  if (options.wait) return context.print('the rollout is done')

  const rollbackHint =
    isPermanent || options.isRollback ? '' : ', and `muster rollout rollback --settings` undoes it'
  context.printNote(`\`muster rollout status --watch\` shows the progress${rollbackHint}.`)
}

export async function sendSettings(
  current: ClusterSettings,
  desired: ClusterSettings,
  options: ChangeOptions,
  context: Context,
): Promise<string> {
  // The basis holds the values that the user reviewed, and the leader refuses the command if they have changed since.
  // The reverse change, from `desired` to `current`, adds the settings that were absent.
  const basis = { settings: { ...current, ...buildSettingsChange(desired, current) } }
  const reason = buildHistoryReason(current, desired, options)
  return await confirmAndSend(
    await buildSettingsCommand(current, desired, options, context),
    null, // No question, because the caller has already asked for confirmation.
    { ...options, ...reason, basis },
    context,
  )
}

/**
 * Builds the history entry's text from the changed keys, the changes of access and --why. If they do not all fit, the
 * changes of access come first, and then --why.
 */
function buildHistoryReason(
  current: ClusterSettings,
  desired: ClusterSettings,
  { why, keyChanges, secrets }: ChangeOptions,
): { why: string; listsSettings: boolean } {
  const changes = diffSettings(current, desired, secrets)
  const keys = new Set(
    changes.map(({ key, to }) =>
      key === 'distribution.version' && typeof to === 'string'
        ? `${key} to ${to}`
        : key.split('.').slice(0, 2).join('.'),
    ),
  )
  if (keyChanges !== undefined) keys.add('operators')

  const changeSummary = `changed: ${[...keys].join(', ')}`
  const access = describeAccessChanges(current, desired)
  const join = (...parts: (string | null | undefined)[]): string => parts.filter(Boolean).join('; ')

  const fullReason = join(changeSummary, access, why)
  if (fullReason.length <= REASON_LENGTH_MAX) return { why: fullReason, listsSettings: true }
  if (access === null && why !== undefined) return { why, listsSettings: false }
  return { why: join(access, why, changeSummary).slice(0, REASON_LENGTH_MAX), listsSettings: true }
}

/** Throws if a change affects a setting that is fixed when the cluster forms. */
export function refuseFixedKeys(changes: readonly SettingChange[]): void {
  const fixedKeyChange = changes.find(({ key }) => FIXED_KEYS.includes(key))
  if (fixedKeyChange === undefined) return
  throw new CliError(
    'MUSTER_E_REFUSED',
    `${settingChangeLines(fixedKeyChange).join()}: this setting cannot be changed in an existing cluster`,
    'keep the current value, or create a new cluster with the new value and migrate your apps',
  )
}

/** Builds the command that changes the cluster settings. */
export async function buildSettingsCommand(
  current: ClusterSettings,
  desired: ClusterSettings,
  options: ChangeOptions,
  context: Context,
): Promise<Extract<Command, { verb: 'config' }>> {
  const client = context.connect(options)
  const status = await client.status()
  // A plan of the first level stores some settings among k3s' variables, which this command would overwrite.
  if (status.cluster.level === FIRST_LEVEL) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the settings cannot be changed while the cluster has format level ${FIRST_LEVEL}`,
      'run `muster level raise`',
    )
  }

  const { revoke: otherKeys = [], labels } = options.keyChanges ?? {}
  const invalidKeys = [...removedKeys(current, desired), ...otherKeys]
  const revoke =
    invalidKeys.length === 0 ? [] : keysToRevoke(invalidKeys, await fetchKeyRecords(client, status))
  return {
    verb: 'config',
    settings: buildSettingsChange(current, desired),
    ...(labels && { labels }),
    ...(revoke.length > 0 && { revoke }),
    acceptDowntime: options.acceptDowntime === true,
    ...(options.allowDowngrade === true && { allowDowngrade: true }),
  }
}
