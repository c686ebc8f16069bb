/** Defines the spec and status of Rollout, the custom resource that upgrades every machine's operating system. */
import * as z from 'zod'
import { DEFAULT_ROLLOUT_POLICY } from '../../core/plan/os.ts'
import { maintenanceWindowSchema, OS_VERSION_LENGTH_MAX } from '../../core/plan/os-schema.ts'

/** Matches an OS image reference: a URL with a digest, a container image, or a `ref:` for the OS's own upgrade tool. */
const IMAGE_REFERENCE =
  /^((([a-z0-9_]{1,32})=)?(https?|file):\/\/[^\s@]{1,900}@sha256:[0-9a-f]{64}|docker:\/\/[^\s]{1,1000}|ref:[!-~]{1,200})$/

const STATES = ['Running', 'Paused', 'Aborted', 'RolledBack'] as const

/** The spec of a Rollout. The API server enforces this schema, and `kubectl explain` shows its descriptions. */
export const rolloutSpecSchema = z
  .object({
    images: z
      .array(z.string().regex(IMAGE_REFERENCE))
      .min(1)
      .max(8)
      .describe(
        'What the machines boot, as for `muster upgrade`: [ARCH=]URL@sha256:DIGEST, one for each architecture; or a single docker://REGISTRY/NAME:TAG, which the leader resolves once; or a single ref:WORDS for the system’s own tool. A change starts another rollout.',
      ),
    version: z
      .string()
      .min(1)
      .max(OS_VERSION_LENGTH_MAX)
      .optional()
      .describe(
        'A name for the version. A change starts another rollout, too, because `ref:dup` may bring newer packages by then.',
      ),
    architectures: z
      .array(z.string().min(1).max(32))
      .max(8)
      .default([])
      .describe('Architectures to make a container image for, such as amd64. By default the leader’s.'),
    signatures: z
      .array(z.string().min(1).max(1_024))
      .max(8)
      .default([])
      .describe('minisign signatures, the whole text of each, in the order of the images.'),
    canary: z
      .int()
      .min(0)
      .max(64)
      .default(DEFAULT_ROLLOUT_POLICY.canary)
      .describe(
        'How many machines are upgraded before the rollout pauses. Check them, and raise `resume` to continue.',
      ),
    maxUnavailable: z
      .int()
      .min(1)
      .max(64)
      .default(DEFAULT_ROLLOUT_POLICY.maxUnavailable)
      .describe('Agents that may be down at once. Servers always go one by one.'),
    healthDeadline: z
      .string()
      .regex(/^[1-9][0-9]{0,4}[smh]$/)
      .default('10m')
      .describe(
        'How long a machine may take from its boot until it is healthy, 30s to 24h. After that it boots what it ran before.',
      ),
    window: maintenanceWindowSchema
      .optional()
      .describe('When machines may go down, by their own clocks, such as 22:30-05:00.'),
    acceptDowntime: z
      .boolean()
      .default(DEFAULT_ROLLOUT_POLICY.acceptDowntime)
      .describe('Reboot a server even if the cluster loses its quorum until that server is back.'),
    state: z
      .enum(STATES)
      .default('Running')
      .describe(
        'Running: it continues. Paused: no more machines for now. Aborted: no more machines get the image. RolledBack: all machines go back to what they ran before.',
      ),
    resume: z
      .int()
      .min(0)
      .max(1_000_000)
      .default(0)
      .describe('Raise it to continue the rollout after its canaries, or after you fixed a failure.'),
    why: z.string().min(1).max(256).optional().describe('The reason, for the history.'),
  })
  .describe(
    'Upgrades the operating system of all machines, one after another. Whoever may create this can reboot all machines.',
  )
export type RolloutSpec = z.infer<typeof rolloutSpecSchema>

/** The status lists at most this many machines, at up to 1 KiB each. The `done` count still covers all machines. */
export const STATUS_NODES_MAX = 500

const conditionSchema = z.object({
  type: z.string(),
  status: z.enum(['True', 'False']),
  reason: z.string(),
  message: z.string(),
  lastTransitionTime: z.string(),
})

const PHASES = ['Pending', 'Running', 'Paused', 'Halted', 'Aborted', 'Done', 'Refused', 'Superseded'] as const

export const rolloutStatusSchema = z.object({
  observedGeneration: z
    .int()
    .optional()
    .describe('The last generation of the spec that was carried out or refused.'),
  phase: z.enum(PHASES).optional().describe('The phase of the rollout.'),
  message: z
    .string()
    .optional()
    .describe('What the rollout is waiting for, or why it does not continue, and what you can do.'),
  warnings: z
    .array(z.string())
    .optional()
    .describe(
      'What is wrong with the image, and what the machines may lose with it, such as a persistent directory.',
    ),
  rollout: z.int().optional().describe('The rollout’s number in `muster rollout status`.'),
  target: z.string().optional().describe('What the machines boot.'),
  done: z.string().optional().describe('How many machines run the image, out of all that boot from slots.'),
  nodes: z
    .array(
      z.object({
        name: z.string(),
        role: z.enum(['server', 'agent']),
        state: z.enum(['waiting', 'changing', 'done', 'failed', 'skipped']),
        detail: z.string().optional(),
      }),
    )
    .optional()
    .describe('What each machine is doing or waiting for. Machines that are not done come first.'),
  conditions: z
    .array(conditionSchema)
    .optional()
    .describe(
      'Ready: every machine that boots from slots runs the image. Stalled: the rollout needs an operator to continue.',
    ),
  began: z.string().optional().describe('A hash of the images with which the rollout last started.'),
  limits: z.string().optional().describe('A hash of the limits that were last applied.'),
  isBack: z.boolean().optional().describe('Whether the rollout was rolled back.'),
  state: z.enum(STATES).optional().describe('The `state` that was last carried out.'),
  resume: z
    .int()
    .optional()
    .describe('The last applied value of `resume`. Only a higher value continues the rollout.'),
  order: z
    .object({ generation: z.int(), index: z.int() })
    .optional()
    .describe('The generation that is being applied, and the index of muster’s plan when that began.'),
})
export type RolloutStatus = z.infer<typeof rolloutStatusSchema>

export const rolloutResourceSchema = z.object({
  metadata: z.object({
    name: z.string().min(1).max(253),
    uid: z.string().min(1).max(64),
    generation: z.int(),
    resourceVersion: z.string().max(64),
  }),
  /** The spec is validated in a separate step, because it may have been written for another muster release's CRD. */
  spec: z.unknown(),
  status: rolloutStatusSchema.catch({}).default({}),
})
export type RolloutResource = z.infer<typeof rolloutResourceSchema>
