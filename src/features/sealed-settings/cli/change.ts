/** Compares, tests and changes a sealed setting. */
import {
  type CommandOptions,
  confirmAndSend,
  readReasonAndKey,
  requireAccepted,
  requireCurrent,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import type { SealedName } from '../../../core/plan/sealed-settings.ts'
import { type PreparedSettingChange, type SettingSummary, sealedRoutes } from '../api.ts'
import { retryIfBusy } from './busy-receiver.ts'
import { formatSettingSummary } from './show.ts'

export const SETTING_CHANGE_HELP = `
Run this command on a server, or with --cluster.

Exit codes: 0 success, 1 failed, rejected or cancelled, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true,
"message", "changed", "notes": […]}.`

/** A setting's new value. Null removes the setting. */
export interface DesiredSetting {
  readonly name: SealedName
  readonly value: object | null
  /** A line for previews that says where the secret came from. */
  readonly origin?: string
  /** Throws if the value must not replace the cluster's. */
  guard?(before: SettingSummary | null): void
}

interface SettingDifference extends Pick<PreparedSettingChange, 'before' | 'after'> {
  readonly lines: readonly string[]
  guard(): void
  /** Asks the leader for a dry run. The value is not tested, because a test writes to the bucket or sends a message. */
  check(): Promise<void>
  /** Tests the value, and sets it. Returns notes for the operator. */
  send(): Promise<string[]>
}

/** Implements the `set` and `remove` commands. */
export async function changeSetting(
  desired: DesiredSetting,
  options: CommandOptions,
  context: Context,
): Promise<void> {
  readReasonAndKey(options, context)
  if (!options.yes) requireTerminalOrYes(context.io)

  const result = await retryIfBusy(context, () => testAndSend(desired, options, context))
  if (options.yes && desired.origin !== undefined) context.printNote(desired.origin)
  if (options.json) context.printJson({ ok: true, ...result })
  else context.print([result.message, ...result.notes].map(sanitizeText).join('\n'))
}

/** Compares a cluster's setting with the desired value for a fleet folder. Returns null if they are the same. */
export async function compareSetting(
  desired: DesiredSetting,
  options: CommandOptions,
  context: Context,
): Promise<SettingDifference | null> {
  const prepared = await prepareChange(desired, false, options, context)
  if (prepared.isSame) return null
  return {
    before: prepared.before,
    after: prepared.after,
    lines: changeLines(desired, prepared),
    guard: () => desired.guard?.(prepared.before),
    check: () => requireAccepted({ verb: 'sealed-setting', ...prepared.change }, options, context),
    send: async () => (await testAndSend(desired, { ...options, yes: true }, context)).notes,
  }
}

async function testAndSend(desired: DesiredSetting, options: CommandOptions, context: Context) {
  const prepared = await prepareChange(desired, true, options, context)
  const { isSame, notes, change } = prepared
  if (isSame) {
    await requireCurrent({}, options, context)
    const { name, value } = desired
    const message = value === null ? `the cluster has no ${name}` : `the cluster already has this ${name}`
    return { message, changed: false, notes }
  }

  desired.guard?.(prepared.before)
  const command = { verb: 'sealed-setting', ...change } as const
  const message = await confirmAndSend(command, changeLines(desired, prepared).join('\n'), options, context)
  return { message, changed: true, notes }
}

async function prepareChange(
  { name, value }: DesiredSetting,
  test: boolean,
  options: CommandOptions,
  context: Context,
): Promise<PreparedSettingChange> {
  const routes = context.connect(options).routes(sealedRoutes(name))
  const answer = await routes.prepare({ value, test })
  if (answer.ok) return answer

  const retryAfterMs = 'retryAfterMs' in answer ? answer.retryAfterMs : undefined
  throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint, { retryAfterMs })
}

function changeLines({ name, origin }: DesiredSetting, { before, after }: PreparedSettingChange): string[] {
  const from = formatSettingSummary(before)
  const to = formatSettingSummary(after)
  const line = from === to ? `${name}: ${to}, with a new secret` : `${name}: ${from} → ${to}`
  return origin === undefined ? [line] : [line, origin]
}
