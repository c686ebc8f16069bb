import type { Connection } from '@libp2p/interface'
import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import {
  closeGracefully,
  preferredConnection,
} from '../../../../../src/host/net/p2p/connections/connections.ts'

describe('with duplicate connections between two peers,', () => {
  const connection = fc.record({ byA: fc.boolean(), at: fc.nat(2_000) })

  it('both peers keep the same connection if they dialled each other simultaneously', async () => {
    await fc.assert(
      fc.property(fc.array(connection, { minLength: 1, maxLength: 2 }), fc.nat(200), (dials, skew) => {
        const [first, second] = dials
        fc.pre(second === undefined || first?.byA !== second.byA)
        const seenBy = (isA: boolean) =>
          dials.map(({ byA, at }, index) => ({
            index,
            direct: true,
            status: 'open' as const,
            direction: byA === isA ? ('outbound' as const) : ('inbound' as const),
            timeline: { open: at + (isA ? 0 : skew) },
          }))
        const keptByA = preferredConnection('a', 'b', seenBy(true))
        const keptByB = preferredConnection('b', 'a', seenBy(false))
        expect(keptByA?.index).toBe(keptByB?.index)
      }),
    )
  })

  it('the newest open connection is preferred', () => {
    const old = { direct: true, status: 'open', direction: 'outbound', timeline: { open: 0 } } as const
    const young = { direct: true, status: 'open', direction: 'inbound', timeline: { open: 60_000 } } as const
    expect(preferredConnection('a', 'b', [old, young])).toBe(young)
    expect(preferredConnection('a', 'b', [old, { ...young, status: 'closed' }])).toBe(old)
    expect(preferredConnection('a', 'b', [])).toBeNull()
  })

  it('a direct connection is preferred to a relayed one', () => {
    const direct = { direct: true, status: 'open', direction: 'inbound', timeline: { open: 0 } } as const
    const relayed = { direct: false, status: 'open', direction: 'outbound', timeline: { open: 100 } } as const
    for (const [self, peer] of [
      ['a', 'b'],
      ['b', 'a'],
    ] as const) {
      expect(preferredConnection(self, peer, [direct, relayed])).toBe(direct)
      expect(preferredConnection(self, peer, [{ ...direct, status: 'closed' }, relayed])).toBe(relayed)
    }
  })
})

it('a connection that cannot be closed gracefully is reset', async () => {
  const timeout = new Error('the peer does not read')
  const abort = vi.fn()
  await closeGracefully({ close: () => Promise.reject(timeout), abort } as unknown as Connection)
  expect(abort).toHaveBeenCalledExactlyOnceWith(timeout)
})
