/** Implements `muster config set`, `unset`, `add` and `remove`. */

import type { Command as CliCommand } from 'commander'
import { applyEdits, type SettingEdit } from '../../config/cluster/cluster-edits.ts'
import { withDecryption } from '../../config/reading/decrypting.ts'
import { COMMAND_HELP } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { withVolumeBackupOption } from '../framework/feature.ts'
import { retryIfOutdated } from '../framework/outdated.ts'
import { withOwnKeyOption } from '../operator/allowed-keys.ts'
import {
  CHANGE_HELP,
  type ChangeOptions,
  changeSettings,
  printConfigWarnings,
  withChangeOptions,
  withDowngradeOption,
} from './change-settings.ts'
import { deriveDownloadEdits } from './release-downloads.ts'

const KEYS_HELP = `
config/reference.yaml describes all keys, and \`muster config print --plan\` shows their current values. Changes to the
k3s settings or version are rolled out one machine at a time.
${CHANGE_HELP}`

const SET_HELP = `${COMMAND_HELP}${KEYS_HELP}

To upgrade k3s, set \`distribution.version\`. The machines download that release, and muster updates
\`distribution.download\` if it is set. To upgrade from a file, use \`muster k3s upgrade ./k3s\`.

Write lists and maps as YAML, such as '[a, b]'. Other values are used literally. To append to a list, use \`muster
config add distribution.args --disable=traefik\`.

Examples:
  muster config set distribution.version v1.36.6+k3s1
  muster config set servers 5 replace_after 30m
  muster config set distribution.env.GOGC 50`

const LIST_HELP = `${COMMAND_HELP}${KEYS_HELP}

Examples:
  muster config add distribution.args --disable=traefik
  muster config remove distribution.args --disable=traefik
  muster config remove distribution.images shop.tar         images and manifests are removed by name`

export function addConfigSet(config: CliCommand, context: Context): void {
  withDowngradeOption(withVolumeBackupOption(withOwnKeyOption(withChangeOptions(config.command('set')))))
    // Allow unknown options, because a setting's value may look like an option, such as --disable=traefik.
    .allowUnknownOption()
    .usage('[options] <key> <value> [<key> <value> …]')
    .argument('<words...>', 'pairs of key and value')
    .summary('change individual cluster settings')
    .description('Changes the given settings for all machines. Other settings keep their values.')
    .addHelpText('after', SET_HELP)
    .action((args: string[], options: ChangeOptions) =>
      applySettingEdits(parseKeyValuePairs(args), options, context),
    )

  withDowngradeOption(withVolumeBackupOption(withOwnKeyOption(withChangeOptions(config.command('unset')))))
    .argument('<key...>', 'keys, such as distribution.args')
    .summary('reset cluster settings to their defaults')
    .description('Resets the given cluster settings to their defaults, for all machines.')
    .addHelpText('after', `${COMMAND_HELP}${KEYS_HELP}`)
    .action((keys: string[], options: ChangeOptions) =>
      applySettingEdits(
        keys.map((key) => ({ kind: 'unset', key: withoutPrefix(key) })),
        options,
        context,
      ),
    )

  for (const kind of ['add', 'remove'] as const) {
    const summary =
      kind === 'add'
        ? 'add items to a list in the cluster settings'
        : 'remove items from a list in the cluster settings'
    const command = withVolumeBackupOption(withOwnKeyOption(withChangeOptions(config.command(kind))))
      // Allow unknown options, because a list item may look like an option, such as --disable=traefik.
      .allowUnknownOption()
      .allowExcessArguments()
      .usage('[options] <key> <item...>')
      .argument('<key>', 'a key whose value is a list, such as distribution.args')
      .summary(summary)
      .description(
        `${kind === 'add' ? 'Adds items to' : 'Removes items from'} a cluster setting that is a list, for all machines.`,
      )
      .addHelpText('after', LIST_HELP)

    command.action((key: string, options: ChangeOptions) => {
      const items = command.args.slice(1)
      if (items.length === 0) {
        throw new UsageError('no list item was specified', `use \`muster config ${kind} KEY ITEM\``)
      }
      return applySettingEdits(
        items.map((value) => ({ kind, key: withoutPrefix(key), value })),
        options,
        context,
      )
    })
  }
}

/** Strips the `muster.` prefix, which users often copy along with a key. */
const withoutPrefix = (key: string): string => key.replace(/^muster\./, '')

/** Parses arguments of the form `servers 5` or `servers=5`. */
function parseKeyValuePairs(args: readonly string[]): SettingEdit[] {
  const [firstArg, ...remainingArgs] = args
  if (firstArg === undefined) return []
  if (firstArg.startsWith('-')) {
    throw new UsageError(`unknown option '${firstArg}'`, '`muster help config set` lists the options')
  }

  const [, key, value] = /^([\w.]+)=([\s\S]*)$/.exec(firstArg) ?? []
  if (key !== undefined && value !== undefined) {
    return [{ kind: 'set', key: withoutPrefix(key), value }, ...parseKeyValuePairs(remainingArgs)]
  }

  const [separateValue, ...argsAfterValue] = remainingArgs
  if (separateValue !== undefined) {
    return [
      { kind: 'set', key: withoutPrefix(firstArg), value: separateValue },
      ...parseKeyValuePairs(argsAfterValue),
    ]
  }

  throw new UsageError(
    `${firstArg} has no value`,
    `specify the value after the key; \`muster config unset ${firstArg}\` resets the key to its default`,
  )
}

async function applySettingEdits(
  edits: readonly SettingEdit[],
  options: ChangeOptions,
  context: Context,
): Promise<void> {
  await retryIfOutdated(context, async () => {
    const { settings } = await context.connect(options).settings()
    const downloadEdits = await deriveDownloadEdits(settings, edits, context)
    const { result: desired } = withDecryption(context.io.env, () =>
      applyEdits(settings, [...edits, ...downloadEdits.edits]),
    )

    printConfigWarnings(desired.advice, context)
    await changeSettings(settings, desired.settings, options, context, {
      manifests: desired.manifests,
      ...(downloadEdits.note !== null && { note: downloadEdits.note }),
    })
  })
}
