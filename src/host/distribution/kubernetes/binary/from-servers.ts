/**
 * Requests the k3s or k0s binary from the servers, which already have full control over other machines. Agents are not
 * asked: they need only the network token to join, and must not choose what other machines run as root.
 */

import * as z from 'zod'
import type { StatusDocument } from '../../../../core/status/status.ts'
import { peerCall } from '../../../net/rpc/call.ts'
import { firstResponse, itemFrom, liveServers } from '../../../net/rpc/collect.ts'
import type { QueryPeer } from '../../../net/rpc/peers.ts'

export const binaryRequestSchema = z.object({
  kind: z.enum(['k3s', 'k0s']),
  arch: z.enum(['amd64', 'arm64', 'arm']),
  version: z.string().max(64).nullable(),
})
export type BinaryRequest = z.infer<typeof binaryRequestSchema>

export const binaryOfferSchema = z.object({
  version: z.string().max(128),
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
})
export type BinaryOffer = z.infer<typeof binaryOfferSchema>

export type RequestBinary = (request: BinaryRequest, signal: AbortSignal) => Promise<BinaryOffer | null>

/** How many servers are asked for a k3s or k0s binary at most. During an upgrade, only some have the new version. */
const QUERIED_SERVERS_MAX = 7

/** The peer RPC that asks a server to share its k3s or k0s binary. The response is empty if it lacks the binary. */
export const BINARY_CALL = peerCall({
  about: 'program',
  request: binaryRequestSchema,
  item: binaryOfferSchema,
  timeoutMs: 15_000,
})

export function requestBinaryFromServers(
  { status: { self, nodes, cluster }, ask }: { readonly status: StatusDocument; readonly ask: QueryPeer },
  request: BinaryRequest,
  signal: AbortSignal,
): Promise<BinaryOffer | null> {
  const servers = liveServers(nodes, { first: cluster.leader, except: self.id }).slice(0, QUERIED_SERVERS_MAX)
  return firstResponse(servers, (id) => itemFrom(ask, id, BINARY_CALL, request, signal))
}
