import { expect, it } from 'vitest'
import { haveCommonIpVersion } from '../../../../src/host/net/mesh/ip-version.ts'

it.for<[string, string[], string[], boolean]>([
  ['both have IPv4', ['192.0.2.1:51871'], ['198.51.100.2', 'fe80::1%eth0'], true],
  ['one has both', ['192.0.2.1:51871', '[2001:db8::1]:51871'], ['2001:db8::2'], true],
  ['the other’s addresses are all taken here, too', [], ['192.168.1.10'], true],
  ['one has IPv4 alone, the other IPv6', ['192.0.2.1:51871'], ['::1', '127.0.0.1', '2001:db8::2'], false],
  [
    'a router gave one fd00::/8 without a provider for it',
    ['[2001:db8::1]:51871'],
    ['fd12::2', '10.0.0.2'],
    false,
  ],
  ['one gave itself an address of IPv4', ['192.0.2.1:51871'], ['169.254.7.7', '2001:db8::2'], false],
])('haveCommonIpVersion gives the right result when %s', ([, endpoints, own, expected]) => {
  expect(haveCommonIpVersion(endpoints, own)).toBe(expected)
})
