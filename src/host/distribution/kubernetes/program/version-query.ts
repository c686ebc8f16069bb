/** Asks the other machines which k3s version they have, before this machine downloads a release. */

import * as z from 'zod'
import { peerCall } from '../../../net/rpc/call.ts'
import type { ClusterCaller } from '../../../net/rpc/collect.ts'
import { itemFrom } from '../../../net/rpc/collect.ts'
import { programOfferSchema, programRequestSchema } from './from-servers.ts'

const versionQuerySchema = z.object({
  arch: programRequestSchema.shape.arch,
  /** The k3s version that the requester needs. Null asks for the version that the responder runs by default. */
  version: programRequestSchema.shape.version,
  /**
   * Whether the requester cannot download k3s. A server of another architecture then downloads it for the requester.
   */
  isStuck: z.boolean(),
})
export type VersionQuery = z.infer<typeof versionQuerySchema>

const versionReportSchema = z.object({
  /**
   * The k3s version that the responding machine has. If the request specifies a version, the machine reports that
   * version only if it has the binary for the requested architecture.
   */
  has: z.string().max(128).nullable(),
  /** The k3s release that this server has chosen for a new cluster in which no machine has k3s. */
  chose: z.string().max(128).nullable(),
  /** The checksum of the requested version's binary, if this server knows it. */
  sha256: programOfferSchema.shape.sha256.nullable(),
})
export type VersionReport = z.infer<typeof versionReportSchema>

export const EMPTY_VERSION_REPORT: VersionReport = { has: null, chose: null, sha256: null }

export interface VersionResponse {
  readonly id: string
  readonly name: string
  readonly isServer: boolean
  /** The machine's response, or null if it did not respond. */
  readonly versionReport: VersionReport | null
}

/**
 * Asks the servers which k3s version they have. If `whom` is `members`, the reachable agents are asked too. The
 * leader's response comes first.
 */
export type QueryVersions = (
  request: VersionQuery,
  whom: 'servers' | 'members',
  signal: AbortSignal,
) => Promise<VersionResponse[]>

export const K3S_VERSION_CALL = peerCall({
  about: 'holding',
  request: versionQuerySchema,
  item: versionReportSchema,
  timeoutMs: 15_000,
  isRoutine: true,
})

export const k3sVersionQuerier =
  ({ status, ask }: ClusterCaller): QueryVersions =>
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
        versionReport: alive ? await itemFrom(ask, id, K3S_VERSION_CALL, request, stopped) : null,
      })),
    )
  }
