/** Limits relaying to a share of one CPU core, and serves waiting pairs of machines round-robin. */
import { RateLimit } from '../../../base/rate-limit.ts'
import { CpuCost } from './cpu-cost.ts'

/** The maximum number of connections that one relay carries. An idle connection costs a few kilobytes. */
export const RELAYED_MAX = 256
/** The CPU time per second that relaying may use. The rest is reserved for this machine's heartbeats and consensus. */
const WORK_MS_PER_SECOND = 500
const WORK_MS_AT_ONCE = 50
/**
 * The total CPU cost of relaying data, as a multiple of the time measured for sending it. Receiving the data costs
 * about as much as sending it, but cannot be measured.
 */
const WORK_PER_SENDING = 2
/** The relay bandwidth guaranteed to each pair of machines, so that their heartbeats do not wait behind downloads. */
const GUARANTEED_BYTES_PER_SECOND = 16 * 1024
const GUARANTEED_BURST = 128 * 1024

export interface RelayShare {
  /** Charges relayed data to the relay's CPU budget. If this returns false, await {@link waitForBudget} before sending more. */
  passed(bytes: number, sendingMs: number): boolean
  waitForBudget(): Promise<void>
  /** Whether the relay's CPU budget allows forwarding a datagram. If not, the caller drops the datagram. */
  mayPass(bytes: number): boolean
}

export class RelayBudget {
  readonly #work = new RateLimit(WORK_MS_PER_SECOND, WORK_MS_AT_ONCE, performance.now())
  readonly #waiting = new Map<string, (() => void)[]>()
  readonly #cost: CpuCost

  constructor(spentMs: () => number = threadMs) {
    this.#cost = new CpuCost(spentMs)
  }

  share(pair: string): RelayShare {
    const own = new RateLimit(GUARANTEED_BYTES_PER_SECOND, GUARANTEED_BURST, performance.now())
    return {
      passed: (bytes, sendingMs) => {
        const now = performance.now()
        const debtMs = this.#work.spend(sendingMs * WORK_PER_SENDING, now)
        return own.take(bytes, now) || (debtMs === 0 && this.#waiting.size === 0)
      },
      waitForBudget: () =>
        new Promise((resolve) => {
          if (this.#waiting.size === 0) this.#next()
          this.#waiting.set(pair, [...(this.#waiting.get(pair) ?? []), resolve])
        }),
      mayPass: (bytes) => {
        const now = performance.now()
        const cost = this.#cost.next(now)
        const mayPass = own.take(bytes, now) || this.#work.spend(0, now) === 0
        if (mayPass) this.#work.spend(cost, now)
        return mayPass
      },
    }
  }

  #next(): void {
    const debtMs = this.#work.spend(0, performance.now())
    setTimeout(() => {
      const [first] = this.#waiting
      if (first === undefined) return
      const [pair, [go, ...rest]] = first
      this.#waiting.delete(pair)
      if (rest.length > 0) this.#waiting.set(pair, rest)
      go?.()
      if (this.#waiting.size > 0) setImmediate(() => this.#next())
    }, debtMs)
  }
}

function threadMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1_000
}
