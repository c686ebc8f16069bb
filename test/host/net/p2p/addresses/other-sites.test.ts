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
  ['at a public address, and behind a relay', [{ dialledAt: '198.51.100.7' }, { via: 'x' }], true],
  ['in the same network', [{ dialledAt: '192.168.1.11' }], false],
  ['in another routed network', [{ dialledAt: '10.2.0.1' }, { dialledAt: '198.51.100.7' }], false],
  ['that can dial this machine', [{ dialledAt: null }], false],
  ['at an unknown location', [null, null], false],
  ['of which one is still off', [{ via: 'x' }, null], false],
  ['when there are none besides this machine', [], false],
])('a machine concludes that it is at another site than servers %s: $2', (_, ways, areElsewhere) => {
  expect(judged(ways)).toBe(areElsewhere)
})

it('remote-site detection remembers the location of a rebooting server', () => {
  const far = { via: 'x' }
  expect(judged([far, far], [far, null])).toBe(true)
  expect(judged([far, { dialledAt: null }], [far, null])).toBe(false)
  expect(judged([far, null], [far, null]), 'and one that never comes counts no more').toBe(true)
})
