/** The status document, `muster/v1`. Users and scripts depend on it: only add fields. */
import type * as z from 'zod'
import type { PathKind, RelayFacts } from '../plan/orders.ts'
import type { stageSchema } from '../plan/plan.ts'

export type NodeStage = z.infer<typeof stageSchema>

export interface StatusProblem {
  readonly code: string
  readonly severity: 'info' | 'warning' | 'error'
  /** RFC 3339, by this machine's clock. */
  readonly since: string
  readonly message: string
  readonly hint: string
}

/** Why a path is not direct. */
export interface StatusRelay {
  /** A name, or `a rendezvous`; null: the two machines have a TCP connection of their own. */
  readonly via: string | null
  readonly udp?: boolean | undefined
  readonly rttMs: number | null
  /** See {@link RelayFacts}. Null during the first hole punching. */
  readonly obstacle: RelayFacts['obstacle']
}

export interface StatusNode {
  readonly id: string
  readonly name: string
  readonly address: string | null
  readonly role: 'server' | 'agent' | 'pending'
  readonly stage: NodeStage | null
  readonly alive: boolean
  /** Null: none since this daemon started. */
  readonly lastSeenMs: number | null
  readonly path: PathKind | 'self'
  /** At least 1; absent until measured. */
  readonly rttMs?: number | undefined
  readonly relay?: StatusRelay | undefined
  /** Of muster there, as 0.2.0+1a2b3c4d. Absent until this daemon has heard of the machine. */
  readonly version?: string | undefined
  readonly os: {
    readonly slot: string | null
    readonly version: string | null
    readonly digest: string | null
  }
}

export interface StatusRollout {
  readonly kind: 'distribution' | 'os'
  readonly number: number
  readonly state: 'running' | 'paused' | 'halted' | 'aborted' | 'done'
  readonly reason: string | null
  /** Version; null if only settings change. */
  readonly target: string | null
  /** For all machines (`kind` is `os` then). */
  readonly command?: string | undefined
  readonly isBack: boolean
  readonly nodes: readonly {
    readonly name: string
    readonly role: 'server' | 'agent'
    /** Skipped: no A/B slots, and no other machine waits for it. */
    readonly state: 'waiting' | 'changing' | 'done' | 'failed' | 'skipped'
    readonly detail: string | null
  }[]
}

/** Released programs would not read a new `kind` in the document. */
export const rolloutKind = ({ kind, command }: StatusRollout): StatusRollout['kind'] | 'command' =>
  command === undefined ? kind : 'command'

export function countDone({ nodes }: StatusRollout): { readonly done: number; readonly all: number } {
  const count = (wanted: StatusRollout['nodes'][number]['state']): number =>
    nodes.filter(({ state }) => state === wanted).length
  return { done: count('done'), all: nodes.length - count('skipped') }
}

export interface StatusAct {
  readonly kind: string
  readonly node: string
  readonly attempt: number
  readonly ageMs: number
  /** Null if no person asked for it. */
  readonly by: { readonly who: string; readonly why: string | null } | null
}

export interface StatusDocument {
  readonly apiVersion: 'muster/v1'
  readonly self: {
    readonly id: string
    readonly name: string
    readonly stage: NodeStage
    readonly address: string | null
    readonly role: 'server' | 'agent' | 'pending'
  }
  readonly cluster: {
    readonly id: string | null
    readonly network: string
    readonly state: 'discovering' | 'founding' | 'formed' | 'degraded' | 'conflict'
    readonly expect: number
    readonly era: string | null
    readonly term: number
    readonly leader: string | null
    readonly planIndex: number | null
    readonly address?: { readonly address: string; readonly holder: string | null } | undefined
  }
  /** By name, then ID; self included. */
  readonly nodes: readonly StatusNode[]
  readonly distribution: {
    readonly kind: string
    readonly version: string | null
    readonly healthy: boolean
    readonly members: readonly { readonly name: string; readonly voter: boolean; readonly healthy: boolean }[]
  }
  readonly act: StatusAct | null
  /** Agents changing to another image. People end these turns like acts. */
  readonly turns: readonly StatusAct[]
  /** Current or last; null before the first. */
  readonly rollout: StatusRollout | null
  /** An image's, while `rollout` shows settings or a command. */
  readonly beside: StatusRollout | null
  /** Only while the datastore is being restored: the servers that do not have the restored one yet. */
  readonly restore?: { readonly waitsFor: readonly string[] } | undefined
  readonly waitingFor: readonly string[]
  readonly problems: readonly StatusProblem[]
}

export interface HistoryEntry {
  readonly index: number
  readonly term: number
  /** RFC 3339, by the leader's clock; null for the founding. */
  readonly at: string | null
  /** Stable: `founded`, `admitted`, `initialise`, `initialised`, `joined`, … */
  readonly cause: string
  readonly node: string | null
  readonly text: string
  readonly by: { readonly who: string; readonly where: string; readonly why: string | null } | null
}
