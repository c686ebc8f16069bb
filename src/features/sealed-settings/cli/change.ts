/** Compares, tests and changes the cluster's bucket or webhook. */
import {
  type CommandOptions,
  confirmAndSend,
  reasonAndKeyOf,
  requireAccepted,
  requireCurrent,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { has } from '../../../core/base/levels.ts'
import type { SealedName } from '../../../core/plan/sealed-settings.ts'
import { type Prepared, sealedRoutes } from '../api.ts'
import { answerOf, summaryText } from './show.ts'

export const CHANGE_HELP = `
Run this command on a server, or with --cluster. It needs format level 17.

Exit codes: 0 success, 1 failed, rejected or cancelled, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true,
"message", "changed", "notes": […]}.`

/** A setting's new value. Null removes the setting. */
export interface Wanted {
  readonly name: SealedName
  readonly value: object | null
}

export interface SettingDifference {
  readonly lines: readonly string[]
  /** Asks the leader for a dry run. The value is not tested, because a test writes to the bucket or sends a message. */
  check(): Promise<void>
  /** Tests the value, and sets it. Returns notes for the operator. */
  send(): Promise<string[]>
}

/** Implements the `set` and `remove` commands. */
export async function changeSetting(
  wanted: Wanted,
  options: CommandOptions,
  context: Context,
): Promise<void> {
  reasonAndKeyOf(options, context)
  if (!options.yes) requireTerminalOrYes(context.io)
  const result = await testAndSend(wanted, options, context)
  if (options.json) context.printJson({ ok: true, ...result })
  else context.print([result.message, ...result.notes].map(plain).join('\n'))
}

/** Compares a cluster's setting with the wanted value for a fleet folder. Returns null if they are the same. */
export async function compareSetting(
  wanted: Wanted,
  options: CommandOptions,
  context: Context,
): Promise<SettingDifference | null> {
  const { cluster } = await context.connect(options).status()
  if (!has(cluster, 'command.sealed-setting')) {
    if (wanted.value === null) return null
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the cluster’s format level is too low for a cluster-wide ${wanted.name}`,
      'update muster on all of its machines, and run `muster level raise`',
    )
  }
  const prepared = await prepare(wanted, false, options, context)
  if (prepared.isSame) return null
  return {
    lines: [changeLine(prepared)],
    check: () => requireAccepted({ verb: 'sealed-setting', ...prepared.change }, options, context),
    send: async () => (await testAndSend(wanted, { ...options, yes: true }, context)).notes,
  }
}

async function testAndSend(wanted: Wanted, options: CommandOptions, context: Context) {
  const prepared = await prepare(wanted, true, options, context)
  const { isSame, notes, change } = prepared
  if (isSame) {
    await requireCurrent({}, options, context)
    const { name, value } = wanted
    const message = value === null ? `the cluster has no ${name}` : `the cluster already has this ${name}`
    return { message, changed: false, notes }
  }
  const command = { verb: 'sealed-setting', ...change } as const
  const message = await confirmAndSend(command, changeLine(prepared), options, context)
  return { message, changed: true, notes }
}

async function prepare(
  { name, value }: Wanted,
  test: boolean,
  options: CommandOptions,
  context: Context,
): Promise<Prepared> {
  const routes = context.connect(options).routes(sealedRoutes(name))
  const answer = await answerOf(name, () => routes.prepare({ value, test }))
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  return answer
}

function changeLine({ before, after, change: { name } }: Prepared): string {
  const [from, to] = [summaryText(before), summaryText(after)]
  return from === to ? `${name}: ${to}, with a new secret` : `${name}: ${from} → ${to}`
}
