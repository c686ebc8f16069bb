/** The status document, `muster/v1`. Users and scripts depend on it: only add fields. */
import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'
import { slotLevelsSchema } from '../plan/os.ts'
import { stageSchema } from '../plan/plan.ts'
import { servingReportSchema } from '../serving/state.ts'

export type NodeStage = z.infer<typeof stageSchema>

const roleSchema = z.enum(['server', 'agent', 'pending'])

const problemSchema = z.object({
  /** Any text, because another release has other codes. */
  code: z.string(),
  severity: z.enum(['info', 'warning', 'error']),
  /** RFC 3339, by this machine's clock. */
  since: z.string(),
  message: z.string(),
  hint: z.string(),
})
export type StatusProblem = Inferred<typeof problemSchema>

/** Why a path is not direct. */
const relaySchema = z.object({
  /** A name, or `a rendezvous`; null: the two machines have a TCP connection of their own. */
  via: z.string().nullable(),
  udp: z.boolean().optional(),
  rttMs: z.number().nullable(),
  /** See `RelayFacts`. It is null during the first hole punching, and for what only a later release knows. */
  obstacle: z
    .enum(['blocked', 'ip-version', 'routers', 'rendezvous', 'one-way', 'symmetric-nat'])
    .nullable()
    .catch(null),
})
export type StatusRelay = Inferred<typeof relaySchema>

const nodeSchema = z.object({
  id: z.string(),
  name: z.string(),
  address: z.string().nullable(),
  role: roleSchema,
  stage: stageSchema.nullable(),
  alive: z.boolean(),
  /** Its recovery system reports in its place. Such a machine is not alive. */
  inRecovery: z.literal(true).optional(),
  /** The state of its serving checks. Absent if there is nothing to report. */
  serving: servingReportSchema.optional(),
  /** Null: none since this daemon started. */
  lastSeenMs: z.number().nullable(),
  path: z.enum(['direct', 'relayed', 'none', 'self']),
  /** At least 1; absent until measured. */
  rttMs: z.number().optional(),
  relay: relaySchema.optional(),
  /** Of muster there, as 0.2.0+1a2b3c4d. Absent until this daemon has heard of the machine. */
  version: z.string().optional(),
  /** The highest format level that muster there knows. Absent like `version`. */
  level: z.number().optional(),
  os: z.object({
    slot: z.string().nullable(),
    version: z.string().nullable(),
    digest: z.string().nullable(),
    levels: slotLevelsSchema.optional(),
  }),
})
export type StatusNode = Inferred<typeof nodeSchema>

const rolloutSchema = z.object({
  kind: z.enum(['distribution', 'os']),
  number: z.number(),
  state: z.enum(['running', 'paused', 'halted', 'aborted', 'done']),
  reason: z.string().nullable(),
  /** Version; null if only settings change. */
  target: z.string().nullable(),
  /** For all machines (`kind` is `os` then). */
  command: z.string().optional(),
  isBack: z.boolean(),
  nodes: z.array(
    z.object({
      name: z.string(),
      role: z.enum(['server', 'agent']),
      /** Skipped: no A/B slots, and no other machine waits for it. */
      state: z.enum(['waiting', 'changing', 'done', 'failed', 'skipped']),
      detail: z.string().nullable(),
    }),
  ),
})
export type StatusRollout = Inferred<typeof rolloutSchema>

/** Released programs would not read a new `kind` in the document. */
export const rolloutKind = ({ kind, command }: StatusRollout): StatusRollout['kind'] | 'command' =>
  command === undefined ? kind : 'command'

export const hasKubernetes = ({ distribution }: StatusDocument): boolean =>
  ['k3s', 'k0s'].includes(distribution.kind)

export function countDone({ nodes }: StatusRollout): { readonly done: number; readonly all: number } {
  const count = (wanted: StatusRollout['nodes'][number]['state']): number =>
    nodes.filter(({ state }) => state === wanted).length
  return { done: count('done'), all: nodes.length - count('skipped') }
}

const lockSchema = z.object({
  kind: z.string(),
  node: z.string(),
  attempt: z.number(),
  ageMs: z.number(),
  /** Null if no person asked for it. */
  by: z.object({ who: z.string(), why: z.string().nullable() }).nullable(),
})
export type StatusLock = Inferred<typeof lockSchema>

export const statusSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  self: z.object({
    id: z.string(),
    name: z.string(),
    stage: stageSchema,
    address: z.string().nullable(),
    role: roleSchema,
  }),
  cluster: z.object({
    id: z.string().nullable(),
    network: z.string(),
    /** Identifies the network token without revealing it, and survives rotation. Absent up to 0.3.0. */
    networkId: z.string().optional(),
    state: z.enum(['discovering', 'founding', 'formed', 'degraded', 'conflict']),
    expect: z.number(),
    era: z.string().nullable(),
    term: z.number(),
    leader: z.string().nullable(),
    planIndex: z.number().nullable(),
    /** The plan's format level. Absent before the founding. */
    level: z.number().optional(),
    address: z.object({ address: z.string(), holder: z.string().nullable() }).optional(),
  }),
  /** By name, then ID; self included. */
  nodes: z.array(nodeSchema),
  distribution: z.object({
    kind: z.string(),
    version: z.string().nullable(),
    healthy: z.boolean(),
    members: z.array(z.object({ name: z.string(), voter: z.boolean(), healthy: z.boolean() })),
    /** The datastore was formed, but does not answer now. */
    silent: z.boolean().optional(),
  }),
  act: lockSchema.nullable(),
  /** Agents changing to another image. People end these turns like acts. */
  turns: z.array(lockSchema),
  /** Current or last; null before the first. */
  rollout: rolloutSchema.nullable(),
  /** An image's, while `rollout` shows settings or a command. */
  beside: rolloutSchema.nullable(),
  /** Only while the datastore is being restored: the servers that do not have the restored one yet. */
  restore: z.object({ waitsFor: z.array(z.string()) }).optional(),
  waitingFor: z.array(z.string()),
  problems: z.array(problemSchema),
})
export type StatusDocument = Inferred<typeof statusSchema>

export const historyEntrySchema = z.object({
  index: z.number(),
  term: z.number(),
  /** RFC 3339, by the leader's clock; null for the founding. */
  at: z.string().nullable(),
  /** Stable: `founded`, `admitted`, `initialise`, `initialised`, `joined`, … */
  cause: z.string(),
  node: z.string().nullable(),
  text: z.string(),
  by: z.object({ who: z.string(), where: z.string(), why: z.string().nullable() }).nullable(),
})
export type HistoryEntry = Inferred<typeof historyEntrySchema>
