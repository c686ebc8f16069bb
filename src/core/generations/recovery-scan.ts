/** Defines the report that `muster recover` shows before the operator confirms a new cluster generation. */
import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'
import { digestSchema } from '../base/record.ts'

const positionSchema = z.object({ term: z.number(), index: z.number() })

const nodeSchema = z.object({
  id: z.string(),
  name: z.string(),
  role: z.enum(['server', 'agent']),
  /** Whether the node responded to the scan. */
  answers: z.boolean(),
  plan: positionSchema.nullable(),
  /** The code of the problem that stops the node from voting, or null if there is none. */
  blocked: z.string().nullable(),
  /** The state of the node's datastore. `logIndex` is the index of its last log entry. */
  datastore: z
    .object({ epoch: z.number(), healthy: z.boolean(), logIndex: z.number().nullable() })
    .nullable(),
})
export type ScannedNode = Inferred<typeof nodeSchema>

const proposalSchema = z.object({
  id: digestSchema,
  /**
   * The state of the `muster recover` operation. `new`: this node proposes it. `confirm`: another server has proposed
   * it. `follow`: it has already taken effect on other servers.
   */
  kind: z.enum(['new', 'confirm', 'follow']),
  survivors: z.array(z.string()),
  dropped: z.array(z.string()),
  /** The server from whose data the datastore is rebuilt, or null if no rebuild is needed. */
  source: z.string().nullable(),
  /** The Raft term and index of the cluster state from which the recovery starts. */
  plan: positionSchema,
  /**
   * The servers on which an operator must still confirm `muster recover`, including this one. A recovery that is signed
   * with an operator key needs no such confirmations.
   */
  waitsFor: z.array(z.string()),
  consequences: z.array(z.string()),
})
export type GenerationProposal = Inferred<typeof proposalSchema>

export const recoveryScanSchema = z.object({
  /** The ID of the current cluster generation, or null if the node has no cluster. */
  era: digestSchema.nullable(),
  nodes: z.array(nodeSchema),
  proposal: proposalSchema.nullable(),
  refused: z.object({ message: z.string(), hint: z.string() }).nullable(),
})
export type RecoveryScan = Inferred<typeof recoveryScanSchema>
