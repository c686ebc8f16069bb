/**
 * People's commands. A server takes them on its own socket, any node those that an operator signed (rule 9:
 * the token alone commands nothing). Each runs once, and expires after {@link COMMAND_WINDOW} plan indexes.
 */
import * as z from 'zod'
import { encode, type Statement, sameBytes, statement } from '../base/codec.ts'
import type { Crypto } from '../base/crypto.ts'
import type { Digest, NodeId } from '../base/ids.ts'
import { levelNeeded } from '../base/levels.ts'
import { countSchema, digestSchema, levelSchema, nodeIdSchema, signatureSchema } from '../base/record.ts'
import type { ClusterSettings } from '../base/settings.ts'
import { COMMAND_WAIT_MS } from '../base/timing.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { archiveSchema } from '../kubernetes/app-archives.ts'
import { manifestFileSchema, manifestListSchema, manifestNameSchema } from '../kubernetes/settings.ts'
import { guardedCommandSchema } from './command-rollout.ts'
import { clusterSettingsSchema } from './genesis.ts'
import { limitsSchema, osReleaseSchema, policySchema } from './os.ts'
import { resetMarkSchema } from './plan.ts'

/** In plan indexes: enough for a person's pause, few enough to remember all. */
export const COMMAND_WINDOW = 64

/** A name, or an unambiguous start of an ID. */
const wordSchema = z.string().min(1).max(128)

/** The leader checks the command and answers, but proposes nothing. */
const dryRunSchema = z.literal(true).optional()

type SettingsChange = {
  readonly [Name in keyof ClusterSettings]?:
    | ClusterSettings[Name]
    | (undefined extends ClusterSettings[Name] ? null : never)
}

/** Null removes a setting that may be absent. */
const settingsChangeSchema: z.ZodType<SettingsChange> = z.strictObject(
  Object.fromEntries(
    Object.entries(clusterSettingsSchema.shape).map(([name, field]) => [
      name,
      field instanceof z.ZodOptional ? field.nullish() : field.optional(),
    ]),
  ),
)

/** Has only what differs, and the readers with the operators, because a list of operators alone replaces both. */
export function settingsChange(from: ClusterSettings, to: ClusterSettings): SettingsChange {
  const names = Object.keys({ ...from, ...to }) as (keyof ClusterSettings)[]
  const changed = names.filter((name) => !sameBytes(encode(from[name] ?? null), encode(to[name] ?? null)))
  if (changed.includes('operators') && names.includes('readers')) changed.push('readers')
  return Object.fromEntries(changed.map((name) => [name, to[name] ?? null]))
}

export const changedSettings = (settings: ClusterSettings, change: SettingsChange): ClusterSettings =>
  Object.fromEntries(
    Object.entries({ ...settings, ...withoutUndefined(change) }).filter(
      ([name, value]) => value !== null || name === 'k3s',
    ),
  ) as ClusterSettings

