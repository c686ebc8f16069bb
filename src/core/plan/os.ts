/** OS images in the plan: the rollout, reports on A/B slots, and orders to hosts (rules 6 and 7). */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import { countSchema, levelSchema, nodeIdSchema, signatureSchema } from '../base/record.ts'
import type { Plan } from './plan.ts'

/** A SHA-256, or the system's own name of a deployment. */
const imageIdSchema = z.string().min(1).max(256)

export const VERSION_MAX = 256

export const osReleaseSchema = z.strictObject({
  version: z.string().min(1).max(VERSION_MAX).nullable(),
  images: z
    .array(
      z.strictObject({
        digest: imageIdSchema,
        /** OCI name, such as amd64; null: any. */
        arch: z.string().min(1).max(32).nullable(),
        /** Bytes; null if only the system's own tool knows. */
        size: countSchema.nullable(),
        /** For the first machine; null: another machine has it. */
        source: z.string().min(1).max(1_024).nullable(),
        /** Minisign's, whole; null if none is required. */
        signature: z.string().max(1_024).nullable(),
      }),
    )
    .min(1)
    .max(8),
})
export type OsRelease = z.infer<typeof osReleaseSchema>

export function imageOf(word: string, signature: string | null): OsRelease['images'][number] | null {
  const [, arch = null, source, digest] =
    /^(?:([a-z0-9_]{1,32})=)?((?:https?|file):\/\/[^\s@]{1,900})@sha256:([0-9a-f]{64})$/.exec(word) ?? []
  return source === undefined || digest === undefined ? null : { digest, arch, size: null, source, signature }
}

/** It crosses midnight if it ends earlier than it begins. */
export const windowSchema = z
  .string()
  .regex(/^([01][0-9]|2[0-3]):[0-5][0-9]-([01][0-9]|2[0-3]):[0-5][0-9]$/, {
    error: 'must be hours such as 22:30-05:00',
    abort: true,
  })
  .refine((hours) => hours.slice(0, 5) !== hours.slice(6), 'must not begin and end at the same time')

export const policySchema = z.strictObject({
  /** They go first, one at a time. Then a person checks them, and resumes. */
  canary: z.number().int().min(0).max(64),
  maxUnavailable: z.number().int().min(1).max(64),
  /** Rule 6. */
  acceptDowntime: z.boolean(),
  /** From the new image's boot. A machine not healthy by then falls back. */
  healthDeadlineMs: z.number().int().min(30_000).max(86_400_000),
  /** For another minor version of Kubernetes. */
  snapshot: z.boolean(),
  /** On each machine's own clock; null: at any time. */
  window: windowSchema.nullable(),
})
export type RolloutPolicy = z.infer<typeof policySchema>

/** What may change during a rollout. */
export const limitsSchema = policySchema
  .pick({ maxUnavailable: true, acceptDowntime: true, healthDeadlineMs: true, window: true })
  .partial()

export const DEFAULT_POLICY: RolloutPolicy = {
  canary: 0,
  maxUnavailable: 1,
  acceptDowntime: false,
  healthDeadlineMs: 10 * 60_000,
  snapshot: false,
  window: null,
}

export const FAILED_MAX = 32

const attemptSchema = z.strictObject({ node: nodeIdSchema, attempt: countSchema })

