import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { KeyedRateLimits, RateLimit, rateLimitKey } from '../../../src/host/base/rate-limit.ts'

describe('a token bucket', () => {
  it('never grants more tokens than the burst size plus the tokens refilled over the elapsed time', async () => {
    const steps = fc.array(fc.record({ wait: fc.nat(2_000), amount: fc.integer({ min: 1, max: 50 }) }))
    await fc.assert(
      fc.property(steps, (taken) => {
        const budget = new RateLimit(100, 200, 0)
        let now = 0
        let passed = 0
        for (const { wait, amount } of taken) {
          now += wait
          if (budget.take(amount, now)) passed += amount
          expect(passed).toBeLessThanOrEqual(200 + now / 10 + 1e-6)
        }
      }),
    )
  })

  it('reports a waiting time if a caller spends more tokens than are available, and refuses requests during that time', () => {
    const budget = new RateLimit(100, 200, 0)
    const debtMs = budget.spend(500, 0)
    expect(debtMs).toBe(3_000)
    expect(budget.take(1, debtMs - 1)).toBe(false)
    expect(budget.spend(0, debtMs)).toBe(0)
    expect(budget.isFull(debtMs + 2_000)).toBe(true)
  })
})

describe('the rate-limit key of a client', () => {
  it('is the same for IPv6 addresses with the same network prefix, regardless of the zone ID', () => {
    for (const zone of ['', '%eth0', '%br-lan', '%eth0.20', '%my_lan'])
      expect(rateLimitKey(`fe80::1${zone}`)).toBe(rateLimitKey('fe80::2'))
    expect(rateLimitKey('2001:db8::1')).not.toBe(rateLimitKey('fe80::1'))
  })

  it('is the client’s IPv4 address, even if that address is given in IPv4-mapped IPv6 form', () => {
    expect(rateLimitKey('192.0.2.7')).toBe('192.0.2.7')
    expect(rateLimitKey('::ffff:192.0.2.7')).toBe('192.0.2.7')
  })

  it('is shared by all clients with an unknown address', () => {
    expect(rateLimitKey('')).toBe('')
  })
})

it('the per-sender rate limiter still enforces its limit on a new sender after requests from 5,000 other senders', () => {
  const limits = new KeyedRateLimits(1, 2)
  for (let sender = 0; sender < 5_000; sender += 1) limits.take(String(sender), 0)
  expect([1, 2, 3].map(() => limits.take('busy', 0))).toEqual([true, true, false])
})