export const commandSchema = z.discriminatedUnion('verb', [
  /** `server`: the node may become one; also for members. */
  z.strictObject({ verb: z.literal('approve'), node: wordSchema, as: z.enum(['agent', 'server']) }),
  /** For ever, with its key. */
  z.strictObject({ verb: z.literal('revoke'), node: wordSchema }),
  z.strictObject({ verb: z.literal('remove'), node: wordSchema, reset: resetMarkSchema.optional() }),
  /** `new`, the same machine with a new identity, gets the name of `old`. */
  z.strictObject({ verb: z.literal('replace'), old: wordSchema, new: wordSchema }),
  z.strictObject({ verb: z.literal('promote'), node: wordSchema }),
  /** The node is not promoted again by itself. */
  z.strictObject({ verb: z.literal('demote'), node: wordSchema }),
  /** Ends an act, whatever its holder does. */
  z.strictObject({ verb: z.literal('act-break'), attempt: countSchema }),
  /** On the node where the guarded command will run (rule 6). */
  z.strictObject({ verb: z.literal('act-run'), node: wordSchema, acceptDowntime: z.boolean() }),
  guardedCommandSchema.extend({ verb: z.literal('run-all') }),
  z.strictObject({
    verb: z.literal('config'),
    settings: settingsChangeSchema,
    /** Rule 6. */
    acceptDowntime: z.boolean(),
    /** A person means to go back to an older k3s or k0s. */
    allowDowngrade: z.literal(true).optional(),
    dryRun: dryRunSchema,
  }),
  /** Sets one manifest, or removes it if `file` is null. Without a URL a member must have the file. */
  z.strictObject({
    verb: z.literal('manifest'),
    name: manifestNameSchema,
    file: manifestFileSchema.nullable(),
    dryRun: dryRunSchema,
  }),
  /** Changes the archives with an app's images. A member must have the file that is added. */
  z.strictObject({
    verb: z.literal('archives'),
    app: manifestNameSchema,
    add: archiveSchema.nullable(),
    drop: z.array(archiveSchema.shape.sha256).max(256),
    dryRun: dryRunSchema,
  }),
  /** The network's token and those of k3s: what revoked nodes know is then worthless. */
  z.strictObject({ verb: z.literal('rotate'), acceptDowntime: z.boolean() }),
  /** Raises the format level. */
  z.strictObject({ verb: z.literal('raise'), level: levelSchema, dryRun: dryRunSchema }),
  /** From a backup decrypted on this server's disk. Later writes are lost. */
  z.strictObject({
    verb: z.literal('restore'),
    node: wordSchema,
    backup: digestSchema,
    /** They replace the cluster's. Absent if those stay. */
    manifests: manifestListSchema.optional(),
  }),
  z.strictObject({
    verb: z.literal('upgrade'),
    target: osReleaseSchema,
    policy: policySchema,
    dryRun: dryRunSchema,
  }),
  z.strictObject({
    verb: z.literal('rollout'),
    to: z.enum(['pause', 'resume', 'abort', 'rollback', 'limit']),
    /** The image's, while another rollout is under way, too. */
    kind: z.literal('os').optional(),
    limits: limitsSchema.optional(),
    /** Although the older Kubernetes may not read the datastore. */
    keepDatastore: z.literal(true).optional(),
    /** Later writes are lost. */
    restoreSnapshot: z.literal(true).optional(),
  }),
])
export type Command = z.infer<typeof commandSchema>

export const levelOfCommand = (command: Command): number =>
  Math.max(
    levelNeeded(`command.${command.verb}`, command),
    levelNeeded('settings', command.verb === 'config' ? command.settings : {}),
  )

export const signedCommandSchema = z.strictObject({
  operator: nodeIdSchema,
  index: countSchema,
  signature: signatureSchema,
})
export type SignedCommand = z.infer<typeof signedCommandSchema>

export const orderedCommandSchema = z.strictObject({
  id: digestSchema,
  command: commandSchema,
  /** Where the command was given. */
  origin: nodeIdSchema,
  /** Plan index then. */
  index: countSchema,
  who: z.string().max(64),
  why: z.string().max(256).nullable(),
  operator: signedCommandSchema.nullable(),
})
export type OrderedCommand = z.infer<typeof orderedCommandSchema>

/**
 * A command repeated under the same name and index runs once, on whichever server. Save both before the first
 * try.
 */
export interface IdempotencyKey {
  readonly name: string
  /** Plan index at the first try. */
  readonly index: number
}

export const commandAnswerSchema = z.object({
  ok: z.boolean(),
  message: z.string(),
  hint: z.string().nullable(),
  later: z.boolean(),
})
export type CommandAnswer = Readonly<z.infer<typeof commandAnswerSchema>>

export const yes = (message: string, hint: string | null = null): CommandAnswer => ({
  ok: true,
  message,
  hint,
  later: false,
})
export const no = (message: string, hint: string, later = false): CommandAnswer => ({
  ok: false,
  message,
  hint,
  later,
})

export const NO_LEADER: CommandAnswer = no(
  `there was no leader for ${COMMAND_WAIT_MS / 1000} s: nothing was done`,
  '`muster status` shows which servers are missing',
  true,
)
export const LEADER_TIMEOUT: CommandAnswer = no(
  `no leader answered within ${COMMAND_WAIT_MS / 1000} s`,
  'the command may still be carried out: check `muster history` before you repeat it',
  true,
)

/** Excludes timeouts: the daemon has already waited, and the command may have been carried out. */
export const isTemporaryRefusal = ({ later, message }: CommandAnswer): boolean =>
  later && message !== NO_LEADER.message && message !== LEADER_TIMEOUT.message

export const commandStatement = (era: Digest, command: Command, index: number): Statement =>
  statement('command', era, command, index)

export function isSigned(
  crypto: Crypto,
  era: Digest,
  operators: readonly NodeId[],
  command: Command,
  signed: SignedCommand,
): boolean {
  return (
    operators.includes(signed.operator) &&
    crypto.verify(signed.operator, commandStatement(era, command, signed.index), signed.signature)
  )
}
