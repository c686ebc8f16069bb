/** Implements `muster config apply`, which sets the cluster settings from files. */

import { isDeepStrictEqual } from 'node:util'
import type { Command as CliCommand } from 'commander'
import { redactedCopy } from '../../config/manifest/ciphertext.ts'
import { withDecryption } from '../../config/reading/decrypting.ts'
import { withoutSecrets } from '../../config/reading/secrecy.ts'
import { type ClusterFiles, readClusterFiles } from '../../config.ts'
import { settingsWhere } from '../../core/base/setting-keys.ts'
import { type ClusterSettings, formatAuthorizedKeys } from '../../core/base/settings.ts'
import type { K3sArguments } from '../../core/kubernetes/settings.ts'
import { addressCapacity } from '../../core/plan/mesh-addresses.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { COMMAND_HELP, readReasonAndKey } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { settingsEffects, withVolumeBackupOption } from '../framework/feature.ts'
import { describeForeignCluster, type FileToken } from '../framework/foreign-token.ts'
import { retryIfOutdated } from '../framework/outdated.ts'
import { refuseLockout, withOwnKeyOption } from '../operator/allowed-keys.ts'
import { type WaitOptions, withWaitOptions } from '../rollout/wait.ts'
import { declinedError, isYes, promptUser, requireTerminalOrYes } from '../terminal/confirm.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import {
  type ChangeOptions,
  changeSettings,
  describeChangeEffects,
  diffLines,
  printConfigWarnings,
  refuseFixedKeys,
  sendAndPrintSettings,
  uploadManifests,
  withChangeOptions,
  withDowngradeOption,
} from './change-settings.ts'
import { diffSettings, type SettingChange, settingChangeLines } from './settings-diff.ts'

const HELP = `${COMMAND_HELP} "changed" says whether any setting differs, also with --dry-run.
Keys that the files omit are reset to their defaults, after a separate confirmation. With --keep they keep their current
values. With --yes alone they are reset and listed. A list in a file replaces the cluster's whole list.

Some settings are kept even if the files omit them: operator and reader keys, manifests, failover_after and
volume_backups. distribution.version and distribution.download are also kept, unless you pass --allow-downgrade. To
change a single setting, use \`muster config set KEY VALUE\`.

JSON output with --dry-run: {"changes": [{"key", "from", "to", "isDefault"}], "settings": [{"key", "from", "to"}]}.
"changes" uses internal names, and "settings" uses configuration keys. Secrets are redacted.

Examples:
  muster config apply --dry-run /etc/muster/muster.yaml
  muster config apply --keep --yes my-cluster.yaml
  muster config apply /etc/muster/muster.yaml --why "k3s v1.34"`

export function addConfigApply(config: CliCommand, context: Context): void {
  const command = withOwnKeyOption(withChangeOptions(config.command('apply')))
  withWaitOptions(withDowngradeOption(withVolumeBackupOption(command)))
    .option('--keep', 'keep the current values of settings that the files omit')
    .summary('apply a configuration file to the whole cluster')
    .description(
      'Applies the cluster settings in the files to all machines, and names the keys that it ignores. Changes to the k3s settings or version are rolled out one machine at a time.',
    )
    .argument('<file...>', 'configuration files in the format that `muster up` reads')
    .addHelpText('after', HELP)
    .action((files: string[], options: ApplyOptions) => {
      // Read the files only once, because they may be pipes.
      const { result: clusterFiles, secrets } = withDecryption(context.io.env, () =>
        readClusterFiles(files, context.io.env),
      )
      for (const warning of clusterFiles.ignoredKeyNotes) context.printNote(`warning: ${warning}`)
      return retryIfOutdated(context, () => applyFiles(clusterFiles, { ...options, secrets }, context))
    })
}

interface ApplyOptions extends ChangeOptions, WaitOptions {
  readonly keep?: true
}

