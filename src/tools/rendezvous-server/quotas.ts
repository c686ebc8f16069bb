/**
 * Limits what a rendezvous server relays for its anonymous clients: in total, per relay group (the machines of one
 * cluster) and per client address.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeId } from '../../core/base/ids.ts'
import { MultiMap } from '../../host/base/multi-map.ts'
import { RateLimit } from '../../host/base/rate-limit.ts'
import type { RelayShare } from '../../host/net/p2p/relay/relay-budget.ts'
import type { LimitName, Limits, ReportLimit } from './limits.ts'

/** The rendezvous server's limits, which apply both to traffic between machines and to operators' connections. */
export interface RelayPolicy {
  readonly limits: Limits
  readonly quotas: RelayQuotas
  readonly reportLimit: ReportLimit
  /** The keys from `--operator`. The servers that these keys connect to do not share limits with other servers. */
  readonly operators: readonly NodeId[]
}

const BYTES_PER_MBIT = 125_000
const BURST_SECONDS = 2
/**
 * The bandwidth that each relayed connection gets even when the shared limits are used up. Otherwise large downloads
 * could block other connections' heartbeats and consensus votes.
 */
const GUARANTEED_BYTES_PER_SECOND = 4 * 1024
const GUARANTEED_BURST_BYTES = 64 * 1024

export class RelayQuotas {
  readonly #limits: Limits
  readonly #totalBudget: RateLimit
  readonly #budgetsByName = new Map<string, RateLimit>()
  readonly #activeQuotas = new Set<RelayQuota>()
  readonly #quotasByName = new MultiMap<RelayQuota>()

  constructor(limits: Limits) {
    this.#limits = limits
    this.#totalBudget = newBudget(limits.maxMbits, performance.now())
  }

  /** Returns the limit that one more connection would exceed, or null. `names` are the clusters and IPs to charge. */
  exceededLimit(names: readonly string[]): LimitName | null {
    if (this.#activeQuotas.size >= this.#limits.maxConnections) return 'maxConnections'
    return names.some((name) => this.#quotasByName.get(name).size >= this.#limits.maxConnectionsPerSite)
      ? 'maxConnectionsPerSite'
      : null
  }

  acquire(names: readonly string[], now: number): RelayQuota {
    for (const [name, budget] of this.#budgetsByName) {
      if (budget.isFull(now) && this.#quotasByName.get(name).size === 0) this.#budgetsByName.delete(name)
    }

    const budgets = names.map((name) => {
      const budget = this.#budgetsByName.get(name) ?? newBudget(this.#limits.maxMbitsPerSite, now)
      this.#budgetsByName.set(name, budget)
      return budget
    })

    const quota = new RelayQuota(names, [this.#totalBudget, ...budgets])
    this.#activeQuotas.add(quota)
    for (const name of names) this.#quotasByName.add(name, quota)
    return quota
  }

  release(quota: RelayQuota): void {
    this.#activeQuotas.delete(quota)
    for (const name of quota.names) this.#quotasByName.delete(name, quota)
  }
}

const newBudget = (mbits: number, now: number): RateLimit =>
  new RateLimit(mbits * BYTES_PER_MBIT, mbits * BYTES_PER_MBIT * BURST_SECONDS, now)

export class RelayQuota implements RelayShare {
  readonly names: readonly string[]
  readonly #budgets: readonly RateLimit[]
  readonly #guaranteedBudget = new RateLimit(
    GUARANTEED_BYTES_PER_SECOND,
    GUARANTEED_BURST_BYTES,
    performance.now(),
  )
  /** The monotonic time at which the connection last had data to relay. */
  passedAt = performance.now()

  constructor(names: readonly string[], budgets: readonly RateLimit[]) {
    this.names = names
    this.#budgets = budgets
  }

  /** Charges stream data to the budgets. Returns false if the caller must wait with `waitForBudget`. */
  chargeData(bytes: number): boolean {
    const now = performance.now()
    this.passedAt = now
    return this.#guaranteedBudget.take(bytes, now) || this.#spendAndGetDelayMs(bytes, now) === 0
  }

  async waitForBudget(): Promise<void> {
    await sleep(this.#spendAndGetDelayMs(0, performance.now()))
  }

  /** Returns whether a datagram fits the budgets, and charges it only if it does. */
  mayForward(bytes: number): boolean {
    const now = performance.now()
    this.passedAt = now
    if (this.#guaranteedBudget.take(bytes, now)) return true

    const mayPass = this.#spendAndGetDelayMs(0, now) === 0
    if (mayPass) this.#spendAndGetDelayMs(bytes, now)
    return mayPass
  }

  #spendAndGetDelayMs(bytes: number, now: number): number {
    return Math.max(...this.#budgets.map((budget) => budget.spend(bytes, now)))
  }
}
