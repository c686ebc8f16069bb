import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  isPrivateRange,
  kubernetesOverlapError,
  meshCidrError,
  rangesOverlap,
} from '../../src/config/cluster/mesh-range.ts'

describe('mesh CIDR validation', () => {
  it.each([
    '10.86.0.0/16',
    '10.128.0.0/9',
    '172.20.0.0/16',
    '192.168.77.0/24',
    '100.64.0.0/10',
    '10.44.0.0/14',
  ])('accepts the private range %s', (cidr) => {
    expect(meshCidrError(cidr)).toBeNull()
    expect(isPrivateRange(cidr)).toBe(true)
  })

  it.each([
    ['an address without a prefix length', '10.86.0.0', /^must be an IPv4 prefix/],
    ['an IPv6 range', 'fd00::/8', /^must be an IPv4 prefix/],
    ['an impossible prefix length', '10.86.0.0/33', /^must be an IPv4 prefix/],
    ['an address with only three octets', '10.86.0/16', /^must be an IPv4 prefix/],
    ['an address with a hexadecimal octet', '0x0a.86.0.0/16', /^must be an IPv4 prefix/],
    ['a range smaller than a /24', '10.86.0.0/25', /^must be a prefix from \/8 to \/24, not \/25$/],
    ['a range larger than a /8', '8.0.0.0/7', /^must be a prefix from \/8 to \/24, not \/7$/],
    ['a range with host bits set', '10.86.1.0/16', /^must begin with its network address: 10\.86\.0\.0\/16$/],
    ['a loopback range', '127.0.0.0/8', /^overlaps with 127\.0\.0\.0\/8/],
    ['a link-local range', '169.254.7.0/24', /^overlaps with 169\.254\.0\.0\/16/],
    ['a multicast range', '224.1.0.0/16', /^overlaps with 224\.0\.0\.0\/4/],
  ])('rejects %s, such as %s', (_label, cidr, error) => {
    expect(meshCidrError(cidr)).toMatch(error)
  })

  it.each([
    ['10.0.0.0/8', /^overlaps with 10\.42\.0\.0\/16, which Kubernetes uses for pods/],
    ['10.42.0.0/16', /^overlaps with 10\.42\.0\.0\/16/],
    ['10.43.128.0/24', /^overlaps with 10\.43\.0\.0\/16, which Kubernetes uses for services/],
    ['10.40.0.0/14', /^overlaps with 10\.42\.0\.0\/16/],
  ])(
    'rejects %s for a Kubernetes cluster, because that range overlaps the default pod or service range',
    (cidr, error) => {
      expect(meshCidrError(cidr)).toBeNull()
      expect(kubernetesOverlapError(cidr)).toMatch(error)
      expect(kubernetesOverlapError('10.86.0.0/16')).toBeNull()
    },
  )

  it('finds that an IPv4 range overlaps itself, its subnets and its supernets, but not an adjacent range or an IPv6 range', () => {
    expect(rangesOverlap('10.86.0.0/16', '10.86.3.0/24')).toBe(true)
    expect(rangesOverlap('10.86.3.0/24', '10.86.0.0/16')).toBe(true)
    expect(rangesOverlap('10.86.3.7/32', '10.86.3.7/32')).toBe(true)
    expect(rangesOverlap('10.86.0.0/16', '10.87.0.0/16')).toBe(false)
    expect(rangesOverlap('10.86.0.0/16', 'fd00::/8')).toBe(false)
  })

  it('classifies a range as private only if every address in the range is private', () => {
    expect(meshCidrError('172.0.0.0/8')).toBeNull()
    expect(isPrivateRange('172.0.0.0/8')).toBe(false)
    expect(isPrivateRange('8.8.0.0/16')).toBe(false)
  })

  it('does not throw on arbitrary text, and accepts only canonical IPv4 ranges from /8 to /24', async () => {
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.string(),
          fc.tuple(fc.ipV4(), fc.integer({ min: 0, max: 40 })).map(([ip, bits]) => `${ip}/${bits}`),
        ),
        (text) => {
          if (meshCidrError(text) !== null) return
          expect(text).toMatch(/^[1-9]\d{0,2}\.\d{1,3}\.\d{1,3}\.0\/([89]|1\d|2[0-4])$/)
        },
      ),
    )
  })
})
