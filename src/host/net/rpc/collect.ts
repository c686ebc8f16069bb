/** Collects and parses the responses to peer calls, from one member or from the first member that responds. */

import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import type { PeerCall } from './call.ts'
import type { QueryPeer } from './peers.ts'

const DEFAULT_TIMEOUT_MS = 8_000

/** Returns a member's whole response, or null after any failure, including a timeout and an unknown call. */
export async function itemsFrom<Request extends object, Item>(
  callPeer: QueryPeer,
  id: string,
  call: PeerCall<Request, Item>,
  request: NoInfer<Request>,
  abortSignal?: AbortSignal,
): Promise<Item[] | null> {
  const { item: itemSchema, itemsMax = 1, timeoutMs = DEFAULT_TIMEOUT_MS } = call
  const signal = AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(abortSignal ? [abortSignal] : [])])

  const readItems = async (): Promise<Item[] | null> => {
    const items: Item[] = []
    for await (const rawItem of await callPeer(id, call, request, signal)) {
      if (items.length >= itemsMax) break
      items.push(itemSchema.parse(rawItem))
    }
    // Discard the items if the RPC was aborted, because the response then ends early without an error.
    return signal.aborted ? null : items
  }

  // Race the RPC response against the abort signal. A handler that runs on this machine may ignore the signal, and the
  // caller would then wait forever.
  const { promise: aborted, resolve } = Promise.withResolvers<null>()
  const onAbort = (): void => resolve(null)
  signal.addEventListener('abort', onAbort)
  try {
    return signal.aborted ? null : await Promise.race([readItems().catch(() => null), aborted])
  } finally {
    signal.removeEventListener('abort', onAbort)
  }
}

/** Returns the first item of a member's response, or null if the call fails or the response is empty. */
export const itemFrom = async <Request extends object, Item>(
  ...call: Parameters<typeof itemsFrom<Request, Item>>
): Promise<Item | null> => (await itemsFrom<Request, Item>(...call))?.[0] ?? null

/** Calls the members one after another, and returns the first result that is not null. */
export async function firstResponse<T>(
  ids: readonly string[],
  call: (id: string) => Promise<T | null>,
): Promise<T | null> {
  for (const id of ids) {
    const result = await call(id)
    if (result !== null) return result
  }
  return null
}

/** Returns the IDs of the reachable servers other than `except`. The server with the ID `first` is listed first. */
export const liveServers = (
  members: readonly Pick<StatusNode, 'id' | 'role' | 'alive'>[],
  { first, except }: { readonly first?: string | null; readonly except?: string },
): string[] =>
  members
    .filter(({ id, role, alive }) => role === 'server' && alive && id !== except)
    .map(({ id }) => id)
    .sort((a, b) => Number(b === first) - Number(a === first))

export interface ClusterCaller {
  status(): StatusDocument
  readonly ask: QueryPeer
}

/** Returns the response of the first server that responds, trying this machine first. */
export function itemsFromAnyServer<Request extends object, Item>(
  { status, ask: callPeer }: ClusterCaller,
  call: PeerCall<Request, Item>,
  request: NoInfer<Request>,
  abortSignal?: AbortSignal,
): Promise<Item[] | null> {
  const { self, nodes } = status()
  return firstResponse(liveServers(nodes, { first: self.id }), (id) =>
    itemsFrom(callPeer, id, call, request, abortSignal),
  )
}
