/** Questions about Kubernetes, which any working server can answer. */

import type * as z from 'zod'
import { VOLUMES_MAX, type Volume, volumeSchema } from '../../../core/status/apps/volumes.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { AskPeer } from './peers.ts'
import type { PeerRequest } from './protocol.ts'

export interface Members {
  status(): StatusDocument
  readonly ask: AskPeer
}

export interface Asked<T> {
  readonly question: PeerRequest
  readonly item: z.ZodType<T>
  readonly itemsMax: number
  readonly answerMs: number
}

/** Returns null for any failure, including a timeout and a release that does not know the question. */
export async function itemsFrom<T>(
  { ask }: Pick<Members, 'ask'>,
  id: string,
  { question, item, itemsMax, answerMs }: Asked<T>,
  ending?: AbortSignal,
): Promise<T[] | null> {
  const signal = AbortSignal.any([AbortSignal.timeout(answerMs), ...(ending ? [ending] : [])])
  const read = async (): Promise<T[] | null> => {
    const items: T[] = []
    for await (const each of await ask(id, question, signal)) {
      if (items.length >= itemsMax) break
      items.push(item.parse(each))
    }
    // A truncated answer ends like a complete one.
    return signal.aborted ? null : items
  }
  // This machine's own answer does not end with the signal.
  const { promise: late, resolve } = Promise.withResolvers<null>()
  const giveUp = (): void => resolve(null)
  signal.addEventListener('abort', giveUp)
  try {
    return signal.aborted ? null : await Promise.race([read().catch(() => null), late])
  } finally {
    signal.removeEventListener('abort', giveUp)
  }
}

/** This machine comes first. */
export const liveServers = ({ self, nodes }: StatusDocument): string[] =>
  nodes
    .filter(({ role, alive }) => role === 'server' && alive)
    .map(({ id }) => id)
    .sort((a, b) => Number(b === self.id) - Number(a === self.id))

export async function itemsFromAnyServer<T>(
  members: Members,
  asked: Asked<T>,
  ending?: AbortSignal,
): Promise<T[] | null> {
  for (const id of liveServers(members.status())) {
    const items = await itemsFrom(members, id, asked, ending)
    if (items !== null) return items
  }
  return null
}

/** A person waits at a prompt, and the command waits ten seconds for its daemon. */
const VOLUMES_MS = 8_000

/** Returns null if no server can tell. */
export const askVolumes = (members: Members): Promise<Volume[] | null> =>
  itemsFromAnyServer(
    members,
    { question: { about: 'volumes' }, item: volumeSchema, itemsMax: VOLUMES_MAX, answerMs: VOLUMES_MS / 2 },
    AbortSignal.timeout(VOLUMES_MS),
  )
