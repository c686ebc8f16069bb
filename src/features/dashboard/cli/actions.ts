/** Defines the dashboard's actions, which use the same confirmations and checks as the matching CLI commands. */

import { describeChangeEffects, diffLines, sendSettings } from '../../../cli/config/change-settings.ts'
import { diffSettings } from '../../../cli/config/settings-diff.ts'
import {
  type CommandOptions,
  confirmAndSend,
  requireKnownMachine,
} from '../../../cli/framework/cluster-command.ts'
import { type CommandSpec, departureEffects, evaluateWarning } from '../../../cli/framework/command-spec.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { basisFromStatus } from '../../../cli/framework/outdated.ts'
import { sendWhenPossible } from '../../../cli/framework/send-when-possible.ts'
import { LOCK_BREAK_DESCRIPTION, lockBreakCommand } from '../../../cli/lock.ts'
import { NODE_COMMANDS } from '../../../cli/node/node-commands.ts'
import { parseImageArguments } from '../../../cli/rollout/image-arguments.ts'
import { planUpgrade } from '../../../cli/rollout/plan-upgrade.ts'
import { imageWarningLines, prepareTarget } from '../../../cli/rollout/resolve-target.ts'
import { DOWNTIME_HELP, ROLLOUT_COMMANDS } from '../../../cli/rollout/rollout-commands.ts'
import { ROLLBACK_OPTIONS, settingsToRollBack } from '../../../cli/rollout/settings-rollback.ts'
import { dryRunUpgrade, PLACEHOLDER_IMAGE, startUpgrade } from '../../../cli/rollout/start-upgrade.ts'
import {
  parseVersionName,
  RETRY_HELP,
  type UpgradeOptions,
  WINDOW_HELP,
} from '../../../cli/rollout/upgrade-options.ts'
import { upgradeOrderLines } from '../../../cli/rollout/upgrade-order.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../core/plan/os.ts'
import { rolloutPolicySchema } from '../../../core/plan/os-schema.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { requireValidBackupName } from '../../backups/backup-names.ts'
import { saveBackup, savedText } from '../../backups/cli/save.ts'

export interface DashboardAction {
  readonly title: string
  readonly description: string
  /** The arguments that the user enters before the confirmation prompt is built. */
  readonly fields: readonly ActionField[]
  /** The checkboxes on the confirmation form, as a map from flag name to label. */
  readonly flags: Readonly<Record<string, string>>
  /** Set if the daemon does all the work in one request, which the user therefore cannot cancel. */
  readonly isUninterruptible?: true
  prepare(formValues: URLSearchParams, options: CommandOptions, context: Context): Promise<PreparedAction>
}

export interface ActionField {
  readonly name: string
  readonly label: string
  readonly kind: 'machine' | 'text' | 'flag'
  readonly isOptional: boolean
  /** Throws if the value is invalid. The form shows the error beside the field. It is not called for an empty field. */
  check?(value: string, status: StatusDocument, client: DaemonClient): unknown
}

export interface PreparedAction {
  readonly question: readonly string[]
  /** @param status the state of the cluster that the user confirmed */
  execute(options: CommandOptions, status: StatusDocument): Promise<string>
}

export const field = (
  name: string,
  label: string,
  kind: ActionField['kind'],
  details: Pick<Partial<ActionField>, 'isOptional' | 'check'> = {},
): ActionField => ({ name, label, kind, isOptional: true, ...details })

function requireThat(isValid: boolean, message: string): void {
  if (!isValid) throw new Error(message)
}

