/** Defines the JSON status document (`muster/v1`). Users' scripts depend on it, so never remove or rename a field. */
import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'
import { sortedVersions } from '../kubernetes/version-change.ts'
import { slotLevelsSchema } from '../plan/os.ts'
import { stageSchema, unreadySchema } from '../plan/vocabulary.ts'
import { servingReportSchema } from '../serving/types.ts'

export type NodeStage = z.infer<typeof stageSchema>

const roleSchema = z.enum(['server', 'agent', 'pending'])

const problemSchema = z.object({
  /** Any string is accepted, because other muster releases have other problem codes. */
  code: z.string(),
  severity: z.enum(['info', 'warning', 'error']),
  /** When the problem began, in RFC 3339 format and by this machine's clock. */
  since: z.string(),
  message: z.string(),
  hint: z.string(),
  /** The other machines that a firewall or mesh problem concerns. */
  machines: z.array(z.string()).optional(),
  /** Set if the problem is etcd's NOSPACE alarm. A full disk has the same code. */
  isSpaceAlarm: z.boolean().optional(),
})
export type StatusProblem = Inferred<typeof problemSchema>

/** Describes a relayed mesh path, and why a direct path is not possible. */
const relaySchema = z.object({
  /** The name of the machine that relays the traffic, or the text `a rendezvous`. Null for a direct TCP connection. */
  via: z.string().nullable(),
  udp: z.boolean().optional(),
  rttMs: z.number().nullable(),
  /** Why NAT hole punching failed. Null during the first attempt, or if this release does not recognize the reason. */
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
  /** The member's address outside the mesh. Absent if it is unknown. */
  lanAddress: z.string().optional(),
  role: roleSchema,
  stage: stageSchema.nullable(),
  /** What fails if k3s or k0s had been ready, but is not now. Absent during startup. */
  unready: unreadySchema,
  alive: z.boolean(),
  /** Set if the machine has booted its recovery system. The machine then does not count as alive. */
  inRecovery: z.literal(true).optional(),
  /** The results of the health checks that test whether the machine can run pods and route traffic to them. */
  serving: servingReportSchema.optional(),
  /** The time since the machine's last message, or null if none has arrived since this daemon started. */
  lastSeenMs: z.number().nullable(),
  path: z.enum(['direct', 'relayed', 'none', 'self']),
  /** The round-trip time to the machine, at least 1 ms. Absent until it has been measured. */
  rttMs: z.number().optional(),
  relay: relaySchema.optional(),
  /** The machine's muster version, such as 0.10.0+1a2b3c4d. Absent until it has been received by gossip. */
  version: z.string().optional(),
  /** The highest data format level that the machine supports. Absent until its muster version is known. */
  level: z.number().optional(),
  /** The version of k3s or k0s that the machine runs. Absent if unknown. */
  distributionVersion: z.string().optional(),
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
  /** The version or command being rolled out, or null if only settings change. */
  target: z.string().nullable(),
  /** The command line, if this is a rollout of `muster run --all`. For compatibility, `kind` is then `os`. */
  command: z.string().optional(),
  /** The digests of the OS images being installed. Absent for a rollback. */
  digests: z.array(z.string()).optional(),
  /** True for a rollback. */
  isBack: z.boolean(),
  /** Set if the rollout has only agents left that were unreachable. It then blocks no other work. */
  isDeferred: z.boolean().optional(),
  nodes: z.array(
    z.object({
      name: z.string(),
      role: z.enum(['server', 'agent']),
      /** `skipped` means that the machine has no A/B slots, so the rollout does not wait for it. */
      state: z.enum(['waiting', 'changing', 'done', 'failed', 'skipped']),
      detail: z.string().nullable(),
      /** Set if the machine waits for its maintenance window. */
      isScheduled: z.boolean().optional(),
    }),
  ),
})
export type StatusRollout = Inferred<typeof rolloutSchema>

/**
 * Returns a rollout's kind, with `command` for `muster run --all`. The status document labels such a rollout as `os`,
 * because older clients would reject the value `command`.
 */
export const rolloutKind = ({ kind, command }: StatusRollout): StatusRollout['kind'] | 'command' =>
  command === undefined ? kind : 'command'

/** Returns the current or most recent rollout of an OS image. */
export const osRolloutOf = ({ rollout, beside }: StatusDocument): StatusRollout | null =>
  rollout !== null && rolloutKind(rollout) === 'os' ? rollout : beside

/** Returns the current rollout of settings, or the last one if no other rollout followed it. */
export const settingsRolloutOf = ({ rollout, otherRollouts = [] }: StatusDocument): StatusRollout | null =>
  [rollout, ...otherRollouts].find((candidate) => candidate?.kind === 'distribution') ?? null

