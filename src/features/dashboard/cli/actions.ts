/** Defines the dashboard's actions, which use the same confirmations and checks as the matching CLI commands. */

import { diffLines, effectLines, sendSettings } from '../../../cli/config/change-settings.ts'
import { changesBetween } from '../../../cli/config/settings-diff.ts'
import { type CommandOptions, confirmAndSend } from '../../../cli/framework/cluster-command.ts'
import { type CommandSpec, departureEffects, warningOf } from '../../../cli/framework/command-spec.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { basisIn } from '../../../cli/framework/outdated.ts'
import { LOCK_BREAK_DESCRIPTION, lockBreakCommand } from '../../../cli/lock.ts'
import { NODE_COMMANDS } from '../../../cli/node/node-commands.ts'
import { planUpgrade } from '../../../cli/rollout/plan-upgrade.ts'
import { imageWarningLines, prepareTarget } from '../../../cli/rollout/resolve-target.ts'
import { DOWNTIME_HELP, ROLLOUT_COMMANDS } from '../../../cli/rollout/rollout-commands.ts'
import { ROLLBACK, settingsToRollBack } from '../../../cli/rollout/settings-rollback.ts'
import { dryRun, PLACEHOLDER_IMAGE, startUpgrade } from '../../../cli/rollout/start-upgrade.ts'
import {
  RETRY_HELP,
  SNAPSHOT_HELP,
  type UpgradeOptions,
  WINDOW_HELP,
} from '../../../cli/rollout/upgrade-options.ts'
import { upgradeOrderLines } from '../../../cli/rollout/upgrade-order.ts'
import { DEFAULT_POLICY } from '../../../core/plan/os.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import { saveBackup, savedText } from '../../backups/cli/save.ts'

export interface DashboardAction {
  readonly title: string
  readonly description: string
  /** The arguments that the user enters before the confirmation prompt is built. */
  readonly fields: readonly ActionField[]
  /** The checkboxes on the confirmation form, as a map from flag name to label. */
  readonly flags: Readonly<Record<string, string>>
  readonly takesReason: boolean
  prepare(given: URLSearchParams, options: CommandOptions, context: Context): Promise<PreparedAction>
}

export interface ActionField {
  readonly name: string
  readonly label: string
  readonly kind: 'machine' | 'text' | 'flag'
  readonly isOptional: boolean
}

export interface PreparedAction {
  readonly question: readonly string[]
  /** @param status the state of the cluster that the user confirmed */
  execute(options: CommandOptions, status: StatusDocument): Promise<string>
}

const field = (name: string, label: string, kind: ActionField['kind'], isOptional = true): ActionField => ({
  name,
  label,
  kind,
  isOptional,
})

const actionOf = ({
  summary,
  description,
  args,
  flags,
  question,
  warning,
  departure,
  command,
}: CommandSpec): DashboardAction => ({
  title: summary,
  description,
  fields: Object.entries(args).map(([name, label]) => field(name, label, 'machine', false)),
  flags,
  takesReason: true,
  async prepare(given, options, context) {
    const words = Object.keys(args).map((name) => given.get(name) ?? '')
    const chosen = new Set(Object.keys(flags).filter((flag) => given.has(flag)))
    return {
      question: [
        question?.(...words) ?? (await warningOf(warning, words, options, context)) ?? [],
        // Describe the effects of removing the machine. `allowUnchecked` keeps an inconclusive data loss check from
        // throwing here, so that the user reaches the confirmation form and can choose to override the check.
        await departureEffects(departure, words, { ...options, allowUnchecked: true }, context),
      ].flat(),
      execute: (by, status) =>
        confirmAndSend(
          command(words, chosen),
          null,
          {
            ...by,
            basis: basisIn(status, command(words, chosen)),
            allowUnchecked: chosen.has('allow-unchecked'),
            skipDrain: chosen.has('skip-drain'),
          },
          context,
        ),
    }
  },
})

