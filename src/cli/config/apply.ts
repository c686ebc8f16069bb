import { isDeepStrictEqual } from 'node:util'
import type { Command as CliCommand } from 'commander'
import { withoutSecrets } from '../../config/reading/secrecy.ts'
import { readClusterFiles } from '../../config.ts'
import { settingsWhere } from '../../core/base/setting-keys.ts'
import { type ClusterSettings, writtenKeys } from '../../core/base/settings.ts'
import type { K3sArguments } from '../../core/kubernetes/settings.ts'
import { addressCapacity } from '../../core/plan/mesh-addresses.ts'
import { COMMAND_HELP } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { settingsWarnings } from '../framework/feature.ts'
import { type FileToken, foreignCluster } from '../framework/foreign-token.ts'
import { refuseLockout } from '../operator/allowed-keys.ts'
import { ask, declined, isYes, requireTerminalOrYes } from '../terminal/confirm.ts'
import { plain } from '../terminal/plain.ts'
import {
  type ChangeOptions,
  changeSettings,
  diffLines,
  effectLines,
  refuseFixedKeys,
  sendAndPrintSettings,
  uploadManifests,
  warningAdvice,
  withChangeOptions,
  withDowngradeOption,
} from './change-settings.ts'
import { changesBetween, type SettingChange, settingChangeLines } from './settings-diff.ts'

const HELP = `${COMMAND_HELP}
Keys that the files leave out go back to their defaults. You are asked about these separately; --keep keeps them, and with
--yes alone they are reset and listed. A list is one key: if a file has it, it replaces the cluster's. The keys of operators
and readers stay, the manifests, failover_after and volume_backups, and so do distribution.version and distribution.download, unless you add
--allow-downgrade. To change a single setting, use \`muster config set KEY VALUE\`.

With --dry-run --json {"changes": [{"key", "from", "to", "isDefault"}], "settings": [{"key", "from", "to"}]}: the
first list has internal names, the second the keys of the configuration. Secrets are hidden.

Examples:
  muster config apply --dry-run /etc/muster/muster.yaml
  muster config apply --keep --yes my-cluster.yaml
  muster config apply /etc/muster/muster.yaml --why "k3s v1.34"`

export function addConfigApply(config: CliCommand, context: Context): void {
  withDowngradeOption(withChangeOptions(config.command('apply')))
    .option('--keep', 'keep the settings that the files leave out')
    .summary('apply a configuration file to the whole cluster')
    .description(
      'Applies the cluster’s settings in the file to all machines, and ignores settings of a single machine. Changed settings or versions of k3s are rolled out, one machine after another.',
    )
    .argument('<file...>', 'configuration files, as `muster up` reads them')
    .addHelpText('after', HELP)
    .action((files: string[], options: ApplyOptions) => apply(files, options, context))
}

interface ApplyOptions extends ChangeOptions {
  readonly keep?: true
}

