/**
 * Defines the stored state of OS image rollouts, and the observed and desired A/B slots (rules 6 and 7 of
 * docs/protocol.md).
 */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import { countSchema, levelSchema, nodeIdSchema, signatureSchema } from '../base/record.ts'
import type { Plan } from './plan.ts'

/** Identifies an OS image by its SHA-256, or by the operating system's own name for a deployment. */
const imageIdSchema = z.string().min(1).max(256)

export const VERSION_MAX = 256

export const osReleaseSchema = z.strictObject({
  version: z.string().min(1).max(VERSION_MAX).nullable(),
  images: z
    .array(
      z.strictObject({
        digest: imageIdSchema,
        /** The OCI architecture name, such as amd64. Null matches any architecture. */
        arch: z.string().min(1).max(32).nullable(),
        /** The size in bytes, or null if only the operating system's update tool knows it. */
        size: countSchema.nullable(),
        /** Where the first machine downloads the image from. Null if a member already has the image. */
        source: z.string().min(1).max(1_024).nullable(),
        /** The complete minisign signature, or null if none is required. */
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

/** A daily maintenance window. It crosses midnight if its end is earlier than its start. */
export const windowSchema = z
  .string()
  .regex(/^([01][0-9]|2[0-3]):[0-5][0-9]-([01][0-9]|2[0-3]):[0-5][0-9]$/, {
    error: 'must be hours such as 22:30-05:00',
    abort: true,
  })
  .refine((hours) => hours.slice(0, 5) !== hours.slice(6), 'must not begin and end at the same time')

export const policySchema = z.strictObject({
  /** How many machines are upgraded first, one at a time. The rollout then pauses for an operator to check them. */
  canary: z.number().int().min(0).max(64),
  maxUnavailable: z.number().int().min(1).max(64),
  /** Reboot servers even if the cluster loses its quorum meanwhile (rule 6 of docs/protocol.md). */
  acceptDowntime: z.boolean(),
  /** The time that a machine has to become healthy on the new image, before it falls back to the previous image. */
  healthDeadlineMs: z.number().int().min(30_000).max(86_400_000),
  /** Take a datastore snapshot first, for images that change the minor version of Kubernetes. */
  snapshot: z.boolean(),
  /** The maintenance window in each machine's local time. Null allows reboots at any time. */
  window: windowSchema.nullable(),
})
export type RolloutPolicy = z.infer<typeof policySchema>

/** The options of an OS rollout that an operator may change while it is in progress. */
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
  /** The state stays `running` after every machine has the image, so that machines that join later get it too. */
  state: z.enum(['running', 'paused', 'halted', 'aborted']),
  reason: z.string().max(512).nullable(),
  target: osReleaseSchema,
  /** True for a rollback. Each machine then boots the previous image from its own slots. */
  isBack: z.boolean(),
  /** The Kubernetes version before this rollout, if Kubernetes is part of the OS image. */
  before: z.string().max(64).nullable(),
  policy: policySchema,
  /** True once the canaries have been approved, or if the rollout has no canaries. */
  isCanaryPassed: z.boolean(),
  /** The machines that have completed their rollout step. */
  moved: z.array(nodeIdSchema).max(4_096),
  /** The agents whose rollout step is in progress. */
  under: z.array(attemptSchema).max(64),
  failed: z.array(attemptSchema.extend({ reason: z.string().max(512) })).max(FAILED_MAX),
  /** The etcd snapshot for undoing this OS rollout. Its `node` is the server that took it, or null until then. */
  snapshot: z
    .strictObject({
      name: z.string().min(1).max(64),
      node: nodeIdSchema.nullable(),
      /** The number of token rotations before the snapshot. k3s cannot read the snapshot after a further rotation. */
      generation: countSchema,
    })
    .nullable(),
  /**
   * Set if an OS rollback also restores the etcd snapshot from before the upgrade. `isBegun` is true once the restore
   * has started.
   */
  restore: z
    .strictObject({ name: z.string().min(1).max(64), node: nodeIdSchema, isBegun: z.boolean() })
    .nullable(),
})
export type OsRollout = z.infer<typeof osSchema>

export const isImageOf = ({ images }: OsRelease, digest: string | null): boolean =>
  digest !== null && images.some((image) => image.digest === digest)

/** Identifies the OS content that a machine installed from a source that can change, such as a mutable tag. */
export interface ImageOrigin {
  /**
   * Identifies the repositories from which a machine installed its OS, and its CPU architecture. Machines with the same
   * value should have received the same OS content.
   */
  readonly repositories: string
  /** A fingerprint of the installed OS content. It reveals if the repositories changed during a rollout. */
  readonly offer: string
}

const ORIGIN = ' from repositories '

export const versionFrom = (version: string, { repositories, offer }: ImageOrigin): string =>
  `${version}${ORIGIN}${repositories} ${offer}`

/**
 * Parses the suffix of a machine's reported OS version, which identifies the image's source and content. Returns null
 * if there is no suffix. Machines add it only for sources that can change, such as a mutable tag.
 */
export function originIn({ version }: OsRelease, reported: string | null): ImageOrigin | null {
  const start = `${version ?? ''}${ORIGIN}`
  if (reported?.startsWith(start) !== true) return null
  const [repositories, offer] = reported.slice(start.length).split(' ')
  return repositories === undefined || offer === undefined ? null : { repositories, offer }
}

/**
 * Whether a machine has booted the OS image that a rollout installs. For a rollback, returns whether the machine is
 * known to have booted any other image.
 */
export function bootsWantedImage(
  { target, isBack }: Pick<OsRollout, 'target' | 'isBack'>,
  { slot, digest }: Pick<OsFacts['booted'], 'slot' | 'digest'>,
): boolean {
  const isOne = isImageOf(target, digest)
  return isBack ? slot !== null && !isOne : isOne
}

/** Whether a machine still has to roll back its OS image, and reports no problem that prevents the rollback. */
export const isToRollBack = (
  os: OsRollout,
  reported: Pick<OsReport, 'slot' | 'digest' | 'problem' | 'trial'>,
): boolean => reported.problem === null && (reported.trial !== null || !bootsWantedImage(os, reported))

export const osLeft = (plan: Pick<Plan, 'members'>, os: OsRollout): NodeId[] =>
  plan.members.filter(({ id }) => !os.moved.includes(id)).map(({ id }) => id)

/** Returns the ID of a node's OS upgrade that is in progress, or null if the node is not being upgraded. */
export function osRolloutStepOf(plan: Plan, node: NodeId): { readonly attempt: number } | null {
  if (plan.os === null) return null
  const { act } = plan
  if (act?.kind === 'reboot' && act.node === node) return { attempt: act.attempt }
  return plan.os.under.find((rolloutStep) => rolloutStep.node === node) ?? null
}

/**
 * Aborts an OS rollback that was going to restore an etcd snapshot, for use when that restore is no longer possible.
 * Without the snapshot, the older Kubernetes may be unable to read etcd's data. Does nothing once the restore has
 * begun.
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

/** The highest data format levels that the muster releases in the inactive OS slots are known to support. */
export const slotLevelsSchema = z.object({
  /** The highest data format level that muster supports in the OS slot which a rollback would boot. */
  fallback: levelSchema,
  /** The format level of the recovery system, or null if there is no recovery system. */
  recovery: levelSchema.nullable(),
})
export type SlotLevels = z.infer<typeof slotLevelsSchema>

export interface OsFacts {
  /** The name of the update engine, such as `kairos`, `rauc` or `exec`. */
  readonly engine: string
  readonly booted: {
    readonly slot: string | null
    readonly digest: string | null
    readonly version: string | null
  }
  /** The ID of the OS rollout whose image is installed in one of this machine's slots, or null. */
  readonly staged: number | null
  readonly isReversible: boolean
  /** The data format levels that the muster binaries in the inactive OS slots support. Absent if unknown. */
  readonly levels?: SlotLevels
  /** The progress of the image download, updated in coarse steps. */
  readonly fetched: { readonly bytes: number; readonly size: number } | null
  /** Whether the maintenance window is open, by this machine's clock. */
  readonly isOpen: boolean
  /** The ID of the OS upgrade for which this machine is drained and ready to reboot, or null. */
  readonly drained: number | null
  /** The ID of the OS upgrade attempt whose image is selected for the next boot, or null if there is none. */
  readonly armed: number | null
  readonly armedVersion: string | null
  /** The ID of the OS upgrade attempt whose image is being test-booted, and is not the boot default yet. */
  readonly trial: number | null
  /** True if muster ordered the reboot into the new image, false if a power cut caused it. */
  readonly isOrdered: boolean
  /** The new OS image failed its test boot, and the previous image is selected for the next boot. */
  readonly isLeaving: boolean
  readonly trialForMs: number
  /** The user-defined health check (`os.health`) that is failing, if any. */
  readonly failedCheck: string | null
  readonly fallback: { readonly attempt: number; readonly reason: string } | null
  readonly problem: string | null
}

/** The lock holder's signed report that it has rebooted and is healthy, on the target or the previous image. */
export const rebootResultSchema = z.strictObject({
  node: nodeIdSchema,
  attempt: countSchema,
  /** The ID of the OS rollout for which the machine rebooted. */
  number: countSchema,
  /** The digest of the OS image that the machine runs after the reboot. */
  digest: imageIdSchema.nullable(),
  /** Why the machine fell back to the previous image, or null on success. */
  fault: z.string().min(1).max(400).nullable(),
  signature: signatureSchema,
})
export type RebootResult = z.infer<typeof rebootResultSchema>

/** The form in which a node reports its {@link OsFacts} to the leader. */
export const osFactsSchema = z.object({
  slot: z.string().max(64).nullable(),
  digest: imageIdSchema.nullable(),
  version: z.string().max(VERSION_MAX).nullable(),
  staged: countSchema.nullable(),
  reversible: z.boolean(),
  fetched: z.object({ bytes: countSchema, size: countSchema }).nullable(),
  open: z.boolean(),
  trial: countSchema.nullable(),
  /** The machine has been continuously healthy for `OS_STEADY_MS`. */
  healthy: z.boolean(),
  fallback: z.object({ attempt: countSchema, reason: z.string().max(400) }).nullable(),
  problem: z.string().max(400).nullable(),
  /** A server's signed result of its OS upgrade. It is resent until the leader releases the disruption lock. */
  landing: rebootResultSchema.nullable(),
  levels: slotLevelsSchema.optional(),
})
export type OsReport = z.infer<typeof osFactsSchema>

export interface OsOrder {
  readonly number: number
  /** The release to install, or null to roll back to the previous image. */
  readonly target: OsRelease | null
  readonly window: string | null
  readonly step:
    | { readonly kind: 'wait' }
    /** Download, verify and install the OS image in the inactive slot. Leave it unselected and the node uncordoned. */
    | { readonly kind: 'stage' }
    /** Install nothing, and undo any preparation for an OS upgrade: uncordon the node and deselect the new image. */
    | { readonly kind: 'rest' }
    /** Select the target image for one trial boot, then drain the node. */
    | { readonly kind: 'drain'; readonly attempt: number }
    /** Cancel the pending boot of the new image, and report this rollout step as failed without rebooting. */
    | { readonly kind: 'refuse'; readonly attempt: number; readonly reason: string }
    /** Reboot into the selected image. This instruction is never repeated after the machine has rebooted. */
    | { readonly kind: 'reboot'; readonly attempt: number }
    | { readonly kind: 'confirm'; readonly attempt: number }
    /** Select the previous image for the next boot, but do not reboot now. */
    | { readonly kind: 'disown'; readonly attempt: number; readonly reason: string }
    /** Select the previous image for the next boot, and reboot. */
    | { readonly kind: 'rollback'; readonly attempt: number; readonly reason: string }
}
