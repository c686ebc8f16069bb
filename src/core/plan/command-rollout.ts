/** Defines how the plan stores `muster run --all`. The field is absent while no such rollout exists. */

import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../base/record.ts'
import { redactedText } from '../base/redact.ts'
import { shellQuotedIfNeeded } from '../base/shell-quoted.ts'

/** The maximum length of a command line, in characters. Longer commands belong in a script on the machines. */
export const COMMAND_LENGTH_MAX = 4_096
export const COMMAND_TIMEOUT_MIN_MS = 60_000
export const COMMAND_TIMEOUT_MAX_MS = 86_400_000
/** The maximum length of a failed command's error, including the end of its output. */
export const GUARDED_COMMAND_ERROR_LENGTH_MAX = 400

export const guardedCommandSchema = z.strictObject({
  /** The command and its arguments. */
  words: z
    .array(z.string())
    .min(1)
    .max(256, { error: 'the command has more than 256 words' })
    .refine((args) => args.join(' ').length <= COMMAND_LENGTH_MAX, {
      error: `the command has more than ${COMMAND_LENGTH_MAX} characters`,
    })
    .refine((args) => args[0] !== '' && !args.some((arg) => arg.includes('\0')), {
      error: 'the command is empty or contains a NUL character',
    }),
  /** True if the command reboots the machine, and so counts as complete only after the reboot. */
  reboots: z.boolean(),
  drains: z.boolean(),
  /** The rollout halts if a machine is not healthy again within this time. */
  timeoutMs: z.number().int().min(COMMAND_TIMEOUT_MIN_MS).max(COMMAND_TIMEOUT_MAX_MS),
  /** Run the command even if the cluster loses its quorum while a server is down (rule 6 of docs/protocol.md). */
  acceptDowntime: z.boolean(),
})

/** How many `muster run --all` commands can be unfinished at once, because unreachable agents have not run them. */
export const UNFINISHED_COMMANDS_MAX = 16

const unfinishedCommandSchema = guardedCommandSchema.extend({
  /** The plan index at which the rollout began. */
  number: countSchema,
  state: z.enum(['running', 'paused', 'halted']),
  reason: z.string().max(512).nullable(),
  /** The machines that have not run the command successfully yet. Machines that join later are not added. */
  left: z.array(nodeIdSchema).max(4_096),
  /** The machines that ran the command and were healthy afterwards, in order of completion. */
  moved: z.array(nodeIdSchema).max(4_096),
  /** The ID of the disruption lock that the machine running the command holds, or null if no machine is running it. */
  attempt: countSchema.nullable(),
  failed: nodeIdSchema.nullable(),
  /** Set once the rollout has had only unreachable agents left (deferral.ts). */
  isDeferred: z.literal(true).optional(),
})
export type CommandRollout = z.infer<typeof unfinishedCommandSchema>

/** The active command, which is the only one that machines may start. */
export const commandRolloutSchema = unfinishedCommandSchema.extend({
  /** The other unfinished commands, oldest first. Absent if there are none. */
  queued: z
    .array(unfinishedCommandSchema)
    .max(UNFINISHED_COMMANDS_MAX - 1)
    .optional(),
})
type ActiveCommand = z.infer<typeof commandRolloutSchema>

/** Returns the active and the queued commands, oldest first. */
export function unfinishedCommands({
  errand: activeCommand,
}: {
  readonly errand?: ActiveCommand | undefined
}): CommandRollout[] {
  if (activeCommand === undefined) return []
  const { queued = [], ...active } = activeCommand
  return [...queued, active].sort((a, b) => a.number - b.number)
}

export const withQueue = (active: CommandRollout, queued: readonly CommandRollout[]): ActiveCommand =>
  queued.length === 0 ? active : { ...active, queued: [...queued] }

/** A `muster run --all` command that this machine must run once the servers have approved it. */
export interface GuardedCommandSpec {
  /** The ID of the disruption lock. */
  readonly attempt: number
  /** The executable and its arguments. */
  readonly words: readonly string[]
  readonly reboots: boolean
  readonly drains: boolean
  /** Identifies the process that runs the `muster run --all` command. Null if the command has not started yet. */
  readonly process: string | null
  /** The machine has rebooted since the command started. */
  readonly hasBooted: boolean
}

export const commandText = (args: readonly string[]): string => args.map(shellQuotedIfNeeded).join(' ')

/** Formats a command line for display, and redacts any token in it. */
export const formatRedactedCommand = (args: readonly string[]): string => redactedText(commandText(args))
