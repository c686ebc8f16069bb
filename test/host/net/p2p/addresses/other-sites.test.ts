import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { nodeId } from '../../../../../src/core/base/ids.ts'
import { ServersElsewhere } from '../../../../../src/host/net/p2p/addresses/other-sites.ts'
import type { Network } from '../../../../../src/host/net/p2p/types.ts'
import { node, readyStatus } from '../../../api/fixtures.ts'

/** The connection to each server. */
type Ways = readonly ({ readonly via: string } | { readonly dialledAt: string | null } | null)[]

/** Returns whether the servers count as remote after these polls, which are ten minutes apart. */
function judged(...polls: readonly Ways[]): boolean {
  const elsewhere = new ServersElsewhere()
  const results = polls.map((ways, i) => {
    const nodes = ways.map((_, server) => node(server + 1))
    const wayOf = (peer: string) => ways[nodes.findIndex(({ id }) => id === peer)] ?? null
    const network: Pick<Network, 'routeTo' | 'dialledAt'> = {
      routeTo: (peer) => {
        const way = wayOf(peer)
        return way && { via: 'via' in way ? nodeId(way.via) : null, rttMs: null }
      },
      dialledAt: (peer) => {
        const way = wayOf(peer)
        return way && 'dialledAt' in way && way.dialledAt !== null
          ? multiaddr(`/ip4/${way.dialledAt}/tcp/7946`)
          : null
      },
    }
    const { self } = readyStatus()
    return elsewhere.allServersRemote(
      network,
      { self, nodes: [node(0), ...nodes, node(8, { role: 'agent' })] },
      i * 600_000,
    )
  })
  return results.at(-1) === true
}

it.each<[string, Ways, boolean]>([
  [
    'concludes that all servers are at other sites if it reaches them only via public addresses or relays',
    [{ dialledAt: '198.51.100.7' }, { via: 'x' }],
    true,
  ],
  [
    'does not conclude that all servers are at other sites if a server is in its subnet',
    [{ dialledAt: '192.168.1.11' }],
    false,
  ],
  [
    'does not conclude that all servers are at other sites if it reaches a server in another private subnet',
    [{ dialledAt: '10.2.0.1' }, { dialledAt: '198.51.100.7' }],
    false,
  ],
  [
    'does not conclude that all servers are at other sites if a server has connected to it directly',
    [{ dialledAt: null }],
    false,
  ],
  ['does not conclude that all servers are at other sites while none is connected', [null, null], false],
  [
    'does not conclude that all servers are at other sites if one is relayed and another is not connected',
    [{ via: 'x' }, null],
    false,
  ],
  ['does not conclude that all servers are at other sites if it knows no other server', [], false],
])('a machine %s', (_, ways, areElsewhere) => {
  expect(judged(ways)).toBe(areElsewhere)
})

it('a disconnected server does not change whether a machine considers itself at a different site from the servers', () => {
  const far = { via: 'x' }
  expect(judged([far, far], [far, null])).toBe(true)
  expect(judged([far, { dialledAt: null }], [far, null])).toBe(false)
  expect(judged([far, null], [far, null]), 'and one that never comes counts no more').toBe(true)
})