export const osSchema = z.strictObject({
  number: countSchema.min(1),
  /** Running also once every machine has the image: later ones follow. */
  state: z.enum(['running', 'paused', 'halted', 'aborted']),
  reason: z.string().max(512).nullable(),
  target: osReleaseSchema,
  /** To the image before, which each machine's own slots know. */
  isBack: z.boolean(),
  /** Kubernetes' version before the target, if part of the image. */
  before: z.string().max(64).nullable(),
  policy: policySchema,
  /** Also if there are none. */
  isCanaryPassed: z.boolean(),
  moved: z.array(nodeIdSchema).max(4_096),
  under: z.array(attemptSchema).max(64),
  failed: z.array(attemptSchema.extend({ reason: z.string().max(512) })).max(FAILED_MAX),
  /** Of the datastore, on `node`'s disk; null until taken. */
  snapshot: z
    .strictObject({
      name: z.string().min(1).max(64),
      node: nodeIdSchema.nullable(),
      /** Of the secrets: k3s reads the snapshot with no others. */
      generation: countSchema,
    })
    .nullable(),
  /** Restore the datastore, too (rollback-restore.ts). `isBegun`: the current one is given up. */
  restore: z
    .strictObject({ name: z.string().min(1).max(64), node: nodeIdSchema, isBegun: z.boolean() })
    .nullable(),
})
export type OsRollout = z.infer<typeof osSchema>

export const isImageOf = ({ images }: OsRelease, digest: string | null): boolean =>
  digest !== null && images.some((image) => image.digest === digest)

/** For an image whose tag may move. */
export interface ImageOrigin {
  /** Only machines with equal repositories and architecture can be compared. */
  readonly repositories: string
  /** Equal for the same image. */
  readonly offer: string
}

const ORIGIN = ' from repositories '

export const versionFrom = (version: string, { repositories, offer }: ImageOrigin): string =>
  `${version}${ORIGIN}${repositories} ${offer}`

/** Null if the target's tag cannot move. */
export function originIn({ version }: OsRelease, told: string | null): ImageOrigin | null {
  const start = `${version ?? ''}${ORIGIN}`
  if (told?.startsWith(start) !== true) return null
  const [repositories, offer] = told.slice(start.length).split(' ')
  return repositories === undefined || offer === undefined ? null : { repositories, offer }
}

/**
 * In a rollback any image but the target: one without a digest was not installed by muster. But a machine
 * that does not even name its slot proves nothing.
 */
export function bootsWantedImage(
  { target, isBack }: Pick<OsRollout, 'target' | 'isBack'>,
  { slot, digest }: Pick<OsFacts['booted'], 'slot' | 'digest'>,
): boolean {
  const isOne = isImageOf(target, digest)
  return isBack ? slot !== null && !isOne : isOne
}

/** Nobody waits for a machine that cannot or need not roll back, however unhealthy. */
export const isToRollBack = (
  os: OsRollout,
  told: Pick<OsReport, 'slot' | 'digest' | 'problem' | 'trial'>,
): boolean => told.problem === null && (told.trial !== null || !bootsWantedImage(os, told))

export const osLeft = (plan: Pick<Plan, 'members'>, os: OsRollout): NodeId[] =>
  plan.members.filter(({ id }) => !os.moved.includes(id)).map(({ id }) => id)

/** A server's turn is the act, an agent's is listed. */
export function osRolloutStepOf(plan: Plan, node: NodeId): { readonly attempt: number } | null {
  if (plan.os === null) return null
  const { act } = plan
  if (act?.kind === 'reboot' && act.node === node) return { attempt: act.attempt }
  return plan.os.under.find((turn) => turn.node === node) ?? null
}

/**
 * Cancels a rollback that can no longer restore the datastore: the image before may not read the current
 * data. Once the restore has begun, the rollout must go on: only machines that rolled back can work with it.
 */
export const withoutRestore = (os: OsRollout | null, reason: string): OsRollout | null =>
  os?.restore?.isBegun === false ? { ...os, state: 'aborted', reason, restore: null } : os

export const osRolloutSteps = ({ act, os }: Plan): OsRollout['under'] => [
  ...(act?.kind === 'reboot' ? [act] : []),
  ...(os?.under ?? []),
]

export const isOsUnderWay = (plan: Plan): boolean => osRolloutSteps(plan).length > 0

export const osBreakText = (plan: Plan): string =>
  osRolloutSteps(plan)
    .map(({ attempt }) => `\`muster lock break ${attempt}\``)
    .join(' and ')

