/** Asks the other machines which k3s version they have, before this machine downloads a release. */

import * as z from 'zod'
import { peerCall } from '../../../net/rpc/call.ts'
import type { ClusterCaller } from '../../../net/rpc/collect.ts'
import { itemFrom } from '../../../net/rpc/collect.ts'
import { programOfferSchema, programRequestSchema } from './from-servers.ts'

const holdingRequestSchema = z.object({
  arch: programRequestSchema.shape.arch,
  /** The k3s version that the requester needs. Null asks for the version that the responder runs by default. */
  version: programRequestSchema.shape.version,
  /**
   * Whether the requester cannot download k3s. A server of another architecture then downloads it for the requester.
   */
  isStuck: z.boolean(),
})
export type HoldingRequest = z.infer<typeof holdingRequestSchema>

const holdingSchema = z.object({
  /** The k3s version that the responder has. For a requested version, only the requested architecture counts. */
  has: z.string().max(128).nullable(),
  /** The k3s release that this server has chosen for a new cluster in which no machine has k3s. */
  chose: z.string().max(128).nullable(),
  /** The checksum of the requested version's binary, if this server knows it. */
  sha256: programOfferSchema.shape.sha256.nullable(),
})
export type Holding = z.infer<typeof holdingSchema>

export const NO_HOLDING: Holding = { has: null, chose: null, sha256: null }

export interface Holder {
  readonly id: string
  readonly name: string
  readonly isServer: boolean
  /** The machine's response, or null if it did not respond. */
  readonly holding: Holding | null
}

/**
 * Asks the servers which k3s version they have. If `whom` is `members`, the reachable agents are asked too. The
 * leader's response comes first.
 */
export type AskHoldings = (
  request: HoldingRequest,
  whom: 'servers' | 'members',
  signal: AbortSignal,
) => Promise<Holder[]>

export const HOLDING_CALL = peerCall({
  about: 'holding',
  request: holdingRequestSchema,
  item: holdingSchema,
  timeoutMs: 15_000,
  isRoutine: true,
})

export const k3sVersionQuerier =
  ({ status, ask }: ClusterCaller): AskHoldings =>
  (request, whom, stopped) => {
    const { self, nodes, cluster } = status()
    const asked = nodes
      .filter(({ id }) => id !== self.id)
      .filter(({ role, alive }) => role === 'server' || (whom === 'members' && role === 'agent' && alive))
      .sort((a, b) => Number(b.id === cluster.leader) - Number(a.id === cluster.leader))
    return Promise.all(
      asked.map(async ({ id, name, role, alive }) => ({
        id,
        name,
        isServer: role === 'server',
        holding: alive ? await itemFrom(ask, id, HOLDING_CALL, request, stopped) : null,
      })),
    )
  }
