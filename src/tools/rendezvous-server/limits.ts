/** Defines the limits of a rendezvous server. Each limit is an option of `muster rendezvous`. */
import { KeyedRateLimits } from '../../host/base/rate-limit.ts'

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
  maxMbits: 100,
  maxMbitsPerSite: 20,
}

export type Limits = Readonly<typeof DEFAULT_LIMITS>
export type LimitName = keyof Limits

/** A client may use this many seconds of its connection rate at once, as `muster sites` does to query all sites. */
const BURST_SECONDS = 10

export const connectionRates = ({ maxConnectionRate }: Limits): KeyedRateLimits =>
  new KeyedRateLimits(maxConnectionRate, maxConnectionRate * BURST_SECONDS)

export const flagOf = (name: string): string => `--${name.replace(/[A-Z]/g, '-$&').toLowerCase()}`

/** Logs that a limit was reached, and returns the limit's name and value for the client. */
export type Refuse = (name: LimitName) => string

const REPEAT_MS = 60_000

export function refusalsOf(limits: Limits, warn: (message: string) => void): Refuse {
  const warnedAt = new Map<LimitName, number>()
  return (name) => {
    const limit = `${flagOf(name)} ${limits[name]}`
    if (performance.now() - (warnedAt.get(name) ?? -REPEAT_MS) >= REPEAT_MS) {
      warnedAt.set(name, performance.now())
      warn(`refused a client because of the limit ${limit}`)
    }
    return limit
  }
}
