/** Asks the other machines which k3s version they have, before this machine downloads a release. */

import * as z from 'zod'
import { peerCall } from '../../../net/rpc/call.ts'
import type { ClusterCaller } from '../../../net/rpc/collect.ts'
import { itemFrom } from '../../../net/rpc/collect.ts'
import { binaryOfferSchema, binaryRequestSchema } from './from-servers.ts'

const versionQuerySchema = z.object({
  arch: binaryRequestSchema.shape.arch,
  /** The k3s version that the sender is looking for, or null to ask which version the receiver runs by default. */
  version: binaryRequestSchema.shape.version,
  /** Whether the sender cannot download k3s itself, and asks the receiving server to download the binary for it. */
  isStuck: z.boolean(),
})
export type VersionQuery = z.infer<typeof versionQuerySchema>

const versionReportSchema = z.object({
  /**
   * The k3s version that is available on the responding machine, or null. If the query named a version, this is null
   * unless the machine has that version for the requested CPU architecture.
   */
  has: z.string().max(128).nullable(),
  /** The k3s release that this server has chosen for a new cluster in which no machine has k3s. */
  chose: z.string().max(128).nullable(),
  /** The checksum of the requested version's binary, if this server knows it. */
  sha256: binaryOfferSchema.shape.sha256.nullable(),
})
export type VersionReport = z.infer<typeof versionReportSchema>

export const EMPTY_VERSION_REPORT: VersionReport = { has: null, chose: null, sha256: null }

export interface VersionResponse {
  readonly id: string
  readonly name: string
  readonly isServer: boolean
  /** The machine's report of which k3s version it has, or null if the machine did not respond. */
  readonly versionReport: VersionReport | null
}

/**
 * Asks other machines which k3s version they have: only the servers, or with `members` also the reachable agents. The
 * leader's response is first in the result.
 */
export type QueryVersions = (
  request: VersionQuery,
  recipients: 'servers' | 'members',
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
  (request, recipients, signal) => {
    const { self, nodes, cluster } = status()
    const queriedNodes = nodes
      .filter(({ id }) => id !== self.id)
      .filter(
        ({ role, alive }) => role === 'server' || (recipients === 'members' && role === 'agent' && alive),
      )
      .sort((a, b) => Number(b.id === cluster.leader) - Number(a.id === cluster.leader))

    return Promise.all(
      queriedNodes.map(async ({ id, name, role, alive }) => ({
        id,
        name,
        isServer: role === 'server',
        versionReport: alive ? await itemFrom(ask, id, K3S_VERSION_CALL, request, signal) : null,
      })),
    )
  }
