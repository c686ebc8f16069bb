import { expect, it } from 'vitest'
import { BLOCK_DURATION_MS, BlockedPeers } from '../../../../../src/host/net/p2p/admission/blocked-peers.ts'

it('a temporarily blocked libp2p peer may connect again after ten seconds', () => {
  const blocked = new BlockedPeers()
  blocked.add('a', 0)
  expect(blocked.has('a', BLOCK_DURATION_MS - 1)).toBe(true)
  expect(blocked.has('a', BLOCK_DURATION_MS)).toBe(false)
  expect(blocked.has('b', 0)).toBe(false)
})

it('a revoked libp2p peer stays blocked until it is removed from the revocation list', () => {
  const blocked = new BlockedPeers()
  blocked.setRevoked(['a', 'b'])
  blocked.setRevoked(['b'])
  expect(['a', 'b'].map((peer) => blocked.has(peer, Number.MAX_SAFE_INTEGER))).toEqual([false, true])
})
