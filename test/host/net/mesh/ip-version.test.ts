import { expect, it } from 'vitest'
import { haveCommonIpVersion } from '../../../../src/host/net/mesh/ip-version.ts'

it.for<[string, string[], string[], boolean]>([
  ['both have IPv4', ['192.0.2.1:51871'], ['198.51.100.2', 'fe80::1%eth0'], true],
  ['one is dual-stack', ['192.0.2.1:51871', '[2001:db8::1]:51871'], ['2001:db8::2'], true],
  ['no usable endpoint of the other machine is known', [], ['192.168.1.10'], true],
  [
    'one has only IPv4 and the other only IPv6',
    ['192.0.2.1:51871'],
    ['::1', '127.0.0.1', '2001:db8::2'],
    false,
  ],
  [
    'one has only public IPv6 and the other’s only IPv6 address is private (ULA)',
    ['[2001:db8::1]:51871'],
    ['fd12::2', '10.0.0.2'],
    false,
  ],
  [
    'one is IPv4-only and the other’s only IPv4 address is link-local',
    ['192.0.2.1:51871'],
    ['169.254.7.7', '2001:db8::2'],
    false,
  ],
])('the check whether two machines share an IP version returns $3 if %s', ([, endpoints, own, expected]) => {
  expect(haveCommonIpVersion(endpoints, own)).toBe(expected)
})
