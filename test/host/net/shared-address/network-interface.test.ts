import { expect, test } from 'vitest'
import { neighboursOf } from '../../../../src/host/net/shared-address/network-interface.ts'

test.each([
  ['in a /24 network', '192.0.2.10', ['192.0.2.20/24'], '192.0.2.9', '192.0.2.11'],
  ['the first host of a /26 network', '192.0.2.65', ['192.0.2.70/26'], '192.0.2.66', '192.0.2.67'],
  ['the last host of a /26 network', '192.0.2.126', ['192.0.2.70/26'], '192.0.2.125', '192.0.2.124'],
  ['a host address that ends in .0 in a /16 network', '10.1.1.0', ['10.1.7.7/16'], '10.1.0.255', '10.1.1.1'],
  [
    'already assigned to the interface as a /32',
    '10.1.1.0',
    ['10.1.1.0/32', '10.1.7.7/16'],
    '10.1.0.255',
    '10.1.1.1',
  ],
])(
  'a server announces the shared address with ARP requests for the numerically closest IPs in the subnet, if the address is %s',
  (_where, address, own, first, second) => {
    expect(neighboursOf(address, own).slice(0, 2)).toEqual([first, second])
  },
)
