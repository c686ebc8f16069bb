import { describe, expect, it } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { MeshPeer, MeshSpec } from '../../../../src/core/plan/specs.ts'
import { selectUsablePeers } from '../../../../src/host/net/mesh/usable-peers.ts'
import { formatWireguardKey } from '../../../../src/host/state/identity/wireguard-keys.ts'

const keyOf = (number: number) => new Uint8Array(32).fill(number)
const peer = (number: number, changes: Partial<MeshPeer> = {}): MeshPeer => ({
  id: nodeId(`n${number}`),
  name: `n${number}`,
  address: `10.86.0.${number}`,
  wireguardKey: keyOf(number),
  endpoints: [`192.0.2.${number}:51871`],
  session: null,
  ...changes,
})
const order = (...peers: MeshPeer[]): MeshSpec => ({
  mode: 'wireguard',
  address: '10.86.0.1',
  cidr: '10.86.0.0/16',
  network: 'lab',
  name: 'node-1',
  peers,
})
const usable = (...peers: MeshPeer[]) =>
  selectUsablePeers(order(...peers), formatWireguardKey(keyOf(1)), (ip) => ip === '10.42.3.0')

describe('a mesh peer', () => {
  it('is configured without its unusable and duplicate endpoints, and the remaining endpoints keep their order', () => {
    const endpoints = ['192.0.2.9:1', 'localhost:1', '10.42.3.0:1', '192.0.2.8:1', '[::ffff:192.0.2.9]:1']
    expect(usable(peer(2, { endpoints }))).toEqual({
      peers: [
        {
          id: 'n2',
          publicKey: formatWireguardKey(keyOf(2)),
          address: '10.86.0.2',
          candidates: ['192.0.2.9:1', '192.0.2.8:1'],
        },
      ],
      refused: [],
    })
  })

  it.each([
    ['a WireGuard key of only 31 bytes', { wireguardKey: new Uint8Array(31) }],
    ['the local machine’s key', { wireguardKey: keyOf(1) }],
    ['another peer’s key', { wireguardKey: keyOf(2) }],
    ['the local machine’s address', { address: '10.86.0.1' }],
    ['another peer’s address', { address: '10.86.0.2' }],
    ['an address outside the mesh CIDR', { address: '10.87.0.3' }],
    ['an invalid address', { address: '10.86.0.3/8' }],
  ])(
    'is left out of the WireGuard configuration, without affecting valid peers, if the peer has %s',
    (_, changes) => {
      const { peers, refused } = usable(peer(2), peer(3, changes), peer(4))
      expect(peers.map(({ id }) => id)).toEqual(['n2', 'n4'])
      expect(refused.map(({ id }) => id)).toEqual(['n3'])
    },
  )
})
