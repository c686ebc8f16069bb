/** `muster run --all` in the plan. Absent while there is none, as in stored plans. */

import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../base/record.ts'
import { redactedText } from '../base/redact.ts'
import { shellWord } from '../base/shell-quoted.ts'

/** Longer commands belong in a script on the machines. */
export const WORDS_MAX = 4_096
export const TIMEOUT_MIN_MS = 60_000
export const TIMEOUT_MAX_MS = 86_400_000
/** Kept of a command's last output. */
export const GUARDED_COMMAND_ERROR_MAX = 400

export const guardedCommandSchema = z.strictObject({
  words: z
    .array(z.string())
    .min(1)
    .max(256, { error: 'the command has more than 256 words' })
    .refine((words) => words.join(' ').length <= WORDS_MAX, {
      error: `the command has more than ${WORDS_MAX} characters`,
    })
    .refine((words) => words[0] !== '' && !words.some((word) => word.includes('\0')), {
      error: 'this is not a command',
    }),
  /** The command reboots the machine, and is done only after that. */
  reboots: z.boolean(),
  drains: z.boolean(),
  /** A machine not healthy again by then halts the rollout. */
  timeoutMs: z.number().int().min(TIMEOUT_MIN_MS).max(TIMEOUT_MAX_MS),
  /** Even if too few servers are left meanwhile (rule 6). */
  acceptDowntime: z.boolean(),
})

export const commandRolloutSchema = guardedCommandSchema.extend({
  /** Plan index of its beginning. */
  number: countSchema,
  state: z.enum(['running', 'paused', 'halted']),
  reason: z.string().max(512).nullable(),
  /** Machines that have yet to run it, or failed. Later machines do not take part. */
  left: z.array(nodeIdSchema).max(4_096),
  /** Healthy after it, in order. */
  moved: z.array(nodeIdSchema).max(4_096),
  /** Act of the current turn; null between turns. */
  attempt: countSchema.nullable(),
  failed: nodeIdSchema.nullable(),
})
export type CommandRollout = z.infer<typeof commandRolloutSchema>

/** The host asks to begin (`errand.begin`), runs the command and reports the result. */
export interface GuardedCommandOrder {
  readonly attempt: number
  readonly words: readonly string[]
  readonly reboots: boolean
  readonly drains: boolean
  /** Null before the command began. It never begins twice for this attempt. */
  readonly process: string | null
  /** The machine has rebooted since. */
  readonly hasBooted: boolean
}

export const commandText = (words: readonly string[]): string => words.map(shellWord).join(' ')

/** For people: whoever typed the command may have put a token into it. */
export const shownCommand = (words: readonly string[]): string => redactedText(commandText(words))