const buildAction = ({
  summary,
  description,
  args,
  flags,
  question,
  warning,
  departure,
  command,
  retriesWhenBusy,
}: CommandSpec): DashboardAction => ({
  title: summary,
  description,
  fields: Object.entries(args).map(([name, label]) =>
    field(name, label, 'machine', {
      isOptional: false,
      // Only a revocation can name a machine that has already left.
      check: (value, { nodes }, client) =>
        requireKnownMachine(value, nodes, departure === 'revoke' ? client.history : async () => []),
    }),
  ),
  flags,
  async prepare(formValues, options, context) {
    const argValues = Object.keys(args).map((name) => formValues.get(name) ?? '')
    const chosenFlags = new Set(Object.keys(flags).filter((flag) => formValues.has(flag)))
    return {
      question: [
        question?.(...argValues) ?? (await evaluateWarning(warning, argValues, options, context)) ?? [],
        // Describe the effects of removing the machine. `acceptDataLoss` keeps the check of its data from throwing here,
        // so that the user reaches the confirmation form and can choose to override the check.
        await departureEffects(departure, argValues, { ...options, acceptDataLoss: true }, context),
      ].flat(),
      execute: (executeOptions, status) =>
        confirmAndSend(
          command(argValues, chosenFlags),
          null,
          {
            ...executeOptions,
            basis: basisFromStatus(status, command(argValues, chosenFlags)),
            allowUnchecked: chosenFlags.has('allow-unchecked'),
            acceptDataLoss: chosenFlags.has('accept-data-loss'),
            skipDrain: chosenFlags.has('skip-drain'),
          },
          context,
          retriesWhenBusy && sendWhenPossible,
        ),
    }
  },
})

/** Extends the dashboard's rollback action to revert a settings change, if that is newer than the last OS upgrade. */
const withSettingsRollback = (action: DashboardAction): DashboardAction => ({
  ...action,
  async prepare(formValues, options, context) {
    const flags = new Set(Object.keys(action.flags).filter((flag) => formValues.has(flag)))
    const settingsRollback = await settingsToRollBack(context.connect(options), flags)
    if (settingsRollback === null) return await action.prepare(formValues, options, context)

    const { current, desired } = settingsRollback
    const effects = await describeChangeEffects(
      current,
      desired,
      { ...options, ...ROLLBACK_OPTIONS },
      context,
    )
    return {
      question: [...diffLines(diffSettings(current, desired)), ...effects],
      execute: (executeOptions) =>
        sendSettings(
          current,
          desired,
          {
            ...executeOptions,
            ...ROLLBACK_OPTIONS,
            ...(flags.has('accept-downtime') && { acceptDowntime: true }),
          },
          context,
        ),
    }
  },
})

const lockBreakAction: DashboardAction = {
  title: 'force the release of a disruption lock',
  description: LOCK_BREAK_DESCRIPTION,
  fields: [
    field('number', 'the lock’s number, from `muster lock list`', 'text', {
      isOptional: false,
      check: lockBreakCommand,
    }),
  ],
  flags: {},
  async prepare(formValues, options, context) {
    const { command, question } = lockBreakCommand(
      formValues.get('number') ?? undefined,
      await context.connect(options).status(),
    )
    return {
      question: [question],
      execute: (executeOptions) => confirmAndSend(command, null, executeOptions, context),
    }
  },
}

const cancelDrainAction: DashboardAction = {
  title: 'cancel a drain',
  description: 'Cancels the drain of a machine, and the command that waits for it.',
  fields: [field('node', 'the machine', 'machine', { isOptional: false })],
  flags: {},
  isUninterruptible: true,
  prepare: async (formValues, _, context) => ({
    question: [],
    async execute(options) {
      const node = formValues.get('node') ?? ''
      const [answer] = await Array.fromAsync(context.connect(options).cancelDrain({ node }))
      return answer?.wasDraining
        ? 'The drain is cancelled. A command that the cluster has already received may still take effect.'
        : 'The machine is not being drained.'
    },
  }),
}

const snapshotSaveAction: DashboardAction = {
  title: 'back up the datastore now',
  description: 'Makes a backup of the datastore.',
  fields: [
    field('name', 'the backup’s name (default: the network’s name and the time)', 'text', {
      check: requireValidBackupName,
    }),
  ],
  flags: {},
  isUninterruptible: true,
  prepare: async (formValues, _, context) => ({
    question: [],
    async execute(options) {
      const { backup, warnings } = await saveBackup(formValues.get('name') || null, options, context)
      return [savedText(backup), ...warnings].join('\n')
    },
  }),
}

