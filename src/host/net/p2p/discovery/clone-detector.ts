/**
 * Detects a clone: another machine that has this machine's key because the disk was copied. libp2p never connects to
 * its own peer ID, so this module dials the reported addresses. The handshake proves that the remote end has the key,
 * and the handshake nonces distinguish a clone from this process.
 */

import type { Libp2p } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { pollEvery } from '../../../base/shared-timer.ts'
import { readMultiaddr, withoutPeerId } from '../addresses/addresses.ts'

/**
 * How often to dial a suspected clone, which is a machine with a copy of this machine's private key. The clone warning
 * expires unless a dial confirms it, so this interval must be shorter than the warning's lifetime.
 */
const PROBE_INTERVAL_MS = 10_000
const SUSPECTS_MAX = 16
const FAILURES_MAX = 3

export interface CloneDetector {
  /** Dials addresses announced under this machine's peer ID, to check whether another machine has a copy of its key. */
  checkAddresses(addresses: readonly string[]): void
  stop(): void
}

export function startCloneDetector(node: Pick<Libp2p, 'dial' | 'getMultiaddrs'>): CloneDetector {
  const suspects = new Map<string, { readonly address: Multiaddr; failedProbes: number }>()

  const probe = async (text: string): Promise<void> => {
    const suspect = suspects.get(text)
    if (suspect === undefined) return

    const hasSameKey = await node
      .dial(suspect.address, { signal: AbortSignal.timeout(PROBE_INTERVAL_MS / 2) })
      .then(
        () => false,
        (error: unknown) => isDialSelf(error),
      )
    suspect.failedProbes = hasSameKey ? 0 : suspect.failedProbes + 1
    if (suspect.failedProbes >= FAILURES_MAX) suspects.delete(text)
  }

  const stop = pollEvery(PROBE_INTERVAL_MS, () => {
    for (const text of suspects.keys()) void probe(text)
  })

  return {
    checkAddresses: (addresses) => {
      const localAddresses = new Set(node.getMultiaddrs().map((address) => withoutPeerId(address).toString()))
      for (const text of addresses) {
        const address = readMultiaddr(text)
        const bareAddress = address === null ? null : withoutPeerId(address)
        const key = bareAddress?.toString() ?? ''
        if (
          bareAddress === null ||
          localAddresses.has(key) ||
          suspects.has(key) ||
          suspects.size >= SUSPECTS_MAX
        ) {
          continue
        }
        suspects.set(key, { address: bareAddress, failedProbes: 0 })
        void probe(key)
      }
    },
    stop,
  }
}

export function isDialSelf(error: unknown): boolean {
  if (error instanceof AggregateError) return error.errors.some(isDialSelf)
  return error instanceof Error && error.message.includes('dial self')
}
