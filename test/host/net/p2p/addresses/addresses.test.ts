import { multiaddr } from '@multiformats/multiaddr'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  dialableAddresses,
  formatAddress,
  isInCidr,
  isOnLocalNetwork,
  parseAddress,
  peerIdOf,
  readMultiaddr,
  withoutPeerId,
} from '../../../../../src/host/net/p2p/addresses/addresses.ts'
import { NetworkError } from '../../../../../src/host/net/p2p/errors.ts'

const ID = '12D3KooWLPwjdiBPdzh6tbB21ZBoCxPfxhzf64Thaaz1ZHTBrj9R'
const port = fc.integer({ min: 0, max: 65_535 })

const codeOf = (text: string): string => {
  try {
    return parseAddress(text).toString()
  } catch (error) {
    if (error instanceof NetworkError) return error.code
    throw error
  }
}

describe('peer addresses', () => {
  it('can be written as IP addresses, host names or libp2p multiaddrs', () => {
    expect(codeOf('10.0.0.9')).toBe('/ip4/10.0.0.9/tcp/7946')
    expect(codeOf('10.0.0.9:80')).toBe('/ip4/10.0.0.9/tcp/80')
    expect(codeOf('fd00::9')).toBe('/ip6/fd00::9/tcp/7946')
    expect(codeOf('[fd00::9]:80')).toBe('/ip6/fd00::9/tcp/80')
    expect(codeOf('box-3.shop')).toBe('/dns/box-3.shop/tcp/7946')
    expect(codeOf('box-3.shop:80')).toBe('/dns/box-3.shop/tcp/80')
    expect(codeOf('node_1')).toBe('/dns/node_1/tcp/7946')
    expect(codeOf(`/ip4/10.0.0.9/tcp/80/p2p/${ID}`)).toBe(`/ip4/10.0.0.9/tcp/80/p2p/${ID}`)
  })

  it.each([
    ['zero length', ''],
    ['only three octets', '10.0.0'],
    ['an octet above 255', '10.0.0.256'],
    ['a port out of range', '10.0.0.9:70000'],
    ['no port after the colon', '10.0.0.9:'],
    ['a non-numeric port', 'host:name'],
    ['IPv4 in brackets', '[10.0.0.9]:80'],
    ['an unclosed bracket', '[fd00::9'],
    ['a space', 'two words'],
    ['a leading hyphen', '-box'],
    ['a URL scheme', 'http://box'],
    ['multiaddr syntax but no port', '/ip4/10.0.0.9'],
    ['an unsupported transport', '/ip4/10.0.0.9/udp/80/quic-v1'],
    ['an invalid peer ID', '/ip4/10.0.0.9/tcp/80/p2p/nobody'],
    ['too many characters for a host name', 'x'.repeat(300)],
  ])('are rejected as invalid if the text has %s', (_, input) => {
    expect(codeOf(input)).toBe('MUSTER_E_ADDRESS')
  })

  it('keep their IP address and port after being formatted and parsed again', async () => {
    const ip = fc.oneof(
      fc.ipV4(),
      fc.ipV6().filter((input) => !input.includes('.')),
    )
    await fc.assert(
      fc.property(ip, port, (input, number) => {
        const written = input.includes(':') ? `[${input}]:${number}` : `${input}:${number}`
        const address = parseAddress(written)
        expect(parseAddress(formatAddress(address)).equals(address)).toBe(true)
        expect(readMultiaddr(address.toString())?.equals(address)).toBe(true)
      }),
    )
  })

  it('either parse or fail with MUSTER_E_ADDRESS if the input is random text', async () => {
    const input = fc.oneof(
      fc.string({ maxLength: 80 }),
      fc.string({ maxLength: 80, unit: fc.constantFrom(...'0189.:[]/abz-_%ip4tcp6') }),
    )
    await fc.assert(
      fc.property(input, (written) => {
        expect(codeOf(written)).toMatch(/^(\/|MUSTER_E_ADDRESS$)/)
        expect(() => readMultiaddr(written)).not.toThrow()
      }),
    )
  })

  it('keep their IP address and port when the peer ID is removed from the multiaddr', async () => {
    await fc.assert(
      fc.property(fc.ipV4(), port, (ip, number) => {
        const plain = multiaddr(`/ip4/${ip}/tcp/${number}`)
        const full = plain.encapsulate(`/p2p/${ID}`)
        expect(peerIdOf(full)).toBe(ID)
        expect(withoutPeerId(full).equals(plain)).toBe(true)
        expect(withoutPeerId(plain).equals(plain)).toBe(true)
      }),
    )
  })

  it('are never announced if they are mesh addresses, and link-local or loopback addresses are announced only by a machine without a LAN address', () => {
    const addresses = ['127.0.0.1', '10.86.0.4', 'fe80::5', '169.254.3.3', '192.168.1.5'].map((ip) =>
      parseAddress(ip),
    )
    const isMesh = (ip: string): boolean => isInCidr(ip, '10.86.0.0/16')
    expect(dialableAddresses(addresses, isMesh).map(formatAddress)).toEqual(['192.168.1.5:7946'])
    expect(dialableAddresses(addresses.slice(0, 4), isMesh).map(formatAddress)).toEqual(['169.254.3.3:7946'])
    expect(dialableAddresses(addresses.slice(0, 3), isMesh).map(formatAddress)).toEqual(['127.0.0.1:7946'])
    expect(isInCidr('::ffff:10.86.0.4', '10.86.0.0/16')).toBe(true)
    expect(isInCidr('fd00::1', '10.86.0.0/16')).toBe(false)
    expect(isOnLocalNetwork('127.0.0.9')).toBe(true)
    expect(isOnLocalNetwork('127.0.0.9%eth0.100')).toBe(true)
    expect(isOnLocalNetwork('203.0.113.9')).toBe(false)
  })
})
