/** The schema of an OS rollout in the plan. */
import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../base/record.ts'

/** Identifies an OS image by its SHA-256, or by the operating system's own name for a deployment. */
export const imageIdSchema = z.string().min(1).max(256)

export const OS_VERSION_LENGTH_MAX = 256

export const osReleaseSchema = z.strictObject({
  version: z.string().min(1).max(OS_VERSION_LENGTH_MAX).nullable(),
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

/** A daily maintenance window. It crosses midnight if its end is earlier than its start. */
export const maintenanceWindowSchema = z
  .string()
  .regex(/^([01][0-9]|2[0-3]):[0-5][0-9]-([01][0-9]|2[0-3]):[0-5][0-9]$/, {
    error: 'must be hours such as 22:30-05:00',
    abort: true,
  })
  .refine((hours) => hours.slice(0, 5) !== hours.slice(6), 'must not begin and end at the same time')

export const rolloutPolicySchema = z.strictObject({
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
  window: maintenanceWindowSchema.nullable(),
})
export const FAILED_STEPS_MAX = 32

/** One machine's rollout step. `attempt` is the ID of the step. */
const rolloutStepSchema = z.strictObject({ node: nodeIdSchema, attempt: countSchema })

export const osRolloutSchema = z.strictObject({
  number: countSchema.min(1),
  /** The state stays `running` after every machine has the image, so that machines that join later get it too. */
  state: z.enum(['running', 'paused', 'halted', 'aborted']),
  reason: z.string().max(512).nullable(),
  target: osReleaseSchema,
  /** True for a rollback. Each machine then boots the previous image from its own slots. */
  isBack: z.boolean(),
  /** The Kubernetes version before this rollout, if Kubernetes is part of the OS image. */
  before: z.string().max(64).nullable(),
  policy: rolloutPolicySchema,
  /** True once the canaries have been approved, or if the rollout has no canaries. */
  isCanaryPassed: z.boolean(),
  /** The machines that have completed their rollout step. */
  moved: z.array(nodeIdSchema).max(4_096),
  /** The agents whose rollout step is in progress. */
  under: z.array(rolloutStepSchema).max(64),
  failed: z.array(rolloutStepSchema.extend({ reason: z.string().max(512) })).max(FAILED_STEPS_MAX),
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
