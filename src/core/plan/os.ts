/**
 * Defines the stored state of OS image rollouts, and the observed and desired A/B slots (rules 6 and 7 of
 * docs/protocol.md).
 */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import { countSchema, levelSchema, nodeIdSchema, signatureSchema } from '../base/record.ts'
import {
  imageIdSchema,
  OS_VERSION_LENGTH_MAX,
  type osReleaseSchema,
  type osRolloutSchema,
  rolloutPolicySchema,
} from './os-schema.ts'
import type { Plan } from './plan.ts'

export type OsRelease = z.infer<typeof osReleaseSchema>

/** Parses `[ARCH=]URL@sha256:DIGEST`. Returns null if the reference has another form. */
export function parseImageReference(
  reference: string,
  signature: string | null,
): OsRelease['images'][number] | null {
  const [, arch = null, source, digest] =
    /^(?:([a-z0-9_]{1,32})=)?((?:https?|file):\/\/[^\s@]{1,900})@sha256:([0-9a-f]{64})$/.exec(reference) ?? []
  return source === undefined || digest === undefined ? null : { digest, arch, size: null, source, signature }
}

export type RolloutPolicy = z.infer<typeof rolloutPolicySchema>

/** The options of an OS rollout that an operator may change while it is in progress. */
export const rolloutLimitsSchema = rolloutPolicySchema
  .pick({ maxUnavailable: true, acceptDowntime: true, healthDeadlineMs: true, window: true })
  .partial()

export const DEFAULT_ROLLOUT_POLICY: RolloutPolicy = {
  canary: 0,
  maxUnavailable: 1,
  acceptDowntime: false,
  healthDeadlineMs: 10 * 60_000,
  snapshot: false,
  window: null,
}

/**
 * Whether an upgrade should ask for the etcd snapshot that `muster rollout rollback --restore-snapshot` restores. Only
 * k3s with its embedded etcd supports that, and the status lists no members for an external datastore.
 */
export const takesSnapshot = (distribution: {
  readonly kind: string
  readonly members: readonly unknown[]
}): boolean => distribution.kind === 'k3s' && distribution.members.length > 0

export type OsRollout = z.infer<typeof osRolloutSchema>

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
  readonly contentFingerprint: string
}

const ORIGIN_SEPARATOR = ' from repositories '

export const versionWithOrigin = (
  version: string,
  { repositories, contentFingerprint }: ImageOrigin,
): string => `${version}${ORIGIN_SEPARATOR}${repositories} ${contentFingerprint}`

/**
 * Parses the suffix of a machine's reported OS version, which identifies the image's source and content. Returns null
 * if there is no suffix. Machines add it only for sources that can change, such as a mutable tag.
 */
export function parseImageOrigin({ version }: OsRelease, reportedVersion: string | null): ImageOrigin | null {
  const prefix = `${version ?? ''}${ORIGIN_SEPARATOR}`
  if (reportedVersion?.startsWith(prefix) !== true) return null

  const [repositories, contentFingerprint] = reportedVersion.slice(prefix.length).split(' ')
  return repositories === undefined || contentFingerprint === undefined
    ? null
    : { repositories, contentFingerprint }
}

/**
 * Whether a machine has booted the OS image that a rollout installs. For a rollback, returns whether the machine is
 * known to have booted any other image.
 */
export function bootsDesiredImage(
  { target, isBack }: Pick<OsRollout, 'target' | 'isBack'>,
  { slot, digest }: Pick<ObservedOsState['booted'], 'slot' | 'digest'>,
): boolean {
  const isTargetImage = isImageOf(target, digest)
  return isBack ? slot !== null && !isTargetImage : isTargetImage
}

/** Whether a machine still has to roll back its OS image, and reports no problem that prevents the rollback. */
export const needsOsRollback = (
  os: OsRollout,
  report: Pick<OsReport, 'slot' | 'digest' | 'problem' | 'trial'>,
): boolean => report.problem === null && (report.trial !== null || !bootsDesiredImage(os, report))

export function osRolloutRemainingNodes(plan: Pick<Plan, 'members'>, os: OsRollout): NodeId[] {
  const completed = new Set(os.moved)
  return plan.members.map(({ id }) => id).filter((id) => !completed.has(id))
}

/** Returns the node's OS rollout step that is in progress, or null if there is none. `attempt` is the step's ID. */
export function osRolloutStepOf(plan: Plan, node: NodeId): { readonly attempt: number } | null {
  if (plan.os === null) return null

  const { act: lock } = plan
  if (lock?.kind === 'reboot' && lock.node === node) return { attempt: lock.attempt }
  return plan.os.under.find((rolloutStep) => rolloutStep.node === node) ?? null
}

