/** Provides the options, prompt, request and wait that `app apply` and `app remove` share. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Command as CliCommand } from 'commander'
import {
  type CommandOptions,
  confirmAndSend,
  reasonAndKeyOf,
  requireAccepted,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { withVolumeBackupOption } from '../../../cli/framework/feature.ts'
import { type DaemonAway, isDaemonAway } from '../../../cli/status/daemon-away.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import { durationText } from '../../../host/api/status-text.ts'
import { APP_ROUTES } from '../api.ts'
import { type AppReport, STALLED_HINT } from '../app-report.ts'

export interface AppOptions extends CommandOptions {
  readonly dryRun?: true
  readonly skipVolumeBackup?: true
  readonly timeout: string
}

/** The polling interval, which matches how often members refresh app states from a server. */
const POLL_MS = 750

export const withAppOptions = (command: CliCommand): CliCommand =>
  withVolumeBackupOption(withYesOption(withCommandOptions(command)))
    .option('--dry-run', 'show and validate the changes without applying them')
    .option('--timeout <duration>', 'how long to wait for Kubernetes', '5m')

/** Returns the cluster's apps. It also rejects invalid options and read-only keys before any prompt. */
export async function presentApps(options: AppOptions, context: Context): Promise<readonly AppReport[]> {
  parseDuration(options.timeout)
  reasonAndKeyOf(options, context)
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
export async function checked(app: AppReport, options: AppOptions, context: Context): Promise<AppReport> {
  const apps = await context.connect(options).routes(APP_ROUTES).apps({ check: app.name })
  const now = apps.find(({ name, sha256 }) => name === app.name && sha256 === app.sha256)
  return { ...app, strays: now?.strays }
}

export const shown = (line: string): string => `${/^ */.exec(line)?.[0]}${plain(line.trimStart())}`

/** Shows the warnings and asks for confirmation. The warnings are printed even with --yes or without a terminal. */
export async function warnAndAsk(
  warnings: readonly string[],
  options: AppOptions,
  { io }: Context,
): Promise<void> {
  if (warnings.length === 0) return
  if (options.yes !== true && io.stdin.isTTY === true) return await confirm(warnings.join('\n'), io)
  io.stderr.write(`${warnings.map(shown).join('\n')}\n`)
  if (options.yes !== true) requireTerminalOrYes(io)
}

/**
 * Uploads a manifest and adds it to the plan, or removes it from the plan if `text` is null.
 * @param seen the app's checksum when the user reviewed the change, or null for a new app
 */
export async function sendManifest(
  name: string,
  text: string | null,
  seen: string | null,
  options: AppOptions,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const taken = text === null ? null : await client.takeManifest({ name, text })
  if (taken?.ok === false) throw new CliError('MUSTER_E_REFUSED', taken.message, taken.hint)
  const file = taken === null ? null : { url: null, sha256: taken.sha256 }
  await confirmAndSend(
    { verb: 'manifest', name, file },
    null,
    { ...options, basis: { app: { name, sha256: seen } } },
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

export const changedMeanwhile = (name: string): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    `somebody else changed ${name} in the meantime`,
    'see `muster app list`, and run the command again',
  )

export const lostContact = (question: string, away: DaemonAway): CliError =>
  new CliError(
    'MUSTER_E_NOT_REACHED',
    `cannot tell whether ${question}: ${away.message}`,
    away.hint,
    {},
    away,
  )

/** Waits until Kubernetes applies or rejects the manifest. `doing` describes the operation in the timeout error. */
export async function settled(
  { name, sha256, seen }: Pick<AppReport, 'name' | 'sha256'> & { readonly seen: string | null },
  doing: string,
  options: AppOptions,
  context: Context,
  extraMs = 0,
): Promise<AppReport> {
  const client = context.connect(options)
  const timeoutMs = parseDuration(options.timeout) + extraMs
  const over = context.io.timeout(timeoutMs)
  let last: AppReport | null = null
  let away: DaemonAway | undefined
  while (!over.aborted) {
    const apps = await client
      .routes(APP_ROUTES)
      .apps({}, over)
      .catch((error: unknown) => {
        if (over.aborted) return null
        if (!isDaemonAway(error)) throw error
        away = error
        return null
      })
    if (apps !== null) away = undefined
    const app = apps?.find((each) => each.name === name && each.sha256 === sha256) ?? null
    // A member that lags behind lists the version from before the command (`seen`), but never a third version.
    const isBehind = last === null && (apps?.find((each) => each.name === name)?.sha256 ?? null) === seen
    if (app === null && apps !== null && !isBehind) throw changedMeanwhile(name)
    if (app?.isStalled)
      throw new CliError('MUSTER_E_NOT_REACHED', `Kubernetes has not ${doing}: ${app.reason}`, STALLED_HINT, {
        name,
        reason: app.reason,
      })
    if (app !== null && app.state !== 'pending') return app
    if (app?.reason != null && app.reason !== last?.reason) context.printNote(`not yet: ${app.reason}`)
    last = app ?? last
    await sleep(POLL_MS, undefined, { signal: over }).catch(() => undefined)
  }
  if (away !== undefined) throw lostContact(`Kubernetes has ${doing}`, away)
  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `Kubernetes has not ${doing} within ${durationText(timeoutMs)}${last?.reason == null ? '' : `: ${last.reason}`}`,
    'Kubernetes keeps trying: see `muster app list` and `muster status`, or run the command again to wait longer',
  )
}
