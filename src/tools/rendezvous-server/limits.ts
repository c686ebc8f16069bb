/** Defines the limits of a rendezvous server. Each limit is an option of `muster rendezvous`. */
import { KeyedRateLimits, RateLimit, widenRateLimitKey } from '../../host/base/rate-limit.ts'

/** The defaults fit 200 sites of three machines, with room to spare. */
export const DEFAULT_LIMITS = {
  maxMachines: 1_000,
  maxMachinesPerAddress: 64,
  maxMachinesPerCluster: 128,
  maxConnections: 1_024,
  /** The default is enough to relay between every pair of 16 machines, which takes 120 connections. */
  maxConnectionsPerSite: 128,
  maxConnectionsPerKey: 64,
  maxConnectionRate: 100,
  maxRelayRate: 2,
  maxMbits: 100,
  maxMbitsPerSite: 20,
}

export type Limits = Readonly<typeof DEFAULT_LIMITS>
export type LimitName = keyof Limits

/** Clients may use this many seconds of the connection rate at once, as `muster sites` does to query all sites. */
const BURST_SECONDS = 10
/** The fraction of the connection rate limit that each network gets in addition, and that no other network can use. */
const GUARANTEED_SHARE = 0.05
const GUARANTEED_BURST_SECONDS = 60

/** Returns a rate limiter for CPU-heavy requests. The limiter returns true if it admits a request from `address`. */
export function createConnectionLimiter({ maxConnectionRate: rate }: Limits): (address: string) => boolean {
  const sharedLimit = new RateLimit(rate, rate * BURST_SECONDS, performance.now())
  const guaranteedLimits = new KeyedRateLimits(
    rate * GUARANTEED_SHARE,
    rate * GUARANTEED_SHARE * GUARANTEED_BURST_SECONDS,
  )
  return (address) =>
    guaranteedLimits.take(widenRateLimitKey(address), performance.now()) ||
    sharedLimit.take(1, performance.now())
}

export const limitFlagName = (name: string): string => `--${name.replace(/[A-Z]/g, '-$&').toLowerCase()}`

/** Logs that a limit was reached, and returns the limit's name and value for the client. */
export type ReportLimit = (name: LimitName) => string

const WARNING_INTERVAL_MS = 60_000

export function createLimitReporter(limits: Limits, warn: (message: string) => void): ReportLimit {
  const warnedAt = new Map<LimitName, number>()
  return (name) => {
    const limit = `${limitFlagName(name)} ${limits[name]}`
    if (performance.now() - (warnedAt.get(name) ?? -WARNING_INTERVAL_MS) >= WARNING_INTERVAL_MS) {
      warnedAt.set(name, performance.now())
      warn(`refused a client because of the limit ${limit}`)
    }
    return limit
  }
}
