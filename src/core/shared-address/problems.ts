/** Reports problems with the cluster's shared address (virtual IP). */
import type { Millis } from '../base/ids.ts'
import { ipv4ToNumber } from '../base/ipv4.ts'
import type { HostProblem } from '../base/problem.ts'
import { planOf } from '../consensus/voters.ts'
import { presentRecords } from '../gossip/gossip.ts'
import { isServer } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

export function addressProblems(state: NodeState, now: Millis): HostProblem[] {
  const plan = planOf(state)
  const address = plan?.settings.address
  if (plan === null || address === undefined || !isServer(plan, state.id)) return []

  const { observed } = state.address
  return [
    ...(observed?.problems ?? []),
    ...(observed?.isLeased === true ? dhcpPoolNote(state, address, now) : []),
  ]
}

/**
 * Notes that the cluster's virtual IP lies between two DHCP-assigned addresses, and so probably in the DHCP pool. This
 * is no warning, because the owner may have excluded the address from the pool.
 */
function dhcpPoolNote(state: NodeState, address: string, now: Millis): HostProblem[] {
  // An IPv6 address converts to NaN, so it never causes a note. That is intended: IPv6 addresses are not assigned
  // sequentially, so the neighbouring addresses say nothing about the DHCP pool.
  const sharedNumber = ipv4ToNumber(address)
  const lanAddresses = presentRecords(state, now).flatMap(({ claim }) => claim.lanAddress ?? [])
  const addressesBelow = lanAddresses.filter((lanAddress) => ipv4ToNumber(lanAddress) < sharedNumber)
  const addressesAbove = lanAddresses.filter((lanAddress) => ipv4ToNumber(lanAddress) > sharedNumber)

  const low = nearestAddress(addressesBelow, sharedNumber)
  const high = nearestAddress(addressesAbove, sharedNumber)
  if (
    low === undefined ||
    high === undefined ||
    ipv4ToNumber(high) - ipv4ToNumber(low) > DHCP_POOL_SIZE_MAX
  ) {
    return []
  }

  return [
    {
      code: 'address.dhcp',
      message: `the shared address ${address} lies between ${low} and ${high}, which were leased by a DHCP server: that server may assign the shared address to another machine`,
      hint: 'exclude the address from the DHCP server’s range, or choose another one with `muster config set address IP`',
    },
  ]
}

/** Two addresses are assumed to be in the same DHCP pool only if they are at most a /24 apart. */
const DHCP_POOL_SIZE_MAX = 256

const nearestAddress = (lanAddresses: readonly string[], sharedNumber: number): string | undefined =>
  lanAddresses.toSorted(
    (a, b) => Math.abs(ipv4ToNumber(a) - sharedNumber) - Math.abs(ipv4ToNumber(b) - sharedNumber),
  )[0]
