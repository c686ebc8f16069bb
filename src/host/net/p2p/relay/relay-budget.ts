/** Limits how much a member relays, to a share of one CPU core. Pairs of machines take turns. */
import { RateLimit } from '../../../base/rate-limit.ts'
import { CpuCost } from './cpu-cost.ts'

/** An idle one costs some kilobytes. */
export const RELAYED_MAX = 256
/** CPU time; the relay's own heartbeats and votes need the rest. */
const WORK_MS_PER_SECOND = 500
const WORK_MS_AT_ONCE = 50
/** Receiving costs as much, but cannot be measured. */
const WORK_PER_SENDING = 2
/** Always allowed, or heartbeats and votes would wait behind downloads. */
const OWN_BYTES_PER_SECOND = 16 * 1024
const OWN_BURST = 128 * 1024

export interface RelayShare {
  /** @returns whether more may follow at once; else after the next {@link turn} */
  passed(bytes: number, sendingMs: number): boolean
  turn(): Promise<void>
  /** Otherwise it is dropped, and its sender slows down. */
  mayPass(bytes: number): boolean
}

export class RelayBudget {
  readonly #work = new RateLimit(WORK_MS_PER_SECOND, WORK_MS_AT_ONCE, performance.now())
  readonly #waiting = new Map<string, (() => void)[]>()
  readonly #price: CpuCost

  constructor(spentMs: () => number = threadMs) {
    this.#price = new CpuCost(spentMs)
  }

  share(pair: string): RelayShare {
    const own = new RateLimit(OWN_BYTES_PER_SECOND, OWN_BURST, performance.now())
    return {
      passed: (bytes, sendingMs) => {
        const now = performance.now()
        const debtMs = this.#work.spend(sendingMs * WORK_PER_SENDING, now)
        return own.take(bytes, now) || (debtMs === 0 && this.#waiting.size === 0)
      },
      turn: () =>
        new Promise((resolve) => {
          if (this.#waiting.size === 0) this.#next()
          this.#waiting.set(pair, [...(this.#waiting.get(pair) ?? []), resolve])
        }),
      mayPass: (bytes) => {
        const now = performance.now()
        const price = this.#price.next(now)
        const mayPass = own.take(bytes, now) || this.#work.spend(0, now) === 0
        if (mayPass) this.#work.spend(price, now)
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
