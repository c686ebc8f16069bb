/**
 * Holds a shared address in its network namespace, as the core would request. Prints each change as a JSON line. Each
 * line of standard input is a JSON object that overrides fields of the desired state.
 */
import { createInterface } from 'node:readline'
import { millis } from '../../../../src/core/base/ids.ts'
import type { AddressSpec } from '../../../../src/core/plan/specs.ts'
import { startSharedAddress } from '../../../../src/host/net/shared-address/shared-address.ts'

const [, , stateDirectory = '', address = '', isNew = ''] = process.argv
const LEASE_MS = 4_000
const RENEW_MS = 1_000

const shared = startSharedAddress({
  stateDirectory,
  bundledTools: stateDirectory,
  expectedAddress: null,
  log: () => undefined,
  onObservedState: (facts) => console.log(JSON.stringify(facts)),
})
let number = 0
let overrides: Partial<AddressSpec> = {}
const renew = (): void => {
  number += 1
  shared.apply({
    number,
    address,
    hold: { until: millis(performance.now() + LEASE_MS) },
    isNew: isNew === 'new',
    ...overrides,
  })
}
renew()
setInterval(renew, RENEW_MS)
createInterface({ input: process.stdin }).on('line', (line) => {
  overrides = JSON.parse(line)
  renew()
})
