import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { nodeId } from '../../../../../src/core/base/ids.ts'
import { RemoteServerDetector } from '../../../../../src/host/net/p2p/addresses/other-sites.ts'
import type { Network } from '../../../../../src/host/net/p2p/types.ts'
import { node, readyStatus } from '../../../api/fixtures.ts'

/** The connection to each server. */
type Routes = readonly ({ readonly via: string } | { readonly dialledAt: string | null } | null)[]

/** Returns whether the servers count as remote after these polls, which are ten minutes apart. */
function areServersRemote(...polls: readonly Routes[]): boolean {
  const elsewhere = new RemoteServerDetector()
  const results = polls.map((routes, i) => {
    const nodes = routes.map((_, server) => node(server + 1))
    const routeOf = (peer: string) => routes[nodes.findIndex(({ id }) => id === peer)] ?? null
    const network: Pick<Network, 'routeTo' | 'dialledAt'> = {
      routeTo: (peer) => {
        const route = routeOf(peer)
        return route && { via: 'via' in route ? nodeId(route.via) : null, rttMs: null }
      },
      dialledAt: (peer) => {
        const route = routeOf(peer)
        return route && 'dialledAt' in route && route.dialledAt !== null
          ? multiaddr(`/ip4/${route.dialledAt}/tcp/7946`)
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

it.each<[string, Routes, boolean]>([
  [
    'considers itself remote from the servers if every server is reached through a public address or a relay',
    [{ dialledAt: '198.51.100.7' }, { via: 'x' }],
    true,
  ],
  [
    'does not consider itself remote from the servers if a server is in the machine’s subnet',
    [{ dialledAt: '192.168.1.11' }],
    false,
  ],
  [
    'does not consider itself remote from the servers if a server is reachable in another private subnet',
    [{ dialledAt: '10.2.0.1' }, { dialledAt: '198.51.100.7' }],
    false,
  ],
  [
    'does not consider itself remote from the servers if a server has dialled the machine directly',
    [{ dialledAt: null }],
    false,
  ],
  ['does not consider itself remote from the servers while no server is connected', [null, null], false],
  [
    'does not yet consider itself remote from the servers if one server is reached through a relay and the other has not connected',
    [{ via: 'x' }, null],
    false,
  ],
  ['does not consider itself remote from the servers if the list of other servers is empty', [], false],
])('a machine %s', (_, routes, areElsewhere) => {
  expect(areServersRemote(routes)).toBe(areElsewhere)
})

it('a machine keeps its conclusion about whether it shares a site with any server when one server disconnects', () => {
  const far = { via: 'x' }
  expect(areServersRemote([far, far], [far, null])).toBe(true)
  expect(areServersRemote([far, { dialledAt: null }], [far, null])).toBe(false)
  expect(areServersRemote([far, null], [far, null]), 'and one that never comes counts no more').toBe(true)
})
