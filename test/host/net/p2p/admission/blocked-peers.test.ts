import { expect, it } from 'vitest'
import { BLOCKED_MS, BlockedPeers } from '../../../../../src/host/net/p2p/admission/blocked-peers.ts'

it('a blocked peer may connect again after ten seconds', () => {
  const shunned = new BlockedPeers()
  shunned.add('a', 0)
  expect(shunned.has('a', BLOCKED_MS - 1)).toBe(true)
  expect(shunned.has('a', BLOCKED_MS)).toBe(false)
  expect(shunned.has('b', 0)).toBe(false)
})

it('a revoked peer stays blocked until it is removed from the revocation list', () => {
  const shunned = new BlockedPeers()
  shunned.setRevoked(['a', 'b'])
  shunned.setRevoked(['b'])
  expect(['a', 'b'].map((peer) => shunned.has(peer, Number.MAX_SAFE_INTEGER))).toEqual([false, true])
})
