/** The planted bugs of the shared address: rules 12 and 31. */
import type { Mutant } from './mutant.ts'

export const addressMutants: readonly Mutant[] = [
  {
    seedKind: 'address',
    name: 'address: a voter promises the address to two servers',
    schedule: 'address-the-lease-is-timed-from-the-response-and-lasts-twice-as-long',
    file: 'shared-address/lease.ts',
    from: "    if (!yieldsTo(state, from, request) || !mayGrant(step, request)) return 'taken'\n",
    to: '',
  },
  {
    seedKind: 'address',
    name: 'address: a voter’s promise expires before the lease',
    schedule: 'address-the-lease-is-timed-from-the-response-and-lasts-twice-as-long',
    file: 'shared-address/lease.ts',
    from: '  const until = deadlineAfter(step, ADDRESS_PROMISE_DURATION_MS)\n',
    to: '  const until = deadlineAfter(step, ADDRESS_LEASE_DURATION_MS / 2)\n',
  },
  {
    seedKind: 'address',
    name: 'address: the lease is timed from the response, and lasts twice as long',
    file: 'shared-address/lease.ts',
    from: '    leaseState.heldUntil = millis(Math.max(leaseStart + ADDRESS_LEASE_DURATION_MS, leaseState.heldUntil ?? 0))\n',
    to: '    leaseState.heldUntil = millis(now + 2 * ADDRESS_LEASE_DURATION_MS)\n',
  },
  {
    seedKind: 'address',
    name: 'address: a restarted voter forgets its promise',
    file: 'shared-address/lease.ts',
    from: '(holds || mayGrantNewLease(step.state, step.now))',
    to: '(holds || true)',
  },
  {
    seedKind: 'address',
    name: 'address: the release is announced before the address is removed',
    file: 'shared-address/lease.ts',
    from: '(leaseState.observed?.done ?? 0) >= leaseState.dropping',
    to: '(leaseState.observed?.done ?? 0) >= 0',
  },
  {
    seedKind: 'address',
    name: 'address: the lease holder yields to another server',
    schedule: 'address-the-lease-is-timed-from-the-response-and-lasts-twice-as-long',
    file: 'shared-address/lease.ts',
    from: 'promise?.to === id && heldUntil === null && dropping === null && hasPriority',
    to: 'promise?.to === id && hasPriority',
  },
  {
    seedKind: 'address',
    name: 'address: an unreachable holder keeps the address',
    file: 'shared-address/lease.ts',
    from: 'const isPromiseActive = promise !== null && now < promise.until',
    to: 'const isPromiseActive = promise !== null',
  },
  {
    seedKind: 'address',
    name: 'address: a server keeps the address while it is removed',
    file: 'shared-address/lease.ts',
    from: "    case 'remove':\n      return true\n",
    to: "    case 'remove':\n      return false\n",
  },
]
