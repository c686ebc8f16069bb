/** Implements `muster operator add`, `remove` and `list`, which manage the authorized keys in the plan. */

import type { Command as CliCommand } from 'commander'
import { distance } from 'fastest-levenshtein'
import { type NodeId, nodeId } from '../../core/base/ids.ts'
import { redactedText } from '../../core/base/redact.ts'
import {
  AUTHORIZED_KEYS_MAX,
  type AuthorizedKeys,
  formatAuthorizedKeys,
  KEY_LABEL_LENGTH_MAX,
} from '../../core/base/settings.ts'
import type { Basis } from '../../core/plan/basis.ts'
import { type KeyLabels, labelsOfKeys } from '../../core/plan/key-labels.ts'
import { fetchReadableSettings } from '../config/readable-settings.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmSendAndPrint,
  requireCurrent,
  validateReason,
  withCommandOptions,
  withYesOption,
} from '../framework/cluster-command.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { retryIfOutdated } from '../framework/outdated.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { tableText } from '../terminal/table.ts'
import { abbreviateKey } from './access-history.ts'
import { fetchKeyRecords, keysToRevoke } from './key-records.ts'

export interface OwnKeyOptions extends CommandOptions {
  readonly removeOwnKey?: true
}

export const withOwnKeyOption = (command: CliCommand): CliCommand =>
  command.option(
    '--remove-own-key',
    'continue even if your own key can no longer manage the cluster afterwards',
  )

interface AddOptions extends OwnKeyOptions {
  readonly readOnly?: true
}

const HELP = `
An operator can manage the cluster from any member with --key FILE, or remotely with \`muster --cluster NAME\`. A key
added with --read-only can only view the status, history, logs and events remotely, and gets the Kubernetes role view.
The --why of \`muster operator add\` becomes the key's label. To change a label, add the key again.

A removed key is revoked: no configuration file or fleet folder authorizes it again, only \`muster operator add\`.
You can also revoke a key that the cluster does not authorize now.
${COMMAND_HELP}

Examples:
  muster operator add 12D3KooW… --why "Anna's laptop"
  muster operator remove 12D3KooW… --why "it was stolen"`

const LIST_HELP = `
Each key is shown with its label, which is the --why of \`muster operator add\`.
JSON output: {"apiVersion", "operators": […], "readers": […], "labels": [{"key", "label"}], "revoked": […]}.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

/** Unrelated keys differ in about 40 characters, so a key this close to an authorized key is mistyped. */
const TYPO_DISTANCE_MAX = 16

export function addKeySubcommands(operator: CliCommand, context: Context): void {
  withOwnKeyOption(withYesOption(withCommandOptions(operator.command('add'))))
    .argument('<key>', 'a public key from `muster operator new` or `muster operator public`')
    .summary('authorize a key')
    .description('Authorizes a key to manage the cluster, or only to view it.')
    .option('--read-only', 'grant read-only access')
    .addHelpText('after', HELP)
    .action((key: string, options: AddOptions) =>
      retryIfOutdated(context, () => addKey(parsePublicKey(key), options, context)),
    )
  withOwnKeyOption(withYesOption(withCommandOptions(operator.command('remove'))))
    .argument('<key>', 'a public key from `muster operator list`')
    .summary('remove an authorized key')
    .description('Removes an authorized key from all members, and closes the connections that use the key.')
    .addHelpText('after', HELP)
    .action((key: string, options: OwnKeyOptions) =>
      retryIfOutdated(context, () => removeKey(parsePublicKey(key), options, context)),
    )
  withSocket(withJson(operator.command('list')))
    .summary('list the authorized keys')
    .description('Lists the operator keys and the read-only keys.')
    .addHelpText('after', LIST_HELP)
    .action((options: JsonOption & SocketOption) => listKeys(options, context))
}

export function parsePublicKey(text: string): NodeId {
  const key = text.trim()
  if (/^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/.test(key)) return nodeId(key)
  throw new UsageError(
    `${JSON.stringify(text)} is not a public key`,
    'public keys begin with 12D3KooW: `muster operator public FILE` prints the public key for a private key',
  )
}

async function addKey(key: NodeId, options: AddOptions, context: Context): Promise<void> {
  const { readOnly = false } = options
  const before = await fetchAuthorizedKeys(options, context)
  const { operators, readers } = before

  const isAlreadyAuthorized = readOnly ? readers.includes(key) : operators.includes(key)
  const labels = await newLabels(key, options, context)
  if (isAlreadyAuthorized && labels !== undefined) {
    const summary = `${abbreviateKey(key)} labelled`
    return await sendKeyChange({ before, after: before, labels }, null, summary, options, context)
  }
  if (isAlreadyAuthorized) {
    return await printUnchanged(
      before,
      `${key} is ${readOnly ? 'a read-only key' : 'an operator'} already`,
      options,
      context,
    )
  }

  const after = {
    operators: readOnly ? operators.filter((other) => other !== key) : [...operators, key],
    readers: readOnly ? [...readers, key] : readers.filter((other) => other !== key),
  }
  if (formatAuthorizedKeys(after).length > AUTHORIZED_KEYS_MAX) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the cluster already has the maximum of ${AUTHORIZED_KEYS_MAX} operator and read-only keys`,
      'remove a key first: `muster operator list` shows all keys',
    )
  }
  refuseLockout(operators, after.operators, options, context)

  const permission = readOnly ? 'view the whole cluster, but not change it' : 'manage the whole cluster'
  const question = `Whoever has the key ${key} may ${permission}.`
  const { revoked } = await fetchKeyRecords(context.connect(options))
  const keyToReinstate = revoked.find((revokedKey) => revokedKey === key)
  if (keyToReinstate) context.printNote('warning: this key was revoked, and adding it lifts the revocation')
  const summary = `${readOnly ? 'read-only key ' : ''}${abbreviateKey(key)} added`
  await sendKeyChange({ before, after, labels, keyToReinstate }, question, summary, options, context)
}

