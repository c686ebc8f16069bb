import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { removeRecordedAddress } from '../../../../src/host/net/shared-address/address-record.ts'
import {
  AddressRenewals,
  nearbyAddresses,
  removeAddress,
  setAddress,
} from '../../../../src/host/net/shared-address/network-interface.ts'
import { startSharedAddress } from '../../../../src/host/net/shared-address/shared-address.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { fakePrograms } from '../fake-programs.ts'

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
    expect(nearbyAddresses(address, own).slice(0, 2)).toEqual([first, second])
  },
)

/** An `ip` that fails to delete addresses, and runs `show` for every query. */
const failingIp = (show: string): string =>
  `case "$*" in *delete*) echo 'Cannot allocate memory' >&2; exit 2 ;; *) ${show} ;; esac`
const listed = (ifname: string): string =>
  `echo '[{"ifname":"${ifname}","addr_info":[{"local":"192.0.2.9"}]}]'`

test.each([
  ['the address is still assigned', listed('eth0')],
  ['`ip` cannot list the addresses either', 'exit 1'],
])('a failure to remove the shared address is an error if %s', async (_, show) => {
  fakePrograms({ ip: failingIp(show) })
  await expect(removeAddress('192.0.2.9', 'eth0')).rejects.toThrow('Cannot allocate memory')
})

test.each([
  ['the address has expired', 'echo "[{}]"'],
  ['only another interface has the address', listed('eth1')],
])('a failure to remove the shared address is ignored if %s', async (_, show) => {
  fakePrograms({ ip: failingIp(show) })
  await expect(removeAddress('192.0.2.9', 'eth0')).resolves.toBeUndefined()
})

test('renewals of the shared address continue in a new `ip` process after the first has died', async () => {
  const calls = fakePrograms({ ip: 'read -r line; echo "$line" >>"$PATH/calls"; exit 1' })
  const renewals = new AddressRenewals()

  await eventually(() => {
    renewals.renew('192.0.2.9', 'eth0', 3)
    const renewed = calls().filter((line) =>
      line.startsWith('address replace 192.0.2.9/32 dev eth0 valid_lft 3'),
    )
    expect(renewed.length).toBeGreaterThan(1)
  })
  await renewals.stop()
})

test('an `ip` process that hangs is killed when renewals of the shared address stop', async () => {
  const calls = fakePrograms({ ip: 'echo $$ >>"$PATH/calls"; exec /bin/sleep 600' })
  const renewals = new AddressRenewals()
  renewals.renew('192.0.2.9', 'eth0', 3)
  await eventually(() => expect(calls()).toHaveLength(2))

  await renewals.stop()
  expect(() => process.kill(Number(calls()[1]), 0)).toThrow('ESRCH')
})

test('a permanent shared address that the daemon fails to remove stays recorded, so that a reset removes it', async () => {
  const stateDirectory = testDirectory()
  const record = putFile(join(stateDirectory, 'address.json'), '{"address":"192.0.2.9","card":"eth0"}')
  const failed = fakePrograms({ ip: failingIp(listed('eth0')) })
  const ignore = (): void => undefined
  const shared = startSharedAddress({
    stateDirectory,
    bundledTools: '',
    expectedAddress: null,
    log: ignore,
    onObservedState: ignore,
  })
  await shared.stop(false)
  // The daemon tries once when it starts, and once when it stops.
  expect(failed().filter((call) => call.includes('delete'))).toHaveLength(2)
  expect(existsSync(record)).toBe(true)

  const calls = fakePrograms({ ip: '' })
  expect(await removeRecordedAddress(stateDirectory)).toBe('192.0.2.9')
  expect(calls()).toEqual(['ip address delete 192.0.2.9/32 dev eth0'])
})

test('an IPv6 shared address is assigned even if ndisc_notify cannot be enabled', async () => {
  const calls = fakePrograms({ ip: '' })
  expect(await setAddress('2001:db8::9', 'missing0', 3)).toBeNull()
  expect(calls()).toEqual(['ip address replace 2001:db8::9/128 dev missing0 valid_lft 3 preferred_lft 0'])
})
