/** Spec and status of Rollout, the custom resource that upgrades every machine's operating system. */
import * as z from 'zod'
import { DEFAULT_POLICY, VERSION_MAX, windowSchema } from '../../core/plan/os.ts'

/** A URL with its digest, a container image, or a reference for the system's own tool. */
const IMAGE =
  /^((([a-z0-9_]{1,32})=)?(https?|file):\/\/[^\s@]{1,900}@sha256:[0-9a-f]{64}|docker:\/\/[^\s]{1,1000}|ref:[!-~]{1,200})$/

const STATES = ['Running', 'Paused', 'Aborted', 'RolledBack'] as const

/** `kubectl explain` shows it, and the API server enforces it. */
export const specSchema = z
  .object({
    images: z
      .array(z.string().regex(IMAGE))
      .min(1)
      .max(8)
      .describe(
        'What the machines boot, as for `muster upgrade`: [ARCH=]ADDRESS@sha256:DIGEST, one for each architecture; or a single docker://REGISTRY/NAME:TAG, which the leader resolves once; or a single ref:WORDS for the system’s own tool. A change starts another rollout.',
      ),
    version: z
      .string()
      .min(1)
      .max(VERSION_MAX)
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
      .default(DEFAULT_POLICY.canary)
      .describe('How many machines go first. Then check them, and raise `resume` to continue.'),
    maxUnavailable: z
      .int()
      .min(1)
      .max(64)
      .default(DEFAULT_POLICY.maxUnavailable)
      .describe('Agents that may be down at once. Servers always go one by one.'),
    healthDeadline: z
      .string()
      .regex(/^[1-9][0-9]{0,4}[smh]$/)
      .default('10m')
      .describe(
        'How long a machine may take from its boot until it is healthy, 30s to 24h. After that it boots what it ran before.',
      ),
    window: windowSchema
      .optional()
      .describe('When machines may go down, by their own clocks, such as 22:30-05:00.'),
    snapshot: z
      .boolean()
      .default(DEFAULT_POLICY.snapshot)
      .describe(
        'First take a snapshot of the datastore: for images with another minor version of Kubernetes.',
      ),
    acceptDowntime: z
      .boolean()
      .default(DEFAULT_POLICY.acceptDowntime)
      .describe('Even if too few servers are left, and the cluster is down while one reboots.'),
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
    'An operating system for all machines, one after another. Whoever may create this can reboot all machines.',
  )
export type RolloutSpec = z.infer<typeof specSchema>

/** Each takes up to 1 KiB of the status. Counts cover the rest. */
export const NODES_MAX = 500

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
  phase: z.enum(PHASES).optional().describe('How far it is.'),
  message: z
    .string()
    .optional()
    .describe('What it is waiting for, or why it does not continue, and what you can do.'),
  rollout: z.int().optional().describe('Its number in `muster rollout status`.'),
  target: z.string().optional().describe('What the machines boot.'),
  done: z.string().optional().describe('How many machines have it, out of all that boot from slots.'),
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
      'Ready: every machine that boots from slots has it. Stalled: it does not continue without a person.',
    ),
  began: z.string().optional().describe('The images that it last started with.'),
  limits: z.string().optional().describe('The limits that last applied.'),
  isBack: z.boolean().optional().describe('Whether it was rolled back.'),
  state: z.enum(STATES).optional().describe('The `state` that was last carried out.'),
  resume: z
    .int()
    .optional()
    .describe('The `resume` that last counted: only a higher one continues the rollout.'),
  order: z
    .object({ generation: z.int(), index: z.int() })
    .optional()
    .describe(
      'The generation that is being carried out, and the index of muster’s plan from which on it counts.',
    ),
})
export type RolloutStatus = z.infer<typeof rolloutStatusSchema>

export const resourceSchema = z.object({
  metadata: z.object({
    name: z.string().min(1).max(253),
    uid: z.string().min(1).max(64),
    generation: z.int(),
    resourceVersion: z.string().max(64),
  }),
  /** Unparsed: another release's definition may have accepted it. */
  spec: z.unknown(),
  status: rolloutStatusSchema.catch({}).default({}),
})
export type RolloutResource = z.infer<typeof resourceSchema>