/** Returns the label that --why gives to a key, or undefined if there is no new label for the plan. */
async function newLabels(key: NodeId, options: AddOptions, context: Context): Promise<KeyLabels | undefined> {
  if (options.why === undefined) return undefined

  validateReason(options.why, KEY_LABEL_LENGTH_MAX)
  const label = redactedText(options.why).slice(0, KEY_LABEL_LENGTH_MAX)
  const { labels = [] } = await context.connect(options).redactedSettings()
  return labels.some((entry) => entry.key === key && entry.label === label) ? undefined : [{ key, label }]
}

async function removeKey(key: NodeId, options: OwnKeyOptions, context: Context): Promise<void> {
  const before = await fetchAuthorizedKeys(options, context)
  const { operators, readers } = before
  const allKeys = [...operators, ...readers]
  const revoke = keysToRevoke([key], await fetchKeyRecords(context.connect(options)))
  const summary = `${abbreviateKey(key)} removed`

  if (!allKeys.includes(key)) {
    const notFoundMessage = `the cluster has no key ${key} among its operator and read-only keys`
    const similarKey = allKeys.find((authorizedKey) => distance(authorizedKey, key) <= TYPO_DISTANCE_MAX)
    if (similarKey !== undefined) throw new UsageError(notFoundMessage, `did you mean ${similarKey}?`)
    if (revoke.length === 0) {
      return await printUnchanged(before, `${notFoundMessage}: nothing to remove`, options, context)
    }

    context.printNote(`${notFoundMessage}; revoking it keeps a file from adding it`)
    return await sendKeyChange({ before, after: before, revoke }, null, summary, options, context)
  }

  const withoutKey = (keys: readonly NodeId[]): NodeId[] => keys.filter((other) => other !== key)
  const after = { operators: withoutKey(operators), readers: withoutKey(readers) }
  refuseLockout(operators, after.operators, options, context)

  const question = `The key ${key} becomes invalid on all machines, and its connections are closed.`
  await sendKeyChange({ before, after, revoke }, question, summary, options, context)
}

/**
 * Prevents users from locking themselves out (rule 25 of docs/protocol.md). Unsigned commands are not restricted,
 * because root on a server can manage the cluster without a key.
 */
