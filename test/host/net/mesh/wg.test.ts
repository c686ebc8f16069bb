import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { KEEPALIVE_INTERVAL_S } from '../../../../src/host/net/mesh/mesh-timing.ts'
import {
  parseEndpoint,
  parseWireguardDump,
  type WireguardDump,
  type WireguardPeer,
  wgSetArguments,
} from '../../../../src/host/net/mesh/wg.ts'

const CIDR = '10.86.0.0/16'
const key = fc
  .uint8Array({ minLength: 32, maxLength: 32 })
  .map((bytes) => Buffer.from(bytes).toString('base64'))
/** Use few keys, so that the actual and desired peers overlap. */
const someKey = fc.constantFrom('A', 'B', 'C', 'D', 'E', 'F').map((letter) => `${letter.repeat(43)}=`)
const meshAddress = fc.integer({ min: 1, max: 6 }).map((number) => `10.86.0.${number}`)
const endpoint = fc.constantFrom('192.0.2.1:51871', '192.0.2.2:51871', '[2001:db8::1]:51871')
const peer = fc.record({
  endpoint: fc.option(endpoint, { nil: null }),
  allowedIps: fc.uniqueArray(
    meshAddress.map((address) => `${address}/32`),
    { maxLength: 3 },
  ),
  handshakeS: fc.option(fc.integer({ min: 1, max: 4_000_000_000 }), { nil: null }),
  keepaliveS: fc.constantFrom(0, 25, 60),
  receivedBytes: fc.nat(),
  sentBytes: fc.nat(),
})
const dump = fc.record({
  publicKey: fc.option(someKey, { nil: null }),
  listenPort: fc.integer({ min: 0, max: 65_535 }),
  peers: fc.dictionary(someKey, peer).map((entries) => withoutShared(new Map(Object.entries(entries)))),
})
const wanted = fc.record({
  publicKey: someKey,
  listenPort: fc.integer({ min: 1, max: 65_535 }),
  peers: fc.uniqueArray(
    fc.record({
      publicKey: someKey,
      address: meshAddress,
      podRanges: fc.constantFrom<string[]>([], ['10.42.1.0/24'], ['10.42.1.0/24', '192.168.7.0/24']),
      endpoint: fc.option(endpoint, { nil: null }),
    }),
    // Peers never share an address, because src/host/net/mesh/usable-peers.ts removes duplicates.
    {
      comparator: (a, b) =>
        a.publicKey === b.publicKey ||
        a.address === b.address ||
        a.podRanges.some((range) => b.podRanges.includes(range)),
    },
  ),
})

describe('parsing `wg show dump`', () => {
  it('recovers the interface and peer settings from any generated dump', async () => {
    await fc.assert(
      fc.property(dump, key, (expected, secret) => {
        expect(parseWireguardDump(printDump(expected, secret))).toEqual(expected)
      }),
    )
  })

  it('omits private and preshared keys', async () => {
    await fc.assert(
      fc.property(dump, key, (state, secret) => {
        const parsed = parseWireguardDump(printDump(state, secret))
        expect(JSON.stringify([parsed, ...(parsed?.peers ?? [])])).not.toContain(secret)
      }),
    )
  })

  it('returns null for invalid input and never throws', async () => {
    await fc.assert(fc.property(fc.string(), (text) => void parseWireguardDump(text)))
    expect(parseWireguardDump('')).toBeNull()
    expect(parseWireguardDump('a\tb\tc\td\ne\tf')).toBeNull()
  })
})

