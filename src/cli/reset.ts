/**
 * Implements `muster reset`, which moves the node's state into a subdirectory. It never deletes data (rule 8 of
 * docs/protocol.md).
 */

import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { Command } from 'commander'
import { CONFIG_DEFAULTS } from '../config/merging/schema.ts'
import { ConfigError, type NodeConfig, readConfig } from '../config.ts'
import type { StatusDocument } from '../core/status/status.ts'
import type { DaemonClient } from '../host/api/client.ts'
import { NoDaemonError } from '../host/api/errors.ts'
import { type DaemonPaths, stopLeftoverServices } from '../host/observe/leftover-services.ts'
import { requireMountedDisks } from '../host/observe/preflight/state-disks.ts'
import { resetDirectory } from '../host/state/reset.ts'
import { StoreError } from '../host/state/store-errors.ts'
import {
  type ConfigOption,
  type Context,
  type JsonOption,
  type SocketOption,
  withConfig,
  withJson,
  withSocket,
} from './framework/context.ts'
import {
  ACCEPT_DATA_LOSS_HELP,
  ALLOW_UNCHECKED_HELP,
  DEPARTURE_HELP,
  fetchDepartureWarnings,
  previewDeparture,
} from './framework/departure.ts'
import { retryUntilDrained, SKIP_DRAIN_HELP } from './framework/drain.ts'
import { CliError, UsageError } from './framework/errors.ts'
import { beforeDeparture } from './framework/feature.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { confirm, requireTerminalOrYes } from './terminal/confirm.ts'
import { sanitizeText } from './terminal/sanitize.ts'

interface ResetOptions extends ConfigOption, JsonOption, SocketOption {
  readonly state?: string
  readonly yes?: true
  readonly allowUnchecked?: true
  readonly acceptDataLoss?: true
  readonly skipDrain?: true
}

const HELP = `
The daemon drains the machine, stops the datastore, moves all state into a subdirectory of its state directory, and
exits.
${DEPARTURE_HELP}
If no daemon is running, the command stops any leftover processes and moves the state itself, without a drain or a
backup. It uses the directory from --state or from the configuration.

Nothing is deleted. For a factory reset that erases data, use \`muster node reset\`.

Exit codes: 0 success, 1 failed or cancelled, 2 usage or configuration error, or no terminal and no --yes, 3 daemon unreachable at --socket. JSON output: {"ok": true, "message"}.

Examples:
  muster reset
  muster reset --yes --state /var/lib/muster`

export function addReset(program: Command, context: Context): void {
  withSocket(withConfig(withJson(program.command('reset'))))
    .helpGroup(HELP_GROUPS.repair)
    .summary('reset this machine’s identity and keep its data; `node reset` erases the data')
    .description(
      'Moves this machine’s identity and state into a backup directory, so that the machine starts as a new node.',
    )
    .option('--state <directory>', 'reset this state directory; its daemon must be stopped')
    .option('--accept-data-loss', ACCEPT_DATA_LOSS_HELP)
    .option('--allow-unchecked', ALLOW_UNCHECKED_HELP)
    .option('--skip-drain', SKIP_DRAIN_HELP)
    .option('--yes', 'skip the confirmation prompt')
    .addHelpText('after', HELP)
    .action((options: ResetOptions) => reset(options, context))
}

async function reset(options: ResetOptions, context: Context): Promise<void> {
  if (options.state !== undefined && options.socket !== undefined) {
    throw new UsageError('--state and --socket cannot be used together', 'specify only one of these options')
  }
  if (!options.yes) requireTerminalOrYes(context.io)

  const message = await resetNode(options, context)
  if (options.json) context.printJson({ ok: true, message })
  else context.print(sanitizeText(message))
}

async function resetNode(options: ResetOptions, context: Context): Promise<string> {
  const { state, socket } = options
  if (state !== undefined) {
    return resetOffline(resolveDaemonPaths(resolve(state), options, context), options, context)
  }

  const client = context.connect(options)
  const status = await client.status().catch((error: unknown) => {
    // A machine can be reset without a running daemon, using the state directory from its configuration. With --socket
    // that is unsafe, because the configuration may describe a different daemon than the user meant.
    if (error instanceof NoDaemonError && socket === undefined) return null
    throw error
  })
  if (status !== null) return resetByDaemon(client, status, options, context)

  const config = readLocalConfig(options, context)
  requireMountedDisks(config)
  return resetOffline(config, options, context)
}

function readLocalConfig({ config }: ResetOptions, { io }: Context): NodeConfig {
  try {
    return readConfig({ files: config ?? [], env: io.env, flags: {}, mayBeMember: true })
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    const stateOptionHint = 'name the directory, such as `muster reset --state /var/lib/muster`'
    throw new ConfigError(
      error.faults.map((issue) => ({
        ...issue,
        hint: issue.file === null ? stateOptionHint : `${issue.hint}; or ${stateOptionHint}`,
      })),
    )
  }
}

