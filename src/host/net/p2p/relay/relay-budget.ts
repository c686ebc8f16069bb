/** Limits relaying to a share of one CPU core, and serves waiting pairs of machines round-robin. */
import { RateLimit } from '../../../base/rate-limit.ts'
import { CpuCost } from './cpu-cost.ts'

/** The maximum number of connections that one relay carries. An idle connection costs a few kilobytes. */
export const RELAY_CONNECTIONS_MAX = 256
/** The CPU time per second that relaying may use. The rest is reserved for this machine's heartbeats and consensus. */
const CPU_MS_PER_SECOND = 500
const CPU_BURST_MS = 50
/**
 * The total CPU cost of relaying data, as a multiple of the time measured for sending it. Receiving the data costs
 * about as much as sending it, but cannot be measured.
 */
const CPU_COST_FACTOR = 2
/** The relay bandwidth guaranteed to each pair of machines, so that their heartbeats do not wait behind downloads. */
const GUARANTEED_BYTES_PER_SECOND = 16 * 1024
const GUARANTEED_BURST_BYTES = 128 * 1024

export interface RelayShare {
  /**
   * Charges relayed data to the relay's CPU budget. If this returns false, await {@link waitForBudget} before sending
   * more.
   */
  chargeData(bytes: number, sendingMs: number): boolean
  waitForBudget(): Promise<void>
  /** Whether the relay's CPU budget allows forwarding a datagram. If not, the caller drops the datagram. */
  mayForward(bytes: number): boolean
}

export class RelayBudget {
  readonly #cpuBudget = new RateLimit(CPU_MS_PER_SECOND, CPU_BURST_MS, performance.now())
  readonly #waitersByPair = new Map<string, (() => void)[]>()
  readonly #cost: CpuCost

  constructor(readCpuMs: () => number = threadCpuMs) {
    this.#cost = new CpuCost(readCpuMs)
  }

  share(pair: string): RelayShare {
    const guaranteedBytes = new RateLimit(
      GUARANTEED_BYTES_PER_SECOND,
      GUARANTEED_BURST_BYTES,
      performance.now(),
    )
    return {
      chargeData: (bytes, sendingMs) => {
        const now = performance.now()
        const debtMs = this.#cpuBudget.spend(sendingMs * CPU_COST_FACTOR, now)
        return guaranteedBytes.take(bytes, now) || (debtMs === 0 && this.#waitersByPair.size === 0)
      },
      waitForBudget: () =>
        new Promise((resolve) => {
          if (this.#waitersByPair.size === 0) this.#scheduleNextWaiter()
          this.#waitersByPair.set(pair, [...(this.#waitersByPair.get(pair) ?? []), resolve])
        }),
      mayForward: (bytes) => {
        const now = performance.now()
        const cost = this.#cost.recordDatagram(now)
        // `spend(0, now)` spends nothing, and returns how long the budget is still overdrawn.
        const mayPass = guaranteedBytes.take(bytes, now) || this.#cpuBudget.spend(0, now) === 0
        if (mayPass) this.#cpuBudget.spend(cost, now)
        return mayPass
      },
    }
  }

  #scheduleNextWaiter(): void {
    const debtMs = this.#cpuBudget.spend(0, performance.now())
    setTimeout(() => {
      const [oldestEntry] = this.#waitersByPair
      if (oldestEntry === undefined) return

      const [pair, [resume, ...otherWaiters]] = oldestEntry
      this.#waitersByPair.delete(pair)
      if (otherWaiters.length > 0) this.#waitersByPair.set(pair, otherWaiters)
      resume?.()
      if (this.#waitersByPair.size > 0) setImmediate(() => this.#scheduleNextWaiter())
    }, debtMs)
  }
}

function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1_000
}
