/** Asks other members whether they have a file. */
import * as z from 'zod'
import { artefactSchema } from '../../core/file-sources.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { peerCall } from '../net/rpc/call.ts'
import { itemFrom } from '../net/rpc/collect.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'

/** The RPC that asks a member whether it has the file with a given checksum. An empty response means no. */
export const FILE_CALL = peerCall({
  about: 'file',
  request: z.object({ sha256: artefactSchema.shape.sha256 }),
  item: z.string(),
  timeoutMs: 15_000,
})

/**
 * Whether another member already has the file with this checksum. A member that does not respond counts as lacking it.
 */
export async function isOnAnotherMember(
  sha256: string,
  { self, nodes }: StatusDocument,
  queryPeer: QueryPeer,
): Promise<boolean> {
  const otherMembers = nodes.filter(({ id, alive, role }) => alive && id !== self.id && role !== 'pending')

  // Ask only a few members for the file. Put servers first, because remote clients usually upload to a server.
  const serversFirst = otherMembers.toSorted(
    (a, b) => Number(b.role === 'server') - Number(a.role === 'server'),
  )
  const answers = serversFirst.slice(0, QUERIED_MEMBERS_MAX).map(async ({ id }) => {
    if (await itemFrom(queryPeer, id, FILE_CALL, { sha256 })) return true
    throw new Error('it lacks the file')
  })

  return await Promise.any(answers).catch(() => false)
}

const QUERIED_MEMBERS_MAX = 16
