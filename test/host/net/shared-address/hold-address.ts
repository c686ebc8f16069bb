/** Holds a shared address in its network namespace, as the core would request. Prints each change as a JSON line. */
import { millis } from '../../../../src/core/base/ids.ts'
import { startSharedAddress } from '../../../../src/host/net/shared-address/shared-address.ts'

const [, , stateDirectory = '', address = '', isNew = ''] = process.argv
const LEASE_MS = 4_000
const RENEW_MS = 1_000

const shared = startSharedAddress({
  stateDirectory,
  bundledTools: stateDirectory,
  expected: null,
  log: () => undefined,
  onFacts: (facts) => console.log(JSON.stringify(facts)),
})
let number = 0
const renew = (): void => {
  number += 1
  shared.apply({
    number,
    address,
    hold: { until: millis(performance.now() + LEASE_MS) },
    isNew: isNew === 'new',
  })
}
renew()
setInterval(renew, RENEW_MS)
