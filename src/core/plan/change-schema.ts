/**
 * Defines the requested plan changes, and the signed results that release a disruption lock.
 *
 * In these signed formats, `act` is the kind of the lock, and `attempt` is the ID of the lock or rollout step.
 */

import * as z from 'zod'
import { statement } from '../base/codec.ts'
import type { Crypto, Statement } from '../base/crypto.ts'
import type { Digest, NodeId } from '../base/ids.ts'
import {
  countSchema,
  levelSchema,
  nodeIdSchema,
  signatureSchema,
  signedRecordSchema,
} from '../base/record.ts'
import { clusterSettingsSchema } from './cluster-settings.ts'
import { GUARDED_COMMAND_ERROR_LENGTH_MAX } from './command-rollout.ts'
import { commandRequestSchema } from './commands.ts'
import { DEFERRABLE_KINDS } from './deferral.ts'
import { sealedSecretSchema } from './genesis.ts'
import { createsDatastore } from './lock-kinds.ts'
import { isImageOf, type RebootResult, rebootResultSchema } from './os.ts'
import { type Plan, selfExecutedLockKindSchema } from './plan.ts'
import { revisionOf } from './revisions.ts'
import { serverSecretsSchema } from './sealed-settings.ts'

/** A server's signed statement that it has completed the datastore operation for which it holds the lock. */
export const lockOutcomeSchema = z.strictObject({
  /** The kind of disruption lock. */
  act: selfExecutedLockKindSchema.exclude(['reboot', 'run']),
  node: nodeIdSchema,
  /** The ID of the disruption lock. */
  attempt: countSchema,
  epoch: countSchema,
  clusterId: z.string().min(1).max(64),
  revision: countSchema,
  signature: signatureSchema,
})
export type LockOutcome = z.infer<typeof lockOutcomeSchema>

/** A machine's signed statement that it has postponed its rollout step, and will not restart for now. */
export const declineSchema = z.strictObject({
  /** The kind of disruption lock. */
  act: selfExecutedLockKindSchema.extract(['upgrade', 'reboot']),
  node: nodeIdSchema,
  /** The ID of the disruption lock. */
  attempt: countSchema,
  signature: signatureSchema,
})
export type Decline = z.infer<typeof declineSchema>

/** A machine's signed result of a guarded command (`muster run`). */
export const guardedCommandResultSchema = z.strictObject({
  node: nodeIdSchema,
  attempt: countSchema,
  /** False if the command never started and never will. */
  began: z.boolean(),
  signature: signatureSchema,
  /** Why the command failed. It is set only for `muster run --all`, and halts the rollout. */
  fault: z.string().min(1).max(GUARDED_COMMAND_ERROR_LENGTH_MAX).optional(),
})
export type GuardedCommandResult = z.infer<typeof guardedCommandResultSchema>