export function refuseLockout(
  before: readonly NodeId[],
  after: readonly NodeId[],
  options: OwnKeyOptions,
  context: Context,
  ownKeyHint = 'keep the key in `operators`, or add --remove-own-key to give up your access',
): void {
  if (context.cluster() !== null && before.length > 0 && after.length === 0) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      'cannot remove the last operator’s key remotely, because that would disable remote management of the cluster',
      'add another operator first, or remove this key on a server',
    )
  }

  const lostKey = ownKeysAmong(before, options, context).find((key) => !after.includes(key))
  if (lostKey === undefined || options.removeOwnKey) return
  throw new CliError(
    'MUSTER_E_REFUSED',
    `this would remove your own key ${lostKey} from the operators; nothing was changed`,
    ownKeyHint,
  )
}

/** With --key, the user has two keys: one signs the command, and the context's key opens the connection. */
export function ownKeysAmong(keys: readonly NodeId[], options: CommandOptions, context: Context): NodeId[] {
  const userKeys = [context.keyFor(options)?.operator, context.keyFor({})?.operator]
  return keys.filter((key) => userKeys.includes(key))
}

interface KeyChange {
  readonly before: AuthorizedKeys
  readonly after: AuthorizedKeys
  readonly labels?: KeyLabels | undefined
  readonly keyToReinstate?: NodeId | undefined
  readonly revoke?: readonly NodeId[]
}

async function sendKeyChange(
  { before, after, labels, keyToReinstate, revoke = [] }: KeyChange,
  question: string | null,
  summary: string,
  options: CommandOptions,
  context: Context,
): Promise<void> {
  const reason = `${summary}${reasonSuffix(options)}`
  const settings = { operators: formatAuthorizedKeys(after) }
  await confirmSendAndPrint(
    {
      verb: 'config',
      settings,
      acceptDowntime: false,
      ...(labels && { labels }),
      ...(keyToReinstate && { reinstate: keyToReinstate }),
      ...(revoke.length > 0 && { revoke }),
    },
    question,
    { ...options, why: reason, basis: toBasis(before) },
    context,
  )
}

function reasonSuffix({ why: reason }: CommandOptions): string {
  if (reason === undefined) return ''
  validateReason(reason, KEY_LABEL_LENGTH_MAX)
  return `: ${reason}`
}

async function fetchAuthorizedKeys(options: SocketOption, context: Context): Promise<AuthorizedKeys> {
  const { operators, readers = [] } = (await context.connect(options).settings()).settings
  return { operators, readers }
}

const toBasis = (keys: AuthorizedKeys): Basis => ({ settings: { operators: formatAuthorizedKeys(keys) } })

async function printUnchanged(
  keys: AuthorizedKeys,
  message: string,
  options: CommandOptions,
  context: Context,
): Promise<void> {
  await requireCurrent(toBasis(keys), options, context)
  if (options.json) context.printJson({ ok: true, message })
  else context.print(message)
}

async function listKeys(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const client = context.connect(options)
  const settings = await fetchReadableSettings(client)
  const keys = { operators: settings.operators.map(nodeId), readers: settings.readers.map(nodeId) }
  const { operators, readers } = keys

  const { labels: planLabels, revoked } = await fetchKeyRecords(client)
  const labels = labelsOfKeys(keys, planLabels)

  if (options.json) return context.printJson({ apiVersion: 'muster/v1', operators, readers, labels, revoked })
  if (operators.length + readers.length + revoked.length === 0) {
    return context.print('no keys are authorized, so only root on the servers can manage the cluster')
  }

  const userKey = context.keyFor({})?.operator

  const describeKey = (key: string): string => {
    const keyLabels = labels.filter((entry) => entry.key === key).map((entry) => sanitizeText(entry.label))
    return [...keyLabels, ...(key === userKey ? ['this is yours'] : [])].join('; ')
  }

  const rows = [
    ...operators.map((key) => [key, 'read-write', describeKey(key)]),
    ...readers.map((key) => [key, 'read-only', describeKey(key)]),
    // Scripts search this table for a key to learn whether it is authorized.
    ...revoked.map((key) => [abbreviateKey(key), 'revoked', '']),
  ]
  context.print(tableText(['key', 'access', ''], rows, context.terminal))
}
