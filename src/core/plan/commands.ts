/**
 * Defines the cluster commands. A server accepts them on its local socket, and any node accepts them with an operator's
 * signature (rule 9 of docs/protocol.md). Each command runs once, and expires after {@link COMMAND_WINDOW_COMMITS}
 * commits.
 */

import * as z from 'zod'
import { encode, sameBytes, statement } from '../base/codec.ts'
import type { Crypto, Statement } from '../base/crypto.ts'
import type { Digest, NodeId } from '../base/ids.ts'
import { requiredFormatLevel } from '../base/levels.ts'
import { countSchema, digestSchema, levelSchema, nodeIdSchema, signatureSchema } from '../base/record.ts'
import type { ClusterSettings } from '../base/settings.ts'
import { COMMAND_ANSWER_TIMEOUT_MS } from '../base/timing.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { archiveSchema } from '../kubernetes/app-archives.ts'
import { manifestFileSchema, manifestListSchema, manifestNameSchema } from '../kubernetes/settings.ts'
import { clusterSettingsSchema } from './cluster-settings.ts'
import { guardedCommandSchema } from './command-rollout.ts'
import { keyLabelsSchema } from './key-labels.ts'
import { rolloutLimitsSchema } from './os.ts'
import { osReleaseSchema, rolloutPolicySchema } from './os-schema.ts'
import { resetIdSchema } from './plan.ts'
import { revokedKeysSchema } from './revoked-keys.ts'
import { levelOfSealed, sealedChangeSchema } from './sealed-settings.ts'

/**
 * A command expires after this many commits. That leaves time for a slow operator, and limits how many command IDs must
 * be remembered to detect replays.
 */
export const COMMAND_WINDOW_COMMITS = 64

/** A node name, or an unambiguous prefix of a node ID. */
const nodeReferenceSchema = z.string().min(1).max(128)

/** If set, the leader validates the command and answers, but changes nothing. */
const dryRunSchema = z.literal(true).optional()

type SettingsChange = {
  readonly [Name in keyof ClusterSettings]?:
    | ClusterSettings[Name]
    | (undefined extends ClusterSettings[Name] ? null : never)
}

/** A partial update of the cluster settings. Null removes an optional setting. */
export const settingsChangeSchema: z.ZodType<SettingsChange> = z.strictObject(
  Object.fromEntries(
    Object.entries(clusterSettingsSchema.shape).map(([name, field]) => [
      name,
      field instanceof z.ZodOptional ? field.nullish() : field.optional(),
    ]),
  ),
)

/**
 * Returns the changed settings. If the operator keys (`operators`) changed, the read-only keys (`readers`) are included
 * too, because a change that has only `operators` clears the read-only keys.
 */
export function buildSettingsChange(from: ClusterSettings, to: ClusterSettings): SettingsChange {
  const names = Object.keys({ ...from, ...to }) as (keyof ClusterSettings)[]
  const changedNames = names.filter(
    (name) => !sameBytes(encode(from[name] ?? null), encode(to[name] ?? null)),
  )
  if (changedNames.includes('operators') && names.includes('readers')) changedNames.push('readers')
  return Object.fromEntries(changedNames.map((name) => [name, to[name] ?? null]))
}

export const applySettingsChange = (settings: ClusterSettings, change: SettingsChange): ClusterSettings =>
  Object.fromEntries(
    Object.entries({ ...settings, ...withoutUndefined(change) }).filter(
      ([name, value]) => value !== null || name === 'k3s',
    ),
  ) as ClusterSettings