const changeSchemas = [
  /** A new leader's first entry, which changes only the history. */
  z.strictObject({ kind: z.literal('lead') }),
  /** Sets a new cluster's format level, and adds the settings for which the genesis has no fields. */
  z.strictObject({ kind: z.literal('level'), level: levelSchema, settings: clusterSettingsSchema }),
  z.strictObject({ kind: z.literal('admit'), record: signedRecordSchema }),
  z.strictObject({ kind: z.literal('initialise'), node: nodeIdSchema }),
  /** Retries the datastore rebuild on this server. */
  z.strictObject({ kind: z.literal('reset'), node: nodeIdSchema }),
  /** Restores the datastore from the snapshot taken before a rollout, on the server that has the snapshot. */
  z.strictObject({ kind: z.literal('restore'), node: nodeIdSchema }),
  z.strictObject({ kind: z.literal('join'), node: nodeIdSchema }),
  z.strictObject({ kind: z.literal('outcome'), outcome: lockOutcomeSchema }),
  z.strictObject({ kind: z.literal('declined'), decline: declineSchema }),
  z.strictObject({ kind: z.literal('promote'), sealed: serverSecretsSchema }),
  /** Starts removing a dead server, or a revoked server whose removal was interrupted. */
  z.strictObject({ kind: z.literal('remove'), node: nodeIdSchema, why: z.enum(['dead', 'revoked']) }),
  /** Records that a server has been removed from the datastore's member list. */
  z.strictObject({ kind: z.literal('datastore-left'), node: nodeIdSchema, attempt: countSchema }),
  /** Completes the removal of a server. */
  z.strictObject({ kind: z.literal('left'), node: nodeIdSchema, attempt: countSchema }),
  /** Cancels the removal of a server that the other servers still need. */
  z.strictObject({ kind: z.literal('stay'), node: nodeIdSchema, attempt: countSchema }),
  /** Gives a reset or replacement machine the name of the former member that it replaces. */
  z.strictObject({ kind: z.literal('rename'), node: nodeIdSchema }),
  z.strictObject({
    kind: z.literal('command'),
    /** The command that the operator requested. */
    ordered: commandRequestSchema,
    targets: z.array(nodeIdSchema).max(2),
    /** The signed self-descriptions (gossip records) of the nodes that the command names, if they are not members. */
    records: z.array(signedRecordSchema).max(2),
    /** For a promotion: the servers' secret and the sealed settings, encrypted for the new server. */
    sealed: serverSecretsSchema.nullable(),
    /** For `muster upgrade`: the Kubernetes version in the servers' OS image before the upgrade. */
    before: z.string().max(64).nullable(),
    /** For a token rotation: the servers' new secret, encrypted for each server. */
    rotated: z.array(sealedSecretSchema).max(16),
    /** For a token rotation: the members that the leader cannot reach. */
    absent: z.array(nodeIdSchema).max(4_096).optional(),
    /** For `muster rollout abort`: the rollout that the status shows instead of a deferred command. */
    shown: z.enum(['image', 'settings']).optional(),
    /** If set, changed manifests take effect immediately instead of in a rollout. muster 0.1.0 did not set this. */
    manifestsAtOnce: z.literal(true).optional(),
  }),
  /** Cancels a server's attempt to join the datastore, and releases its lock. */
  z.strictObject({ kind: z.literal('abort'), node: nodeIdSchema, attempt: countSchema }),
  // Adapts etcd's heartbeat interval to the latency between the servers (changes/etcd-heartbeat.ts).
  z.strictObject({ kind: z.literal('pace'), heartbeatMs: countSchema }),
  // Settings rollouts (changes/settings-rollout.ts). A `turn` is an agent's rollout step.
  z.strictObject({ kind: z.literal('upgrade'), node: nodeIdSchema }),
  z.strictObject({ kind: z.literal('turn'), node: nodeIdSchema }),
  /** An agent has completed its step. */
  z.strictObject({ kind: z.literal('turned'), node: nodeIdSchema, number: countSchema }),
  z.strictObject({
    kind: z.literal('halt'),
    node: nodeIdSchema,
    number: countSchema,
    reason: z.string().min(1).max(512),
  }),
  /** The settings rollout is complete. */
  z.strictObject({ kind: z.literal('rolled'), number: countSchema }),
  /** Ends the step of an unreachable agent, which gets another step when it returns. */
  z.strictObject({ kind: z.literal('turn-postponed'), node: nodeIdSchema, number: countSchema }),
  /** Records that a rollout has only unreachable agents left (changes/deferral.ts). */
  z.strictObject({ kind: z.literal('defer'), rollout: z.enum(DEFERRABLE_KINDS), number: countSchema }),
  // OS image rollouts (changes/os.ts).
  z.strictObject({ kind: z.literal('reboot'), node: nodeIdSchema }),
  /** A server's signed result of its reboot. */
  z.strictObject({ kind: z.literal('landed'), landing: rebootResultSchema }),
  /** Starts an agent's step. */
  z.strictObject({ kind: z.literal('os-turn'), node: nodeIdSchema }),
  /** A machine runs the desired image. */
  z.strictObject({ kind: z.literal('os-moved'), node: nodeIdSchema, number: countSchema }),
  z.strictObject({
    kind: z.literal('os-failed'),
    node: nodeIdSchema,
    attempt: countSchema,
    reason: z.string().min(1).max(400),
  }),
  z.strictObject({
    kind: z.literal('os-halt'),
    node: nodeIdSchema,
    number: countSchema,
    reason: z.string().min(1).max(400),
  }),
  // The result of a `muster run` command (changes/guarded-command.ts).
  z.strictObject({ kind: z.literal('ran'), ran: guardedCommandResultSchema }),
  // Lets one node run the command of `muster run --all` (changes/command-rollout.ts).
  z.strictObject({ kind: z.literal('errand'), node: nodeIdSchema }),
  z.strictObject({
    kind: z.literal('errand-halt'),
    node: nodeIdSchema,
    number: countSchema,
    reason: z.string().min(1).max(GUARDED_COMMAND_ERROR_LENGTH_MAX),
  }),
  z.strictObject({ kind: z.literal('errand-done'), number: countSchema }),
  /** Makes a queued command the active one. */
  z.strictObject({ kind: z.literal('errand-switch'), number: countSchema }),
  /** Records that a server rebooted without holding the disruption lock. `since` is the plan index at the reboot. */
  z.strictObject({ kind: z.literal('unguarded'), node: nodeIdSchema, since: countSchema }),
] as const

/**
 * A requested plan change (`what`), and the leader that proposed it (`by`). `index` is the plan index of its first
 * proposal, and `at` is the leader's wall time.
 */
export const planChangeSchema = z.strictObject({
  what: z.discriminatedUnion('kind', changeSchemas),
  by: nodeIdSchema,
  term: countSchema,
  index: countSchema,
  at: countSchema,
})
export type PlanChange = z.infer<typeof planChangeSchema>
export type CommandChange = Extract<PlanChange['what'], { kind: 'command' }>