describe('the generated `wg set` command', () => {
  it('produces the desired key, port and peers in one run, whatever the previous state of the interface', async () => {
    await fc.assert(
      fc.property(wanted, dump, (want, before) => {
        const after = applyArguments(before, wgSetArguments(want, before).args, want.publicKey)
        expect(after.publicKey).toBe(want.publicKey)
        expect(after.listenPort).toBe(want.listenPort)
        expect([...after.peers.keys()].sort()).toEqual(want.peers.map((each) => each.publicKey).sort())
        for (const each of want.peers) {
          const actual = after.peers.get(each.publicKey)
          expect(actual?.allowedIps).toEqual([`${each.address}/32`, ...each.podRanges])
          if (each.endpoint !== null) expect(actual?.endpoint).toBe(each.endpoint)
          if ((actual?.endpoint ?? null) !== null) expect(actual?.keepaliveS).toBe(KEEPALIVE_INTERVAL_S)
        }
        expect(wgSetArguments(want, after)).toEqual({ args: [], needsKey: false })
      }),
    )
  })

  it('removes and re-adds a peer to restart its handshake at a new endpoint', () => {
    const endpoint = '192.0.2.2:51871'
    const want = { publicKey: 'A', address: '10.86.0.2', podRanges: [], endpoint, restartsHandshake: true }
    const actual = {
      ...UNKNOWN,
      endpoint: '192.0.2.1:51871',
      allowedIps: ['10.86.0.2/32'],
      keepaliveS: KEEPALIVE_INTERVAL_S,
    }
    const before = { publicKey: 'O', listenPort: 1, peers: new Map([['A', actual]]) }
    const { args } = wgSetArguments({ publicKey: 'O', listenPort: 1, peers: [want] }, before)
    expect(args.join(' ')).toBe(
      `peer A remove peer A allowed-ips 10.86.0.2/32 endpoint ${endpoint} persistent-keepalive ${KEEPALIVE_INTERVAL_S}`,
    )
  })

  it('removes a temporary peer for public port discovery only once that peer is no longer needed', () => {
    const beacon = { ...UNKNOWN, endpoint: '192.0.2.7:4001', keepaliveS: KEEPALIVE_INTERVAL_S }
    const peers = new Map([
      ['B', beacon],
      ['C', beacon],
    ])
    const wanted = { publicKey: 'O', listenPort: 1, peers: [], beacons: new Set(['B']) }
    expect(wgSetArguments(wanted, { publicKey: 'O', listenPort: 1, peers }).args).toEqual([
      'peer',
      'C',
      'remove',
    ])
  })

  it('gives allowed IPs only to members, whatever probe keys they have submitted', async () => {
    await fc.assert(
      fc.property(wanted, dump, fc.uniqueArray(someKey), (members, before, probeKeys) => {
        const want = { ...members, probeKeys }
        const after = applyArguments(before, wgSetArguments(want, before).args, want.publicKey)
        const withAccess = [...after.peers].filter(([, { allowedIps }]) => allowedIps.length > 0)
        expect(withAccess.map(([key]) => key).sort()).toEqual(want.peers.map((each) => each.publicKey).sort())
        expect([...after.peers.keys()]).toEqual(expect.arrayContaining(probeKeys))
        expect(wgSetArguments(want, after).args).toEqual([])
      }),
    )
  })

  it('omits unchanged peers and the unchanged port, because setting the port reopens sockets', async () => {
    await fc.assert(
      fc.property(wanted, dump, someKey, (want, before, other) => {
        const right = applyArguments(before, wgSetArguments(want, before).args, want.publicKey)
        const more = want.peers.filter((each) => each.publicKey !== other)
        const { args } = wgSetArguments({ ...want, peers: more }, right)
        expect(args).toEqual(right.peers.has(other) ? ['peer', other, 'remove'] : [])
      }),
    )
  })
})