async function applyFiles(files: ClusterFiles, options: ApplyOptions, context: Context): Promise<void> {
  const { token, omittedKeys, manifests, advice } = files
  if (token !== null) await refuseForeignToken(token, options, context)

  const { settings: current } = await context.connect(options).settings()
  const { kept: withOmittedKept, wanted: desired } = settingsFromFiles(current, files, options)
  printConfigWarnings(advice, context)
  if (!options.keep && omittedKeys.includes('k3s.version') && desired.k3s?.version != null) {
    context.printNote(`No file sets distribution.version: it stays ${desired.k3s.version}.`)
  }

  const changes = diffSettings(current, desired, options.secrets)
  const explicitChanges = diffSettings(current, withOmittedKept, options.secrets)
  const resets = changes.filter(
    (change) => !explicitChanges.some((other) => isDeepStrictEqual(other, change)),
  )

  if (resets.length === 0 || options.yes === true || options.dryRun === true) {
    const annotateChange = (change: SettingChange): string =>
      resets.some(({ key }) => key === change.key) ? RESET_NOTE : ''

    const extraJson = { changes: plannedChanges(current, desired, omittedKeys, options.secrets) }
    await changeSettings(current, desired, options, context, {
      annotateChange,
      extraJson,
      manifests,
    })

    if (resets.length > 0 && options.dryRun !== true) {
      context.printNote(
        `Reset to defaults, because no file sets them: ${resets.flatMap(settingChangeLines).join('; ')}`,
      )
    }
    return
  }

  // Some settings would be reset, so validate both alternatives and let the user choose.
  for (const candidate of [desired, withOmittedKept]) {
    refuseFixedKeys(diffSettings(current, candidate, options.secrets))
    refuseLockout(current.operators, candidate.operators, options, context)
  }

  const effects = await describeChangeEffects(current, desired, options, context)
  const effectsIfKept = await describeChangeEffects(current, withOmittedKept, options, context)
  const { warnings, protect } = await settingsEffects(current, desired, manifests, options, context)
  const deletionWarnings = warnings.map(sanitizeText)

  readReasonAndKey(options, context)
  requireTerminalOrYes(context.io)
  const hasExplicitChanges = explicitChanges.length > 0
  const question = hasExplicitChanges
    ? 'Continue? y: apply all of it, k: keep the keys that the file does not set [y/k/N]'
    : 'Reset them? [y/N]'
  const answer = await promptUser(
    [
      ...(hasExplicitChanges ? ['For all machines:', ...diffLines(explicitChanges)] : []),
      ...deletionWarnings,
      'The file does not set these keys. They would go back to their defaults:',
      ...diffLines(resets),
      ...effects.map((line) => (effectsIfKept.includes(line) ? line : `If they are reset: ${line}`)),
      ...effectsIfKept.filter((line) => !effects.includes(line)).map((line) => `If they are kept: ${line}`),
      question,
    ].join('\n'),
    context.io,
  )

  const keepsOmitted = hasExplicitChanges && /^k(eep)?$/i.test(answer)
  if (!isYes(answer) && !keepsOmitted) throw declinedError()
  const chosenSettings = keepsOmitted ? withOmittedKept : desired

  await uploadManifests(manifests, options, context)
  await sendAndPrintSettings(current, chosenSettings, protect, options, context)
}

/** Returns the settings to apply (`wanted`), and the alternative in which all omitted keys keep their values (`kept`). */
export function settingsFromFiles(
  current: ClusterSettings,
  { cluster, omittedKeys }: ClusterFiles,
  options: ApplyOptions,
): Record<'kept' | 'wanted', ClusterSettings> {
  // Even without --keep, some omitted settings keep their values. Those that select the Kubernetes binary (`program`)
  // are reset only with --allow-downgrade.
  const preservedSettings: readonly string[] = settingsWhere(
    ({ whenOmitted }) => whenOmitted === 'stays' || (whenOmitted === 'program' && !options.allowDowngrade),
  )

  // If the file sets a different Kubernetes version, do not keep the download URLs of the current version.
  const isOtherVersion = !omittedKeys.includes('k3s.version') && cluster.k3s?.version !== current.k3s?.version
  const keepableSettings = omittedKeys.filter((setting) => setting !== 'k3s.artefacts' || !isOtherVersion)

  const withOmittedKept = withCurrentValues(current, cluster, keepableSettings)
  const desired = options.keep
    ? withOmittedKept
    : withCurrentValues(
        current,
        cluster,
        keepableSettings.filter((setting) => preservedSettings.includes(setting)),
      )
  return { kept: withOmittedKept, wanted: desired }
}