export type LockResult = Extract<PlanChange['what'], { kind: 'outcome' | 'declined' | 'landed' | 'ran' }>

export function signedLockResult(
  result: LockResult,
): LockOutcome | Decline | RebootResult | GuardedCommandResult {
  switch (result.kind) {
    case 'outcome':
      return result.outcome
    case 'declined':
      return result.decline
    case 'landed':
      return result.landing
    case 'ran':
      return result.ran
  }
}

export function isValidLockResult(crypto: Crypto, plan: Plan, result: LockResult): boolean {
  switch (result.kind) {
    case 'outcome':
      return isValidOutcome(crypto, plan, result.outcome)
    case 'declined':
      return isValidDecline(crypto, plan, result.decline)
    case 'landed':
      return isValidRebootResult(crypto, plan, result.landing)
    case 'ran':
      return isValidGuardedCommandResult(crypto, plan, result.ran)
  }
}

export const outcomeStatement = (generation: Digest, outcome: Omit<LockOutcome, 'signature'>): Statement =>
  statement(
    'outcome',
    generation,
    outcome.act,
    outcome.node,
    outcome.attempt,
    outcome.epoch,
    outcome.clusterId,
    outcome.revision,
  )

function isValidOutcome(crypto: Crypto, plan: Plan, outcome: LockOutcome): boolean {
  const { era: generation, act: lock, datastore } = plan
  return (
    lock !== null &&
    lock.kind === outcome.act &&
    lock.node === outcome.node &&
    lock.attempt === outcome.attempt &&
    datastore.epoch === outcome.epoch &&
    revisionOf(plan) === outcome.revision &&
    (createsDatastore(lock.kind) || datastore.clusterId === outcome.clusterId) &&
    crypto.verify(outcome.node, outcomeStatement(generation, outcome), outcome.signature)
  )
}

const declineStatement = (
  generation: Digest,
  { act: lockKind, node, attempt }: Omit<Decline, 'signature'>,
): Statement => statement('decline', generation, lockKind, node, attempt)

export const signDecline = (
  crypto: Crypto,
  generation: Digest,
  decline: Omit<Decline, 'signature'>,
): Decline => ({
  ...decline,
  signature: crypto.sign(declineStatement(generation, decline)),
})

function isValidDecline(crypto: Crypto, { era: generation, act: lock, os }: Plan, decline: Decline): boolean {
  const { node, attempt } = decline

  const isDeclinedStep = (rolloutStep: { readonly node: NodeId; readonly attempt: number }): boolean =>
    rolloutStep.node === node && rolloutStep.attempt === attempt

  const isHeld =
    (lock?.kind === decline.act && isDeclinedStep(lock)) ||
    (decline.act === 'reboot' && os?.under.some(isDeclinedStep) === true)
  return isHeld && crypto.verify(node, declineStatement(generation, decline), decline.signature)
}

const rebootResultStatement = (generation: Digest, result: Omit<RebootResult, 'signature'>): Statement =>
  statement('landing', generation, result.node, result.attempt, result.number, result.digest, result.fault)

export const signRebootResult = (
  crypto: Crypto,
  generation: Digest,
  result: Omit<RebootResult, 'signature'>,
): RebootResult => ({
  ...result,
  signature: crypto.sign(rebootResultStatement(generation, result)),
})

/**
 * Whether a signed reboot result is valid for the current disruption lock. A successful upgrade must report the new
 * image's digest, and a successful rollback must report any other digest (rule 7 of docs/protocol.md).
 */
function isValidRebootResult(
  crypto: Crypto,
  { era: generation, act: lock, os }: Plan,
  result: RebootResult,
): boolean {
  return (
    lock?.kind === 'reboot' &&
    lock.node === result.node &&
    lock.attempt === result.attempt &&
    os?.number === result.number &&
    (result.fault !== null || isImageOf(os.target, result.digest) !== os.isBack) &&
    crypto.verify(result.node, rebootResultStatement(generation, result), result.signature)
  )
}

const guardedCommandResultStatement = (
  generation: Digest,
  { node, attempt, began, fault }: Omit<GuardedCommandResult, 'signature'>,
): Statement => statement('ran', generation, node, attempt, began, ...(fault === undefined ? [] : [fault]))

export const signGuardedCommandResult = (
  crypto: Crypto,
  generation: Digest,
  result: Omit<GuardedCommandResult, 'signature'>,
): GuardedCommandResult => ({
  ...result,
  signature: crypto.sign(guardedCommandResultStatement(generation, result)),
})

function isValidGuardedCommandResult(
  crypto: Crypto,
  { era: generation, act: lock }: Plan,
  result: GuardedCommandResult,
): boolean {
  return (
    lock?.kind === 'run' &&
    lock.node === result.node &&
    lock.attempt === result.attempt &&
    crypto.verify(result.node, guardedCommandResultStatement(generation, result), result.signature)
  )
}