/** A cluster command. The signed field `verb` is the name of the command. */
export const commandSchema = z.discriminatedUnion('verb', [
  /** Admits a node. `as: 'server'` makes a new or existing member eligible to become a server. */
  z.strictObject({ verb: z.literal('approve'), node: nodeReferenceSchema, as: z.enum(['agent', 'server']) }),
  /** Permanently bans a node's key from the cluster. */
  z.strictObject({ verb: z.literal('revoke'), node: nodeReferenceSchema }),
  z.strictObject({ verb: z.literal('remove'), node: nodeReferenceSchema, reset: resetIdSchema.optional() }),
  /** Replaces the member `old` with the node `new`, which takes over its name. */
  z.strictObject({ verb: z.literal('replace'), old: nodeReferenceSchema, new: nodeReferenceSchema }),
  z.strictObject({ verb: z.literal('promote'), node: nodeReferenceSchema }),
  /** Makes a server an agent, and excludes it from automatic promotion. */
  z.strictObject({ verb: z.literal('demote'), node: nodeReferenceSchema }),
  /** Forcibly releases a disruption lock, whatever its holder is doing. */
  z.strictObject({ verb: z.literal('act-break'), attempt: countSchema }),
  /**
   * Requests the disruption lock. It must be sent from the node that will run the guarded command (rule 6 of
   * docs/protocol.md).
   */
  z.strictObject({ verb: z.literal('act-run'), node: nodeReferenceSchema, acceptDowntime: z.boolean() }),
  guardedCommandSchema.extend({ verb: z.literal('run-all') }),
  z.strictObject({
    verb: z.literal('config'),
    settings: settingsChangeSchema,
    /** Restart servers even if too few remain to keep the cluster available (rule 6 of docs/protocol.md). */
    acceptDowntime: z.boolean(),
    /** The operator has confirmed a downgrade of k3s or k0s. */
    allowDowngrade: z.literal(true).optional(),
    /** New labels for authorized keys. The other keys keep their labels. */
    labels: keyLabelsSchema.optional(),
    /** Keys that no later settings may authorize. The new settings must not list them. */
    revoke: revokedKeysSchema.optional(),
    /** The key whose revocation is lifted. */
    reinstate: nodeIdSchema.optional(),
    dryRun: dryRunSchema,
  }),
  /** Sets or removes the cluster's bucket, webhook or heartbeat URL. */
  sealedChangeSchema.extend({ verb: z.literal('sealed-setting'), dryRun: dryRunSchema }),
  /** Sets one manifest, or removes it if `file` is null. A file without a URL must already be stored on a member. */
  z.strictObject({
    verb: z.literal('manifest'),
    name: manifestNameSchema,
    file: manifestFileSchema.nullable(),
    dryRun: dryRunSchema,
  }),
  /** Adds or removes archives of an app's container images. A member must already have the file that is added. */
  z.strictObject({
    verb: z.literal('archives'),
    app: manifestNameSchema,
    add: archiveSchema.nullable(),
    drop: z.array(archiveSchema.shape.sha256).max(256),
    dryRun: dryRunSchema,
  }),
  /** Rotates the network token and the k3s tokens, which invalidates the secrets that revoked nodes know. */
  z.strictObject({ verb: z.literal('rotate'), acceptDowntime: z.boolean() }),
  /** Raises the format level. */
  z.strictObject({ verb: z.literal('raise'), level: levelSchema, dryRun: dryRunSchema }),
  /** Restores the datastore from a decrypted backup on the server's disk. Writes since the backup are lost. */
  z.strictObject({
    verb: z.literal('restore'),
    node: nodeReferenceSchema,
    backup: digestSchema,
    /** The backup's manifests, which replace the cluster's. If absent, the cluster keeps its manifests. */
    manifests: manifestListSchema.optional(),
  }),
  z.strictObject({
    verb: z.literal('upgrade'),
    target: osReleaseSchema,
    policy: rolloutPolicySchema,
    dryRun: dryRunSchema,
  }),
  z.strictObject({
    verb: z.literal('rollout'),
    to: z.enum(['pause', 'resume', 'abort', 'rollback', 'limit']),
    /** Set by `--os`, to apply the `muster rollout` command to the OS rollout if several rollouts are in progress. */
    kind: z.literal('os').optional(),
    limits: rolloutLimitsSchema.optional(),
    /** Rolls back the OS but keeps the current datastore, although the older Kubernetes may be unable to read it. */
    keepDatastore: z.literal(true).optional(),
    /** Also restore the datastore snapshot from before the rollout. Writes since the snapshot are lost. */
    restoreSnapshot: z.literal(true).optional(),
  }),
])
export type Command = z.infer<typeof commandSchema>

