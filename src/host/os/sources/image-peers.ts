/** Asks the other members for the results and layers of container images that they have converted. */
import * as z from 'zod'
import {
  type ClusterImages,
  CONVERSIONS_MAX,
  type Conversion,
  conversionSchema,
} from '../../../core/os/conversions.ts'
import type { Content } from '../../downloads/content.ts'
import { isOnAnotherMember } from '../../downloads/file-call.ts'
import { peerCall } from '../../net/rpc/call.ts'
import { itemsFrom, liveServers } from '../../net/rpc/collect.ts'
import type { QueryPeer } from '../../net/rpc/peers.ts'
import type { CoreDriver } from '../../state/core-driver.ts'
import { pastUpgrades } from '../failed-images.ts'
import { platformArchitecture } from '../images/oci.ts'

export const CONVERSIONS_CALL = peerCall({
  about: 'conversions',
  request: z.object({}),
  item: conversionSchema,
  itemsMax: CONVERSIONS_MAX,
  isRoutine: true,
})

export interface ImagePeers {
  /** Returns the records of the other servers. Agents are not asked, because a record selects the OS to install. */
  conversions(): Promise<Conversion[]>
  images(): Promise<ClusterImages>
  /** Returns the path of a stored file, after downloading it from a member if necessary. Null if no member has it. */
  fetch(sha256: string, size: number, signal: AbortSignal): Promise<string | null>
}

export function imagePeers(
  cluster: Pick<CoreDriver, 'plan' | 'status'>,
  askPeer: QueryPeer,
  content: Pick<Content, 'find' | 'ensure'>,
): ImagePeers {
  return {
    async conversions() {
      const { self, nodes } = cluster.status()
      const servers = liveServers(nodes, { except: self.id })
      const lists = await Promise.all(servers.map((id) => itemsFrom(askPeer, id, CONVERSIONS_CALL, {})))
      return lists.flatMap((list) => list ?? [])
    },
    images: async () => ({
      target: cluster.plan()?.os?.target ?? null,
      localArchitecture: platformArchitecture(),
      booted: cluster.status().nodes.flatMap(({ os }) => os.digest ?? []),
      failed: (await pastUpgrades(cluster, askPeer)).failed,
    }),
    async fetch(sha256, size, signal) {
      const localPath = await content.find(sha256)
      if (localPath !== null || !(await isOnAnotherMember(sha256, cluster.status(), askPeer))) {
        return localPath
      }

      const abortOnProblem = new AbortController()
      try {
        return await content.ensure(
          { sha256, size, url: null, name: 'a part of the OS image' },
          {
            signal: AbortSignal.any([signal, abortOnProblem.signal]),
            progress: ({ problem }) => problem && abortOnProblem.abort(),
          },
        )
      } catch (error) {
        if (abortOnProblem.signal.aborted) return null
        throw error
      }
    },
  }
}
