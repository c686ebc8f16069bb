/** Asks other members which events the webhook already has, or it would get each from everybody. */
import * as z from 'zod'
import type { StatusDocument } from '../../core/status/status.ts'
import type { Peers } from '../../host/net/rpc/peers.ts'

/** Usually the leader or one of these has sent it. */
const ASKED_MAX = 6
const ANSWER_MS = 5_000
const idSchema = z.string().max(256)

export async function deliveredByOthers(
  { ask }: Pick<Peers, 'ask'>,
  { self, nodes, cluster }: StatusDocument,
  ids: readonly string[],
  ending: AbortSignal,
): Promise<ReadonlySet<string>> {
  const rank = ({ id, role }: StatusDocument['nodes'][number]): number =>
    id === cluster.leader ? 0 : role === 'server' ? 1 : 2
  const asked = nodes
    .filter(({ id, alive, role }) => id !== self.id && alive && role !== 'pending')
    .sort((a, b) => rank(a) - rank(b))
    .slice(0, ASKED_MAX)
  const told = new Set<string>()
  const signal = AbortSignal.any([ending, AbortSignal.timeout(ANSWER_MS)])
  const question = { about: 'told', ids } as const
  await Promise.all(
    asked.map(async ({ id }) => {
      try {
        for await (const item of await ask(id, question, signal)) told.add(idSchema.parse(item))
      } catch {
        // At worst the webhook gets it twice.
      }
    }),
  )
  return told
}