/** Returns the daemon's configured file paths, or the defaults if `directory` is not its configured state directory. */
function resolveDaemonPaths(directory: string, { config }: ResetOptions, { io }: Context): DaemonPaths {
  try {
    const configuredPaths = readConfig({ files: config ?? [], env: io.env, flags: {}, mayBeMember: true })
    if (configuredPaths.stateDirectory === directory) return configuredPaths
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
  }
  return { ...DEFAULT_PATHS, stateDirectory: directory }
}

/** The paths that `muster reset --state DIR` assumes if DIR is not the configured state directory. */
const DEFAULT_PATHS: Omit<DaemonPaths, 'stateDirectory'> = {
  socketPath: CONFIG_DEFAULTS.socket,
  interfaceName: CONFIG_DEFAULTS.vpn.interface,
  k3s: {
    bin: null,
    binDirectory: null,
    dataDirectory: null,
    hooks: { before: [], after: [] },
    externalDb: null,
  },
}

async function resetByDaemon(
  client: DaemonClient,
  status: StatusDocument,
  { yes, allowUnchecked, acceptDataLoss, skipDrain }: ResetOptions,
  context: Context,
): Promise<string> {
  const { self, cluster } = status
  const overrides = { allowUnchecked, acceptDataLoss }
  if (!yes && self.role === 'server') await beforeDeparture(client, self.name, context)

  // Warn about the consequences of the reset, for example for encrypted disks that this machine unlocks. Only an agent
  // is passed as leaving the cluster, because a server stays in the member list after a reset.
  for (const line of await fetchDepartureWarnings(client, self.role === 'agent' ? [self.id] : [])) {
    context.printNote(line)
  }

  // Skip the volume check if this machine has not joined yet. Volumes are looked up by machine name, so the check could
  // find the volumes of another machine with the same name.
  const volumeWarnings =
    self.role === 'pending' ? [] : await previewDeparture(client, status, 'reset', self, overrides)
  if (yes) {
    for (const line of volumeWarnings) context.printNote(line)
  } else {
    const roleAndAddress = self.address === null ? self.role : `${self.role}, ${self.address}`
    const question = `${self.name} (${roleAndAddress}) of the network ${cluster.network} becomes a new machine: its daemon stops what it runs, moves its state aside and exits. Nothing is deleted.`
    await confirm([question, ...volumeWarnings].join('\n'), context.io)
  }

  const { ok, message, hint } = await retryUntilDrained(
    (drain) => client.reset({ ...overrides, drain }),
    { skipDrain },
    context,
  )
  if (ok) return message
  throw new CliError('MUSTER_E_REFUSED', message, hint ?? 'see `muster status` and `muster logs`')
}

const NOT_SAVED_WARNING =
  'Without its daemon, muster does not back up this machine’s volumes, or hand over the backups that it stores. They stay on this disk.'

async function resetOffline(paths: DaemonPaths, { yes }: ResetOptions, context: Context): Promise<string> {
  const { io } = context
  const directory = paths.stateDirectory
  const warnings = hasRunKubernetes(directory) ? [NOT_SAVED_WARNING] : []
  if (yes) {
    for (const line of warnings) context.printNote(line)
  } else {
    const question = `This machine becomes a new node: everything in ${directory} is moved aside. Nothing is deleted.`
    await confirm([question, ...warnings].join('\n'), io)
  }

  const stoppedProcesses: string[] = []

  const stopLeftoverProcesses = async (): Promise<void> => {
    stoppedProcesses.push(...(await stopLeftoverServices(paths)))
    for (const feature of context.features) await feature.beforeReset?.(directory)
  }

  const { backupDirectory, moved } = await resetDirectory(directory, io.now(), stopLeftoverProcesses).catch(
    (error: unknown) => {
      throw isStateInUseError(error) ? new StoreError(error.code, error.message, IN_USE_HINT) : error
    },
  )

  if (backupDirectory === null) return `${directory} is empty: there is no state to reset`
  const stoppedPrefix = stoppedProcesses.length === 0 ? '' : `stopped ${stoppedProcesses.join(' and ')}; `
  return `${stoppedPrefix}moved to ${backupDirectory}, nothing was deleted: ${moved.join(', ')}; \`systemctl start muster\` or \`muster up\` starts it as a new node`
}

/** Detects whether Kubernetes has run here, from the k3s or k0s subdirectory of the state directory. */
const hasRunKubernetes = (directory: string): boolean =>
  ['k3s', 'k0s'].some((kind) => existsSync(join(directory, kind)))

const IN_USE_HINT = 'stop the daemon first, or let the daemon do the reset: give --socket instead of --state'

const isStateInUseError = (error: unknown): error is StoreError =>
  error instanceof StoreError && error.code === 'MUSTER_E_STATE_IN_USE'
