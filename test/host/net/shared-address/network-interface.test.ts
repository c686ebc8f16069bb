import { expect, test } from 'vitest'
import { neighboursOf } from '../../../../src/host/net/shared-address/network-interface.ts'

test.each([
  ['in a /24 network', '192.0.2.10', ['192.0.2.20/24'], '192.0.2.9', '192.0.2.11'],
  ['at the beginning of a small network', '192.0.2.65', ['192.0.2.70/26'], '192.0.2.66', '192.0.2.67'],
  ['at the end of a small network', '192.0.2.126', ['192.0.2.70/26'], '192.0.2.125', '192.0.2.124'],
  ['10.1.1.0 in a /16 network, next to 10.1.0.255', '10.1.1.0', ['10.1.7.7/16'], '10.1.0.255', '10.1.1.1'],
  [
    'already assigned to the interface as a /32',
    '10.1.1.0',
    ['10.1.1.0/32', '10.1.7.7/16'],
    '10.1.0.255',
    '10.1.1.1',
  ],
])(
  'the ARP requests that announce the shared address target the nearest IPs in its subnet, given a shared address that is %s',
  (_where, address, own, first, second) => {
    expect(neighboursOf(address, own).slice(0, 2)).toEqual([first, second])
  },
)
