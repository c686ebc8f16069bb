/**
 * Finds a twin: a machine with this one's key, from a copied disk. libp2p takes it for this machine, and
 * never connects. So it is dialled here, and this process' own nonces tell the two apart. Only the key
 * completes the handshake.
 */

import type { Libp2p } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { pollEvery } from '../../../base/shared-timer.ts'
import { readMultiaddr, withoutPeerId } from '../addresses/addresses.ts'

/** Well below the time after which a twin counts as gone. */
const LOOK_MS = 10_000
const PLACES_MAX = 16
const PATIENCE = 3

export interface CloneDetector {
  /** @param addresses where this machine's ID is reported */
  seek(addresses: readonly string[]): void
  stop(): void
}

export function startCloneDetector(node: Pick<Libp2p, 'dial' | 'getMultiaddrs'>): CloneDetector {
  const places = new Map<string, { readonly address: Multiaddr; vain: number }>()
  const look = async (text: string): Promise<void> => {
    const place = places.get(text)
    if (place === undefined) return
    const isThere = await node.dial(place.address, { signal: AbortSignal.timeout(LOOK_MS / 2) }).then(
      () => false,
      (error: unknown) => isDialSelf(error),
    )
    place.vain = isThere ? 0 : place.vain + 1
    if (place.vain >= PATIENCE) places.delete(text)
  }
  const stop = pollEvery(LOOK_MS, () => {
    for (const text of places.keys()) void look(text)
  })
  return {
    seek: (addresses) => {
      const own = new Set(node.getMultiaddrs().map((address) => withoutPeerId(address).toString()))
      for (const text of addresses) {
        const address = readMultiaddr(text)
        const plain = address === null ? null : withoutPeerId(address)
        const key = plain?.toString() ?? ''
        if (plain === null || own.has(key) || places.has(key) || places.size >= PLACES_MAX) continue
        places.set(key, { address: plain, vain: 0 })
        void look(key)
      }
    },
    stop,
  }
}

export function isDialSelf(error: unknown): boolean {
  if (error instanceof AggregateError) return error.errors.some(isDialSelf)
  return error instanceof Error && error.message.includes('dial self')
}