async function apply(files: readonly string[], options: ApplyOptions, context: Context): Promise<void> {
  const { cluster, token, unsaid, manifests, advice } = readClusterFiles(files, context.io.env)
  if (token !== null) await refuseForeignToken(token, options, context)
  const { settings: current } = await context.connect(options).settings()
  const stays: readonly string[] = settingsWhere(
    ({ leftOut }) => leftOut === 'stays' || (leftOut === 'program' && !options.allowDowngrade),
  )
  // Downloads of the old version are useless once the file has another version.
  const isOtherVersion = !unsaid.includes('k3s.version') && cluster.k3s?.version !== current.k3s?.version
  const keepable = unsaid.filter((setting) => setting !== 'k3s.artefacts' || !isOtherVersion)
  const kept = keepingCurrent(current, cluster, keepable)
  const wanted = options.keep
    ? kept
    : keepingCurrent(
        current,
        cluster,
        keepable.filter((setting) => stays.includes(setting)),
      )
  warningAdvice(advice, context)
  if (!options.keep && unsaid.includes('k3s.version') && wanted.k3s?.version != null)
    context.remark(`No file sets distribution.version: it stays ${wanted.k3s.version}.`)
  const changes = changesBetween(current, wanted)
  const fromFile = changesBetween(current, kept)
  const resets = changes.filter((change) => !fromFile.some((other) => isDeepStrictEqual(other, change)))
  if (resets.length === 0 || options.yes === true || options.dryRun === true) {
    const about = (change: SettingChange): string =>
      resets.some(({ key }) => key === change.key) ? BACK : ''
    const more = { changes: plannedChanges(current, wanted, unsaid) }
    await changeSettings(current, wanted, options, context, { about, more, manifests })
    if (resets.length > 0 && options.dryRun !== true)
      context.remark(
        `Reset to defaults, because no file sets them: ${resets.flatMap(settingChangeLines).join('; ')}`,
      )
    return
  }
  for (const each of [wanted, kept]) {
    refuseFixedKeys(changesBetween(current, each))
    refuseLockout(current.operators, each.operators, context)
  }
  const effects = await effectLines(current, wanted, options, context)
  const ifKept = await effectLines(current, kept, options, context)
  const deletions = (
    await settingsWarnings(context, current, wanted, manifests, context.connect(options))
  ).map(plain)
  requireTerminalOrYes(context.io)
  const answer = await ask(
    [
      ...(fromFile.length === 0 ? [] : ['For all machines:', ...diffLines(fromFile)]),
      ...deletions,
      'The file does not set these keys. They would go back to their defaults:',
      ...diffLines(resets),
      ...effects.map((line) => (ifKept.includes(line) ? line : `If they are reset: ${line}`)),
      ...ifKept.filter((line) => !effects.includes(line)).map((line) => `If they are kept: ${line}`),
      `${fromFile.length === 0 ? 'Reset them?' : 'Continue? y: apply all of it, k: keep the keys that the file does not set'} [${fromFile.length === 0 ? 'y' : 'y/k'}/N]`,
    ].join('\n'),
    context.io,
  )
  const chosen = isYes(answer) ? wanted : fromFile.length > 0 && /^k(eep)?$/i.test(answer) ? kept : null
  if (chosen === null) throw declined()
  await uploadManifests(manifests, options, context)
  await sendAndPrintSettings(current, chosen, options, context)
}

async function refuseForeignToken(token: FileToken, options: ApplyOptions, context: Context): Promise<void> {
  const { cluster } = await context.connect(options).status()
  const foreign = foreignCluster(token, cluster)
  if (foreign !== null)
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the configuration has the token of ${foreign}, but this cluster is ${cluster.network}; nothing was changed`,
      'check the file name and --cluster; to apply the same settings to several clusters, use a file without a token',
    )
  if (cluster.networkId === undefined && token.token.pin === null)
    context.remark('The daemon runs an older muster, so only the token’s network name was checked.')
}

const BACK = ' (reset to the default: no file sets it)'

/** @param settings by internal names: `admission`, `k3s.version` */
function keepingCurrent(
  current: ClusterSettings,
  wanted: ClusterSettings,
  settings: readonly string[],
): ClusterSettings {
  const all = settings.reduce<unknown>(
    (kept, setting) => withSetting(kept, current, setting.split('.')),
    wanted,
  )
  const kept = all as ClusterSettings
  return { ...kept, maxNodes: Math.min(kept.maxNodes, addressCapacity(kept.vpnCidr)) }
}

/** `into` with the value of `from` at this path, if both have one. */
function withSetting(into: unknown, from: unknown, [name = '', ...rest]: readonly string[]): unknown {
  if (!isRecord(into) || !isRecord(from) || !(name in from)) return into
  return { ...into, [name]: rest.length === 0 ? from[name] : withSetting(into[name], from[name], rest) }
}

/** By internal names, for scripts. */
function plannedChanges(from: ClusterSettings, to: ClusterSettings, unsaid: readonly string[]): object[] {
  const differing = (before: object, after: object, prefix: string): object[] =>
    Object.entries(after).flatMap(([name, now]: [string, unknown]) => {
      const was: unknown = Reflect.get(before, name)
      const key = `${prefix}${name}`
      if (isDeepStrictEqual(was, now)) return []
      if (prefix === '' && isRecord(was) && isRecord(now)) return differing(was, now, `${key}.`)
      return [{ key, from: showable(was), to: showable(now), isDefault: unsaid.includes(key) }]
    })
  // Scripts know these two by the names that they were released with.
  const flat = ({ k3s, failoverAfterMs, readers, ...others }: ClusterSettings): object => ({
    ...others,
    operators: writtenKeys({ ...others, readers }),
    k3s: k3s && { ...k3s, failoverAfterMs: failoverAfterMs ?? null },
  })
  return differing(flat(from), flat(to), '')
}

/** Arguments and environment may contain secrets. */
const showable = (value: unknown): unknown => (isArguments(value) ? withoutSecrets(value) : value)

const isArguments = (value: unknown): value is K3sArguments =>
  isRecord(value) && Array.isArray(value.args) && isRecord(value.env)

const isRecord = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
