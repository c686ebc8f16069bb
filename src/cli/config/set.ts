/** `muster config set`, `unset`, `add` and `remove`. */
import type { Command as CliCommand } from 'commander'
import { applyEdits, type SettingEdit } from '../../config/cluster/cluster-edits.ts'
import { COMMAND_HELP } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import {
  CHANGE_HELP,
  type ChangeOptions,
  changeSettings,
  warningAdvice,
  withChangeOptions,
  withDowngradeOption,
} from './change-settings.ts'
import { downloadsOfRelease } from './release-downloads.ts'

const KEYS = `
Keys and values are those of config/reference.yaml; \`muster config print --plan\` shows the current ones. Changed settings
or versions of k3s are rolled out, one machine after another.
${CHANGE_HELP}`

const SET_HELP = `${COMMAND_HELP}${KEYS}

To upgrade k3s, set \`distribution.version\`: machines download that release, and \`distribution.download\` follows if it
is set. From a file, use \`muster k3s upgrade ./k3s\`.

Lists and maps are written as YAML, such as '[a, b]'; any other value is taken as it is typed. To add an item to a list:
\`muster config add distribution.args --disable=traefik\`.

Examples:
  muster config set distribution.version v1.36.3+k3s1
  muster config set servers 5 replace_after 30m
  muster config set distribution.env.HTTPS_PROXY http://proxy.example:3128`

const LIST_HELP = `${COMMAND_HELP}${KEYS}

Examples:
  muster config add distribution.args --disable=traefik
  muster config remove distribution.args --disable=traefik
  muster config remove distribution.images shop.tar         images and manifests go by their names`

export function addConfigSet(config: CliCommand, context: Context): void {
  withDowngradeOption(withChangeOptions(config.command('set')))
    // Values may look like options: --disable=traefik.
    .allowUnknownOption()
    .usage('[options] <key> <value> [<key> <value> …]')
    .argument('<words...>', 'keys, each with its value')
    .summary('change single settings of the cluster')
    .description('Changes these settings for all machines, and no others.')
    .addHelpText('after', SET_HELP)
    .action((words: string[], options: ChangeOptions) => change(keyValuePairs(words), options, context))
  withDowngradeOption(withChangeOptions(config.command('unset')))
    .argument('<key...>', 'keys, such as distribution.args')
    .summary('reset settings of the cluster to their defaults')
    .description('Resets these settings to their defaults, for all machines.')
    .addHelpText('after', `${COMMAND_HELP}${KEYS}`)
    .action((keys: string[], options: ChangeOptions) =>
      change(
        keys.map((key) => ({ kind: 'unset', key: withoutPrefix(key) })),
        options,
        context,
      ),
    )
  for (const kind of ['add', 'remove'] as const) {
    const what =
      kind === 'add'
        ? 'add items to a list of the cluster’s settings'
        : 'remove items from a list of the cluster’s settings'
    const verb = withChangeOptions(config.command(kind))
      // Items may look like options: --disable=traefik.
      .allowUnknownOption()
      .allowExcessArguments()
      .usage('[options] <key> <item...>')
      .argument('<key>', 'a key with a list, such as distribution.args')
      .summary(what)
      .description(`${kind === 'add' ? 'Adds items to' : 'Removes items from'} a list, for all machines.`)
      .addHelpText('after', LIST_HELP)
    verb.action((key: string, options: ChangeOptions) => {
      const items = verb.args.slice(1)
      if (items.length === 0)
        throw new UsageError('no item was given', `write \`muster config ${kind} KEY ITEM\``)
      return change(
        items.map((value) => ({ kind, key: withoutPrefix(key), value })),
        options,
        context,
      )
    })
  }
}

/** People copy keys with `muster.` before them. */
const withoutPrefix = (key: string): string => key.replace(/^muster\./, '')

/** `servers 5`, or `servers=5`. */
function keyValuePairs(words: readonly string[]): SettingEdit[] {
  const [first, ...rest] = words
  if (first === undefined) return []
  if (first.startsWith('-'))
    throw new UsageError(`unknown option '${first}'`, '`muster help config set` lists the options')
  const [, key, value] = /^([\w.]+)=([\s\S]*)$/.exec(first) ?? []
  if (key !== undefined && value !== undefined)
    return [{ kind: 'set', key: withoutPrefix(key), value }, ...keyValuePairs(rest)]
  const [next, ...others] = rest
  if (next !== undefined)
    return [{ kind: 'set', key: withoutPrefix(first), value: next }, ...keyValuePairs(others)]
  throw new UsageError(
    `${first} has no value`,
    `write it after the key; \`muster config unset ${first}\` resets it to its default`,
  )
}

async function change(
  edits: readonly SettingEdit[],
  options: ChangeOptions,
  context: Context,
): Promise<void> {
  const { settings } = await context.connect(options).settings()
  const release = await downloadsOfRelease(settings, edits, context)
  const wanted = applyEdits(settings, [...edits, ...release.edits])
  warningAdvice(wanted.advice, context)
  await changeSettings(settings, wanted.settings, options, context, {
    manifests: wanted.manifests,
    ...(release.remark !== null && { remark: release.remark }),
  })
}