/** Returns a machine's name, or the end of its ID. */
export const nodeName = ({ nodes }: StatusDocument, id: string): string =>
  nodes.find((node) => node.id === id)?.name ?? `…${id.slice(-8)}`

export const hasKubernetes = ({ distribution }: StatusDocument): boolean =>
  ['k3s', 'k0s'].includes(distribution.kind)

/** Returns the distinct versions of k3s or k0s that the servers are known to run, oldest first. */
export function listServerVersions({ nodes }: StatusDocument): string[] {
  const servers = nodes.filter(({ role }) => role === 'server')
  return sortedVersions([...new Set(servers.flatMap(({ distributionVersion }) => distributionVersion ?? []))])
}

export function countDone({ nodes }: StatusRollout): { readonly done: number; readonly all: number } {
  const count = (nodeState: StatusRollout['nodes'][number]['state']): number =>
    nodes.filter(({ state }) => state === nodeState).length

  return { done: count('done'), all: nodes.length - count('skipped') }
}

const lockSchema = z.object({
  kind: z.string(),
  node: z.string(),
  /** The ID of the lock. */
  attempt: z.number(),
  ageMs: z.number(),
  /** Who requested the disruption lock and why, or null if muster took the lock automatically. */
  by: z.object({ who: z.string(), why: z.string().nullable() }).nullable(),
})
export type StatusLock = Inferred<typeof lockSchema>

export const statusSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  self: z.object({
    id: z.string(),
    name: z.string(),
    stage: stageSchema,
    unready: unreadySchema,
    address: z.string().nullable(),
    role: roleSchema,
  }),
  cluster: z.object({
    id: z.string().nullable(),
    network: z.string(),
    /** A public ID of the network, which stays the same when the token is rotated. */
    networkId: z.string().optional(),
    state: z.enum(['discovering', 'founding', 'formed', 'degraded', 'conflict']),
    /** The number of machines that form the cluster. */
    expect: z.number(),
    /** The ID of the cluster generation, which changes with each `muster recover`. */
    era: z.string().nullable(),
    term: z.number(),
    leader: z.string().nullable(),
    planIndex: z.number().nullable(),
    /** The plan's format level. Absent before the cluster has formed. */
    level: z.number().optional(),
    address: z.object({ address: z.string(), holder: z.string().nullable() }).optional(),
  }),
  /** All known nodes including this one, sorted by name and then by ID. */
  nodes: z.array(nodeSchema),
  distribution: z.object({
    kind: z.string(),
    version: z.string().nullable(),
    healthy: z.boolean(),
    members: z.array(z.object({ name: z.string(), voter: z.boolean(), healthy: z.boolean() })),
    /** True if the datastore has been initialised, but is unreachable now. */
    silent: z.boolean().optional(),
  }),
  /** The disruption lock, or null while the lock is free. */
  act: lockSchema.nullable(),
  /** One lock for each agent that is currently switching to another OS image. `muster lock break` can release them. */
  turns: z.array(lockSchema),
  /** The current or most recent rollout, or null if there has been none. */
  rollout: rolloutSchema.nullable(),
  /** The OS image rollout, if the `rollout` field is occupied by a settings rollout or by `muster run --all`. */
  beside: rolloutSchema.nullable(),
  /** The unfinished rollouts of settings and commands that `rollout` does not show. Absent if there are none. */
  otherRollouts: z.array(rolloutSchema).optional(),
  /** Present during a restore. Lists the machines that are not ready with the restored datastore yet. */
  restore: z.object({ waitsFor: z.array(z.string()) }).optional(),
  /**
   * What must happen before another server's daemon can restart without interrupting the shared address, or null if
   * nothing must. Absent if the cluster has no shared address.
   */
  addressWaitsFor: z.string().nullable().optional(),
  waitingFor: z.array(z.string()),
  problems: z.array(problemSchema),
})
export type StatusDocument = Inferred<typeof statusSchema>

export const historyEntrySchema = z.object({
  /** Present if the entry is no change of the plan. It then has the `index` and `term` of the change before it. */
  id: z.string().optional(),
  index: z.number(),
  term: z.number(),
  /** The time of the change (RFC 3339), by the leader's clock. Null for the entry that records bootstrap. */
  at: z.string().nullable(),
  /** A stable identifier of the change, such as `founded`, `admitted`, `initialised` or `joined`. */
  cause: z.string(),
  node: z.string().nullable(),
  /** The name of that node. */
  name: z.string().optional(),
  text: z.string(),
  by: z.object({ who: z.string(), where: z.string(), why: z.string().nullable() }).nullable(),
})
export type HistoryEntry = Inferred<typeof historyEntrySchema>