export async function refuseForeignToken(
  token: FileToken,
  options: ApplyOptions,
  context: Context,
): Promise<void> {
  const { cluster } = await context.connect(options).status()
  const foreignClusterName = describeForeignCluster(token, cluster)
  if (foreignClusterName !== null) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the configuration has the token of ${foreignClusterName}, but this cluster is ${cluster.network}; nothing was changed`,
      'check the file name and --cluster; to apply the same settings to several clusters, use a file without a token',
    )
  }
  if (cluster.networkId === undefined && token.token.pin === null) {
    context.printNote(
      'The daemon is too old to verify that the token belongs to this cluster, so only the token’s network name was checked.',
    )
  }
}

export const RESET_NOTE = ' (reset to the default: no file sets it)'

/** Returns a copy of `desired` in which the listed settings, such as `k3s.version`, keep their `current` values. */
function withCurrentValues(
  current: ClusterSettings,
  desired: ClusterSettings,
  settings: readonly string[],
): ClusterSettings {
  const merged = settings.reduce<unknown>(
    (partial, setting) => withSetting(partial, current, setting.split('.')),
    desired,
  )
  const settingsWithKept = merged as ClusterSettings

  // A file that does not mention the distribution has the defaults of k3s, which another distribution cannot use.
  const distributionSettings = settingsWhere(({ keys }) =>
    keys.some((key) => key.startsWith('distribution.')),
  )
  const hasNoKubernetes =
    current.k3s === null && distributionSettings.every((name) => settings.includes(name))

  return {
    ...settingsWithKept,
    ...(hasNoKubernetes && { k3s: null }),
    maxNodes: Math.min(settingsWithKept.maxNodes, addressCapacity(settingsWithKept.vpnCidr)),
  }
}

/** Copies the value at a path from `from` into a copy of `into`. Does nothing if the path does not exist. */
function withSetting(
  into: unknown,
  from: unknown,
  [name = '', ...remainingPath]: readonly string[],
): unknown {
  if (!isRecord(into) || !isRecord(from) || !(name in from)) return into
  return {
    ...into,
    [name]: remainingPath.length === 0 ? from[name] : withSetting(into[name], from[name], remainingPath),
  }
}

/** Lists the changed settings for the JSON output. Keys are ClusterSettings paths, not configuration file keys. */
function plannedChanges(
  from: ClusterSettings,
  to: ClusterSettings,
  omittedKeys: readonly string[],
  secrets: readonly string[] = [],
): object[] {
  const diffObjects = (before: object, after: object, prefix: string): object[] =>
    Object.entries(after).flatMap(([name, newValue]: [string, unknown]) => {
      const oldValue: unknown = Reflect.get(before, name)
      const key = `${prefix}${name}`
      if (isDeepStrictEqual(oldValue, newValue)) return []
      if (prefix === '' && isRecord(oldValue) && isRecord(newValue)) {
        return diffObjects(oldValue, newValue, `${key}.`)
      }
      return [
        {
          key,
          from: redactValue(oldValue, secrets),
          to: redactValue(newValue, secrets),
          isDefault: omittedKeys.includes(key),
        },
      ]
    })

  // Convert the settings to the JSON layout of earlier releases, which scripts may rely on: read-only keys are listed
  // in `operators`, and `failoverAfterMs` is nested under `k3s`.
  const toLegacyLayout = ({ k3s, failoverAfterMs, readers, ...otherSettings }: ClusterSettings): object => ({
    ...otherSettings,
    operators: formatAuthorizedKeys({ ...otherSettings, readers }),
    k3s: k3s && { ...k3s, failoverAfterMs: failoverAfterMs ?? null },
  })

  return diffObjects(toLegacyLayout(from), toLegacyLayout(to), '')
}

/** Redacts decrypted values, and secrets in k3s arguments and environment variables. */
const redactValue = (value: unknown, secrets: readonly string[]): unknown =>
  redactedCopy(isK3sArguments(value) ? withoutSecrets(value) : value, secrets)

const isK3sArguments = (value: unknown): value is K3sArguments =>
  isRecord(value) && Array.isArray(value.args) && isRecord(value.env)