describe('the WireGuard endpoint parser', () => {
  it.each([
    ['192.0.2.1:51871', '192.0.2.1:51871'],
    ['[2001:DB8:0::1]:51871', '[2001:db8::1]:51871'],
    ['[::ffff:192.0.2.1]:7', '192.0.2.1:7'],
  ])('accepts %s, and returns the endpoint in the format that `wg show` prints', (text, printed) => {
    expect(parseEndpoint(text, CIDR)).toBe(printed)
  })

  it.each([
    ['a host name, which wg would resolve', 'example.test:51871'],
    ['an IPv4 loopback address', '127.0.0.1:51871'],
    ['the IPv6 loopback address', '[::1]:51871'],
    ['an IPv4-mapped loopback address', '[::ffff:127.0.0.1]:51871'],
    ['the unspecified address', '0.0.0.0:51871'],
    ['the broadcast address', '255.255.255.255:51871'],
    ['a multicast address', '224.0.0.251:5353'],
    ['a link-local address without a zone', '[fe80::1]:51871'],
    ['an address inside the mesh', '10.86.3.4:51871'],
    ['a missing port', '192.0.2.1'],
    ['port 0', '192.0.2.1:0'],
    ['a port out of range', '192.0.2.1:65536'],
    ['an abbreviated IPv4 address', '10.1:51871'],
    ['an octal IPv4 address', '0300.0.2.1:51871'],
    ['an embedded newline', '192.0.2.1:51871\n'],
    ['a command-line option', '--help:1'],
  ])('rejects %s', (_, text) => {
    expect(parseEndpoint(text, CIDR)).toBeNull()
  })

  it('returns a normalised IP:port or null for any input', async () => {
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.string(),
          fc.ipV4().map((ip) => `${ip}:1`),
          fc.ipV6().map((ip) => `[${ip}]:1`),
        ),
        (text) => {
          const result = parseEndpoint(text, CIDR)
          if (result === null) return
          expect(result).toMatch(/^([0-9.]+|\[[0-9a-f:]+\]):\d+$/)
          expect(parseEndpoint(result, CIDR)).toBe(result)
        },
      ),
    )
  })
})

/** If peers share an address, only the first peer keeps it. */
function withoutShared(peers: Map<string, WireguardPeer>): Map<string, WireguardPeer> {
  const taken = new Set<string>()
  for (const [publicKey, actual] of peers) {
    const allowedIps = actual.allowedIps.filter((address) => !taken.has(address))
    for (const address of allowedIps) taken.add(address)
    peers.set(publicKey, { ...actual, allowedIps })
  }
  return peers
}

function printDump({ publicKey, listenPort, peers }: WireguardDump, secret: string): string {
  const own = [secret, publicKey ?? '(none)', `${listenPort}`, 'off'].join('\t')
  const lines = [...peers].map(([publicKeyOfPeer, actual]) =>
    [
      publicKeyOfPeer,
      secret,
      actual.endpoint ?? '(none)',
      actual.allowedIps.join(',') || '(none)',
      `${actual.handshakeS ?? 0}`,
      `${actual.receivedBytes}`,
      `${actual.sentBytes}`,
      actual.keepaliveS === 0 ? 'off' : `${actual.keepaliveS}`,
    ].join('\t'),
  )
  return [own, ...lines, ''].join('\n')
}

const UNKNOWN: WireguardPeer = {
  endpoint: null,
  allowedIps: [],
  handshakeS: null,
  keepaliveS: 0,
  receivedBytes: 0,
  sentBytes: 0,
}

/** Simulates `wg set`: assigning an allowed IP to a peer removes it from its previous peer. */
function applyArguments(before: WireguardDump, args: readonly string[], publicKey: string): WireguardDump {
  let own = before.publicKey
  let listenPort = before.listenPort
  const peers = new Map<string, WireguardPeer>(before.peers)
  let current = ''
  for (let index = 0; index < args.length; index += 1) {
    const value = args[index + 1] ?? ''
    const actual = peers.get(current) ?? UNKNOWN
    switch (args[index]) {
      case 'private-key':
        own = publicKey
        break
      case 'listen-port':
        listenPort = Number(value)
        break
      case 'peer':
        current = value
        peers.set(current, peers.get(current) ?? UNKNOWN)
        break
      case 'remove':
        peers.delete(current)
        continue
      case 'allowed-ips':
        for (const [other, old] of peers) {
          const left = old.allowedIps.filter((address) => !value.split(',').includes(address))
          peers.set(other, { ...old, allowedIps: left })
        }
        peers.set(current, { ...actual, allowedIps: value.split(',') })
        break
      case 'endpoint':
        peers.set(current, { ...actual, endpoint: value })
        break
      case 'persistent-keepalive':
        peers.set(current, { ...actual, keepaliveS: Number(value) })
        break
      default:
        throw new Error(`wg set does not know ${args[index]}`)
    }
    index += 1
  }
  return { publicKey: own, listenPort, peers }
}
