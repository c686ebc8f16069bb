/** Detects a network token that does not belong to the cluster that the CLI is connected to. */

import type { NodeConfig } from '../../config.ts'
import { deriveKeys } from '../../core/base/token.ts'
import type { StatusDocument } from '../../core/status/status.ts'

export type FileToken = Pick<NodeConfig, 'token' | 'truncatedTokens'>

/**
 * Detects a token that belongs to a different cluster, by comparing the network name, the network ID and the pinned
 * cluster ID.
 * @returns a description of the token's cluster, or null if no mismatch was found
 */
export function describeForeignCluster(
  { token, truncatedTokens }: FileToken,
  cluster: StatusDocument['cluster'],
): string | null {
  if (token.network !== cluster.network) return token.network

  const networkIds: readonly string[] = [token, ...truncatedTokens].map(
    (candidate) => deriveKeys(candidate).networkId,
  )
  const isOtherNetwork = cluster.networkId !== undefined && !networkIds.includes(cluster.networkId)
  const isPinnedElsewhere = token.pin !== null && cluster.id !== null && token.pin !== cluster.id
  return isOtherNetwork || isPinnedElsewhere ? `another cluster named ${token.network}` : null
}