/** The format levels that muster is known to read in the slots that do not run. */
export const slotLevelsSchema = z.object({
  /** Where a fallback or a rollback leads. */
  fallback: levelSchema,
  /** Null without a recovery system. */
  recovery: levelSchema.nullable(),
})
export type SlotLevels = z.infer<typeof slotLevelsSchema>

export interface OsFacts {
  /** `kairos`, `rauc`, `exec`… */
  readonly engine: string
  readonly booted: {
    readonly slot: string | null
    readonly digest: string | null
    readonly version: string | null
  }
  /** Rollout whose image is verified and in the other slot, or runs. */
  readonly staged: number | null
  readonly isReversible: boolean
  /** Absent if the slots cannot be read. */
  readonly levels?: SlotLevels
  /** In steps. */
  readonly fetched: { readonly bytes: number; readonly size: number } | null
  /** The maintenance window, on this machine's clock. */
  readonly isOpen: boolean
  /** Attempt with the image armed and the node drained. */
  readonly drained: number | null
  /** Attempt whose image boots next, also after a power cut. */
  readonly armed: number | null
  readonly armedVersion: string | null
  /** Attempt whose image runs on trial. */
  readonly trial: number | null
  /** False: the machine lost power while the image was armed. */
  readonly isOrdered: boolean
  /** The trial was given up, and the image before boots next. */
  readonly isLeaving: boolean
  readonly trialForMs: number
  /** The user's own check that fails. */
  readonly failedCheck: string | null
  readonly fallback: { readonly attempt: number; readonly reason: string } | null
  readonly problem: string | null
}

/** The holder has rebooted and is healthy, with the target or the image before. */
export const landingSchema = z.strictObject({
  node: nodeIdSchema,
  attempt: countSchema,
  /** Of the rollout. */
  number: countSchema,
  /** Of the confirmed image. */
  digest: imageIdSchema.nullable(),
  /** Why the image before runs; null if the target does. */
  fault: z.string().min(1).max(400).nullable(),
  signature: signatureSchema,
})
export type RebootResult = z.infer<typeof landingSchema>

/** {@link OsFacts} as the leader gets them. */
export const osFactsSchema = z.object({
  slot: z.string().max(64).nullable(),
  digest: imageIdSchema.nullable(),
  version: z.string().max(VERSION_MAX).nullable(),
  staged: countSchema.nullable(),
  reversible: z.boolean(),
  fetched: z.object({ bytes: countSchema, size: countSchema }).nullable(),
  open: z.boolean(),
  trial: countSchema.nullable(),
  /** Healthy for a while. */
  healthy: z.boolean(),
  fallback: z.object({ attempt: countSchema, reason: z.string().max(400) }).nullable(),
  problem: z.string().max(400).nullable(),
  /** From the act's holder, until the plan shows it. */
  landing: landingSchema.nullable(),
  levels: slotLevelsSchema.optional(),
})
export type OsReport = z.infer<typeof osFactsSchema>

export interface OsOrder {
  readonly number: number
  /** Null: the image before. */
  readonly target: OsRelease | null
  readonly window: string | null
  readonly step:
    | { readonly kind: 'wait' }
    /**
     * Undo what a turn began (muster's cordon, an armed image). Then fetch, verify, and write to the other
     * slot.
     */
    | { readonly kind: 'stage' }
    /** Only undo what a turn began. */
    | { readonly kind: 'rest' }
    /** Arm the target for one trial boot, then drain the node. */
    | { readonly kind: 'drain'; readonly attempt: number }
    /** Disarm: the attempt ends before the reboot. */
    | { readonly kind: 'refuse'; readonly attempt: number; readonly reason: string }
    /** Repeated only during the same boot. */
    | { readonly kind: 'reboot'; readonly attempt: number }
    | { readonly kind: 'confirm'; readonly attempt: number }
    /** The next boot takes the image before. Do not reboot now. */
    | { readonly kind: 'disown'; readonly attempt: number; readonly reason: string }
    /** The same, and reboot. */
    | { readonly kind: 'rollback'; readonly attempt: number; readonly reason: string }
}