const UPGRADE_DEFAULTS: UpgradeOptions = {
  canary: DEFAULT_ROLLOUT_POLICY.canary,
  maxUnavailable: DEFAULT_ROLLOUT_POLICY.maxUnavailable,
  healthDeadline: '10m',
}

const splitImages = (text: string): string[] => text.split(/\s+/)

const upgradeAction: DashboardAction = {
  title: 'upgrade the OS image of every machine in a rolling update',
  description:
    'Specify the image as URL@sha256:DIGEST or docker://REGISTRY/NAME:TAG. `muster upgrade --help` lists the other formats.',
  fields: [
    field('image', 'the OS image, or one image per CPU architecture, separated by spaces', 'text', {
      isOptional: false,
      check: (value) => parseImageArguments(splitImages(value), UPGRADE_DEFAULTS),
    }),
    field('named', 'a name for the version', 'text', { check: parseVersionName }),
    field('canary', 'how many machines to upgrade before the rollout pauses for you to check them', 'text', {
      check: (value) =>
        requireThat(
          rolloutPolicySchema.shape.canary.safeParse(Number(value)).success,
          'enter a whole number from 0 to 64',
        ),
    }),
    field('window', WINDOW_HELP, 'text', {
      check: (value) =>
        requireThat(
          rolloutPolicySchema.shape.window.safeParse(value).success,
          'enter two different times of day, such as 22:30-05:00',
        ),
    }),
    field('retry', RETRY_HELP, 'flag'),
    field('accept-downtime', DOWNTIME_HELP, 'flag'),
  ],
  flags: {},
  async prepare(formValues, options, context) {
    const named = formValues.get('named')
    const window = formValues.get('window')
    const upgradeOptions: UpgradeOptions = {
      ...options,
      ...UPGRADE_DEFAULTS,
      ...(named && { named }),
      ...(window && { window }),
      ...(formValues.has('retry') && { retry: true }),
      ...(formValues.has('accept-downtime') && { acceptDowntime: true }),
      canary: Number(formValues.get('canary') || DEFAULT_ROLLOUT_POLICY.canary),
    }

    const imageSources = splitImages(formValues.get('image') ?? '')
    const upgradePlan = await planUpgrade(imageSources, upgradeOptions, context)
    const { message } = await dryRunUpgrade(upgradePlan, upgradeOptions, context)
    // The form cannot wait for a download or a conversion, so it lists what any image could drop.
    const riskWarnings = await imageWarningLines(PLACEHOLDER_IMAGE, upgradeOptions, context)

    return {
      question: [...upgradeOrderLines(upgradePlan), ...riskWarnings, message],
      async execute(executeOptions) {
        const target = await prepareTarget(upgradePlan, upgradeOptions, context)
        const warnings = await imageWarningLines(target, upgradeOptions, context)
        const started = await startUpgrade(
          { ...upgradePlan, target },
          null,
          { ...upgradeOptions, ...executeOptions },
          context,
        )
        return [started.message, ...warnings].join('\n')
      },
    }
  },
}

const buildActions = (
  group: string,
  specs: Readonly<Record<string, CommandSpec>>,
): [string, DashboardAction][] =>
  Object.entries(specs).map(([name, action]) => [`${group} ${name}`, buildAction(action)])

export const DASHBOARD_ACTIONS: ReadonlyMap<string, DashboardAction> = new Map([
  ...buildActions('node', NODE_COMMANDS),
  ...buildActions('rollout', ROLLOUT_COMMANDS).map(([path, action]): [string, DashboardAction] => [
    path,
    path === 'rollout rollback' ? withSettingsRollback(action) : action,
  ]),
  ['lock break', lockBreakAction],
  ['drain cancel', cancelDrainAction],
  ['snapshot save', snapshotSaveAction],
  ['upgrade', upgradeAction],
])