/**
 * Aborts an OS rollback that was going to restore an etcd snapshot, for use when that restore is no longer possible.
 * Without the snapshot, the older Kubernetes may be unable to read etcd's data. Does nothing once the restore has
 * begun.
 */
export const withoutRestore = (os: OsRollout | null, reason: string): OsRollout | null =>
  os?.restore?.isBegun === false ? { ...os, state: 'aborted', reason, restore: null } : os

export const osRolloutSteps = ({ act: lock, os }: Plan): OsRollout['under'] => [
  ...(lock?.kind === 'reboot' ? [lock] : []),
  ...(os?.under ?? []),
]

export const isOsUnderWay = (plan: Plan): boolean => osRolloutSteps(plan).length > 0

/** Returns the commands that end the OS rollout steps in progress, for use in a hint. */
export const osBreakText = (plan: Plan): string =>
  osRolloutSteps(plan)
    .map(({ attempt: stepId }) => `\`muster lock break ${stepId}\``)
    .join(' and ')

/** The highest data format levels that the muster releases in the inactive OS slots are known to support. */
export const slotLevelsSchema = z.object({
  /** The highest data format level that muster supports in the OS slot which a rollback would boot. */
  fallback: levelSchema,
  /** The format level of the recovery system, or null if there is no recovery system. */
  recovery: levelSchema.nullable(),
})
export type SlotLevels = z.infer<typeof slotLevelsSchema>

export interface ObservedOsState {
  /** The name of the update engine, such as `kairos`, `rauc` or `exec`. */
  readonly engine: string
  readonly booted: {
    readonly slot: string | null
    readonly digest: string | null
    readonly version: string | null
  }
  /** The ID of the OS rollout whose image is installed in one of this machine's slots, or null. */
  readonly staged: number | null
  /** Whether a slot has a previous image to which the machine can roll back. */
  readonly isReversible: boolean
  /** The data format levels that the muster binaries in the inactive OS slots support. Absent if unknown. */
  readonly levels?: SlotLevels
  /** The progress of the image download, updated in coarse steps. */
  readonly fetched: { readonly bytes: number; readonly size: number } | null
  /** Whether the maintenance window is open, by this machine's clock. */
  readonly isInWindow: boolean
  /** This machine's time and zone, such as `10:37 JST (UTC+09:00)`. Present while a rollout waits for the window. */
  readonly localTime?: string
  /** The ID of the OS upgrade for which this machine is drained and ready to reboot, or null. */
  readonly drained: number | null
  /** The ID of the OS upgrade attempt whose image is selected for the next boot, or null if there is none. */
  readonly armed: number | null
  /** The version of the image that is selected for a trial boot, or null. */
  readonly armedVersion: string | null
  /** The ID of the OS upgrade attempt whose image is being test-booted, and is not the boot default yet. */
  readonly trial: number | null
  /** True if muster requested the reboot into the new image, false if a power cut caused it. */
  readonly isOrdered: boolean
  /** The new OS image failed its test boot, and the previous image is selected for the next boot. */
  readonly isLeaving: boolean
  /** How long the trial boot has lasted, or 0 if there is none. */
  readonly trialForMs: number
  /** The user-defined health check (`os.health`) that is failing, if any. */
  readonly failedCheck: string | null
  /** Set if the machine fell back to its previous image, with the ID of the failed rollout step. */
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

/** The form in which a node reports its {@link ObservedOsState} to the leader. */
export const osReportSchema = z.object({
  slot: z.string().max(64).nullable(),
  digest: imageIdSchema.nullable(),
  version: z.string().max(OS_VERSION_LENGTH_MAX).nullable(),
  staged: countSchema.nullable(),
  reversible: z.boolean(),
  fetched: z.object({ bytes: countSchema, size: countSchema }).nullable(),
  /** Whether the maintenance window is open. */
  open: z.boolean(),
  localTime: z.string().max(64).optional(),
  trial: countSchema.nullable(),
  /** The machine has been continuously healthy for `OS_HEALTHY_AFTER_MS`. */
  healthy: z.boolean(),
  fallback: z.object({ attempt: countSchema, reason: z.string().max(400) }).nullable(),
  problem: z.string().max(400).nullable(),
  /** A server's signed result of its OS upgrade. It is resent until the leader releases the disruption lock. */
  landing: rebootResultSchema.nullable(),
  levels: slotLevelsSchema.optional(),
})
export type OsReport = z.infer<typeof osReportSchema>

export interface OsSpec {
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
    /** Make the test-booted image the boot default. */
    | { readonly kind: 'confirm'; readonly attempt: number }
    /** Select the previous image for the next boot, but do not reboot now. */
    | { readonly kind: 'disown'; readonly attempt: number; readonly reason: string }
    /** Select the previous image for the next boot, and reboot. */
    | { readonly kind: 'rollback'; readonly attempt: number; readonly reason: string }
}
