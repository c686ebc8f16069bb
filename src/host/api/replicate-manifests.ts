/**
 * Copies a manifest to a majority of the servers before it is added to the plan. The plan stores only a checksum, so
 * the manifest would otherwise be lost if the one server that received it failed.
 */

import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import type { Artefact } from '../../core/file-sources.ts'
import { artefactSchema } from '../../core/file-sources.ts'
import type { StatusNode } from '../../core/status/status.ts'
import { peerCall } from '../net/rpc/call.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import type { StoredFileAnswer } from './view.ts'

/**
 * The timeout for copying a manifest to other servers. It allows for 8 MiB at 1 Mbit/s, and is shorter than the API
 * client's timeout. A retry resumes the transfer.
 */
const REPLICATION_TIMEOUT_MS = 90_000

/** The RPC with which a server asks another server to fetch and store a manifest. A response item confirms success. */
export const STORE_MANIFEST_CALL = peerCall({
  about: 'store',
  request: z.object({ name: artefactSchema.shape.name, sha256: artefactSchema.shape.sha256 }),
  item: z.string(),
})

interface ReplicationContext {
  readonly status: {
    readonly self: Pick<StatusNode, 'id'>
    readonly nodes: readonly Pick<StatusNode, 'id' | 'name' | 'role'>[]
  }
  readonly ask: QueryPeer
}

/**
 * Copies an uploaded Kubernetes manifest to a majority of the servers. Does nothing if this machine is an agent,
 * because servers accept such copy requests only from other servers. They download an agent's manifest later, once the
 * plan refers to it.
 */
export async function replicateManifest(
  { name, sha256 }: Pick<Artefact, 'name' | 'sha256'>,
  { status: { self, nodes }, ask }: ReplicationContext,
): Promise<StoredFileAnswer> {
  const servers = nodes.filter(({ role }) => role === 'server')
  const otherServers = servers.filter(({ id }) => id !== self.id)
  // If no server was filtered out, this machine is not a server.
  if (otherServers.length === servers.length) return { ok: true, sha256 }

  const signal = AbortSignal.timeout(REPLICATION_TIMEOUT_MS)
  const errors: string[] = []

  const storeOn = async (server: (typeof otherServers)[number]): Promise<boolean> => {
    try {
      for await (const _ of await ask(server.id, STORE_MANIFEST_CALL, { name, sha256 }, signal)) return true
      errors.push(`${server.name} did not get it in time`)
    } catch (error) {
      errors.push(errorText(error))
    }
    return false
  }

  // This server's own copy counts towards the majority.
  let missingCopies = Math.floor(servers.length / 2)
  const majorityReached = Promise.withResolvers<void>()
  const transfers = otherServers.map(async (server) => {
    if ((await storeOn(server)) && --missingCopies === 0) majorityReached.resolve()
  })
  await Promise.race([majorityReached.promise, Promise.all(transfers)])

  if (missingCopies <= 0) return { ok: true, sha256 }
  return {
    ok: false,
    message: `too few servers could store the manifest ${name}: ${errors.join('; ')}`,
    hint: 'nothing was changed; check with `muster status` that the servers are reachable, then repeat the command',
  }
}
