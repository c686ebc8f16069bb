/**
 * Limits what a rendezvous server relays for its anonymous clients: in total, per room (group of
 * peers) and per client address.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { RateLimit } from '../../host/base/rate-limit.ts'
import { RELAYED_MAX, type RelayShare } from '../../host/net/p2p/relay/relay-budget.ts'

/**
 * The limit on relayed connections per room (group of peers) and per client IP address. For scale, connecting every
 * pair of 16 machines takes 120 connections.
 */
const RELAYED_EACH_MAX = RELAYED_MAX / 2
/** The bandwidth limits: 100 Mbit/s in total, and 20 Mbit/s per room or client address. */
const BYTES_PER_SECOND = 12_500_000
const BYTES_PER_SECOND_EACH = 2_500_000
const BURST_SECONDS = 2
/**
 * The bandwidth that each relayed connection gets even when the shared limits are used up. Otherwise large downloads
 * could block other connections' heartbeats and consensus votes.
 */
const GUARANTEED_BYTES_PER_SECOND = 4 * 1024
const GUARANTEED_BURST = 64 * 1024

export class RelayQuotas {
  readonly #all = new RateLimit(BYTES_PER_SECOND, BYTES_PER_SECOND * BURST_SECONDS, performance.now())
  readonly #each = new Map<string, RateLimit>()
  readonly #relayed = new Set<RelayQuota>()

  take(names: readonly string[], now: number): RelayQuota | null {
    const countOf = (name: string): number =>
      [...this.#relayed].filter((quota) => quota.names.includes(name)).length
    if (this.#relayed.size >= RELAYED_MAX || names.some((name) => countOf(name) >= RELAYED_EACH_MAX))
      return null
    for (const [name, budget] of this.#each)
      if (budget.isFull(now) && countOf(name) === 0) this.#each.delete(name)
    const budgets = names.map((name) => {
      const budget = this.#each.get(name) ?? newBudget(now)
      this.#each.set(name, budget)
      return budget
    })
    const quota = new RelayQuota(names, [this.#all, ...budgets])
    this.#relayed.add(quota)
    return quota
  }

  giveBack(quota: RelayQuota): void {
    this.#relayed.delete(quota)
  }
}

const newBudget = (now: number): RateLimit =>
  new RateLimit(BYTES_PER_SECOND_EACH, BYTES_PER_SECOND_EACH * BURST_SECONDS, now)

export class RelayQuota implements RelayShare {
  readonly names: readonly string[]
  readonly #budgets: readonly RateLimit[]
  readonly #own = new RateLimit(GUARANTEED_BYTES_PER_SECOND, GUARANTEED_BURST, performance.now())
  passedAt = performance.now()

  constructor(names: readonly string[], budgets: readonly RateLimit[]) {
    this.names = names
    this.#budgets = budgets
  }

  passed(bytes: number): boolean {
    const now = performance.now()
    this.passedAt = now
    return this.#own.take(bytes, now) || this.#debtMs(bytes, now) === 0
  }

  async waitForBudget(): Promise<void> {
    await sleep(this.#debtMs(0, performance.now()))
  }

  mayPass(bytes: number): boolean {
    const now = performance.now()
    this.passedAt = now
    if (this.#own.take(bytes, now)) return true
    const mayPass = this.#debtMs(0, now) === 0
    if (mayPass) this.#debtMs(bytes, now)
    return mayPass
  }

  #debtMs(bytes: number, now: number): number {
    return Math.max(...this.#budgets.map((budget) => budget.spend(bytes, now)))
  }
}