/** Extends the dashboard's rollback action to revert a settings change, if that is newer than the last OS upgrade. */
const rollback = (action: DashboardAction): DashboardAction => ({
  ...action,
  async prepare(given, options, context) {
    const flags = new Set(Object.keys(action.flags).filter((flag) => given.has(flag)))
    const back = await settingsToRollBack(context.connect(options), flags)
    if (back === null) return await action.prepare(given, options, context)
    const { current, wanted } = back
    const effects = await effectLines(current, wanted, { ...options, ...ROLLBACK }, context)
    return {
      question: [...diffLines(changesBetween(current, wanted)), ...effects],
      execute: (by) =>
        sendSettings(
          current,
          wanted,
          { ...by, ...ROLLBACK, ...(flags.has('accept-downtime') && { acceptDowntime: true }) },
          context,
        ),
    }
  },
})

const lockBreak: DashboardAction = {
  title: 'force the release of a disruption lock',
  description: LOCK_BREAK_DESCRIPTION,
  fields: [field('number', 'the lock’s number, from `muster lock list`', 'text', false)],
  flags: {},
  takesReason: true,
  async prepare(given, options, context) {
    const { command, question } = lockBreakCommand(
      given.get('number') ?? undefined,
      await context.connect(options).status(),
    )
    return { question: [question], execute: (by) => confirmAndSend(command, null, by, context) }
  },
}

const snapshotSave: DashboardAction = {
  title: 'back up the datastore now',
  description: 'Makes a backup of the datastore.',
  fields: [field('name', 'the backup’s name (default: the network’s name and the time)', 'text')],
  flags: {},
  takesReason: false,
  prepare: async (given, _, context) => ({
    question: [],
    execute: async (options) => savedText(await saveBackup(given.get('name') || null, options, context)),
  }),
}

const upgrade: DashboardAction = {
  title: 'upgrade the OS image of every machine in a rolling update',
  description:
    'Specify the image as URL@sha256:DIGEST or docker://REGISTRY/NAME:TAG. `muster upgrade --help` lists the other formats.',
  fields: [
    field('image', 'the OS image, or one image per CPU architecture, separated by spaces', 'text', false),
    field('named', 'a name for the version', 'text'),
    field('canary', 'how many machines to upgrade before the rollout pauses for you to check them', 'text'),
    field('window', WINDOW_HELP, 'text'),
    field('snapshot', SNAPSHOT_HELP, 'flag'),
    field('retry', RETRY_HELP, 'flag'),
    field('accept-downtime', DOWNTIME_HELP, 'flag'),
  ],
  flags: {},
  takesReason: true,
  async prepare(given, options, context) {
    const named = given.get('named')?.trim()
    const window = given.get('window')?.trim()
    const wanted: UpgradeOptions = {
      ...options,
      ...(named && { named }),
      ...(window && { window }),
      ...(given.has('snapshot') && { snapshot: true }),
      ...(given.has('retry') && { retry: true }),
      ...(given.has('accept-downtime') && { acceptDowntime: true }),
      canary: Number(given.get('canary') || DEFAULT_POLICY.canary),
      maxUnavailable: DEFAULT_POLICY.maxUnavailable,
      healthDeadline: '10m',
    }
    const words = (given.get('image') ?? '').split(/\s+/).filter((word) => word !== '')
    const planned = await planUpgrade(words, wanted, context)
    const { message } = await dryRun(planned, wanted, context)
    // The form cannot wait for a download or a conversion, so it lists what any image could drop.
    const atRisk = await imageWarningLines(PLACEHOLDER_IMAGE, wanted, context)
    return {
      question: [...upgradeOrderLines(planned), ...atRisk, message],
      async execute(by) {
        const target = await prepareTarget(planned, wanted, context)
        const warnings = await imageWarningLines(target, wanted, context)
        const started = await startUpgrade({ ...planned, target }, null, { ...wanted, ...by }, context)
        return [started.message, ...warnings].join('\n')
      },
    }
  },
}

const actionsOf = (
  group: string,
  specs: Readonly<Record<string, CommandSpec>>,
): [string, DashboardAction][] =>
  Object.entries(specs).map(([name, action]) => [`${group} ${name}`, actionOf(action)])

export const DASHBOARD_ACTIONS: ReadonlyMap<string, DashboardAction> = new Map([
  ...actionsOf('node', NODE_COMMANDS),
  ...actionsOf('rollout', ROLLOUT_COMMANDS).map(([path, action]): [string, DashboardAction] => [
    path,
    path === 'rollout rollback' ? rollback(action) : action,
  ]),
  ['lock break', lockBreak],
  ['snapshot save', snapshotSave],
  ['upgrade', upgrade],
])