/** Whether a command's machine is drained first. A revoked machine is not, because it is cut off at once. */
export const drainsFirst = ({ verb }: Pick<Command, 'verb'>): boolean =>
  verb === 'remove' || verb === 'replace' || verb === 'demote'

export const levelOfCommand = (command: Command): number =>
  Math.max(
    command.verb === 'sealed-setting'
      ? levelOfSealed(command.name)
      : requiredFormatLevel(`command.${command.verb}`, command),
    requiredFormatLevel('settings', command.verb === 'config' ? command.settings : {}),
  )

export const signedCommandSchema = z.strictObject({
  operator: nodeIdSchema,
  index: countSchema,
  signature: signatureSchema,
})
export type SignedCommand = z.infer<typeof signedCommandSchema>

export const commandRequestSchema = z.strictObject({
  id: digestSchema,
  command: commandSchema,
  /** The node on which the command was issued. */
  origin: nodeIdSchema,
  /** The version of the plan when the command was issued. The command expires a fixed number of versions later. */
  index: countSchema,
  /** The name of the user who issued the command. */
  who: z.string().max(64),
  /** The reason for the command, which appears in the cluster history. */
  why: z.string().max(256).nullable(),
  operator: signedCommandSchema.nullable(),
})
export type CommandRequest = z.infer<typeof commandRequestSchema>

/** A command retried with the same key runs only once, on any server. Save the key before the first attempt. */
export interface IdempotencyKey {
  readonly name: string
  /** The plan version when the command was first sent. It is part of the command's ID, so retries must reuse it. */
  readonly index: number
}

export const commandAnswerSchema = z.object({
  ok: z.boolean(),
  message: z.string(),
  hint: z.string().nullable(),
  /** True if the reason for a refusal is temporary. */
  later: z.boolean(),
  /** Set if the command was refused because its basis had changed. The sender can read again and retry. */
  outdated: z.literal(true).optional(),
  /** Set if no leader answered in time. The receiving member sets it, so it is never sent between members. */
  timedOut: z.literal(true).optional(),
  /** Set while a machine is being taken out of service for the command. The API client must repeat its request. */
  draining: z.literal(true).optional(),
  /** Set together with `draining` once the drain has ended, while the machine's data is being copied. */
  copying: z.literal(true).optional(),
})
export type CommandAnswer = Readonly<z.infer<typeof commandAnswerSchema>>

export const acceptedAnswer = (message: string, hint: string | null = null): CommandAnswer => ({
  ok: true,
  message,
  hint,
  later: false,
})

export const refusedAnswer = (message: string, hint: string, isTemporary = false): CommandAnswer => ({
  ok: false,
  message,
  hint,
  later: isTemporary,
})

const timeoutAnswer = (message: string, hint: string): CommandAnswer => ({
  ...refusedAnswer(message, hint, true),
  timedOut: true,
})

export const NO_LEADER_ANSWER: CommandAnswer = timeoutAnswer(
  `the cluster had no leader for ${COMMAND_ANSWER_TIMEOUT_MS / 1000} s: nothing was done`,
  '`muster status` shows which servers are missing',
)
export const LEADER_TIMEOUT_ANSWER: CommandAnswer = timeoutAnswer(
  `no leader answered within ${COMMAND_ANSWER_TIMEOUT_MS / 1000} s`,
  'the command may still be carried out: check `muster history` before you repeat it',
)

/** Whether a refused command can be retried. Timeouts are excluded, because the command may have been applied. */
export const isTemporaryRefusal = ({ later: isTemporary, timedOut }: CommandAnswer): boolean =>
  isTemporary && !timedOut

export const commandStatement = (generation: Digest, command: Command, index: number): Statement =>
  statement('command', generation, command, index)

export function isSignedByOperator(
  crypto: Crypto,
  generation: Digest,
  operators: readonly NodeId[],
  command: Command,
  signed: SignedCommand,
): boolean {
  return (
    operators.includes(signed.operator) &&
    crypto.verify(signed.operator, commandStatement(generation, command, signed.index), signed.signature)
  )
}
