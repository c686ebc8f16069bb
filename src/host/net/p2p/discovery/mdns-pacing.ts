/**
 * Decides which mDNS queries to send and to answer. Every machine receives every packet, so if all machines answered
 * all queries, each machine's work would grow with the square of their number.
 *
 * The decisions rest on the machines heard on the LAN, because an overloaded machine has few connections.
 */
import { setBounded } from '../../../../core/base/bounded-map.ts'
import { RateLimit } from '../../../base/rate-limit.ts'

/** About this many machines answer a query, and at most about this many send one in each interval. */
const TARGET_SENDERS = 6
const HEARD_TTL_MS = 30_000
const HEARD_MAX = 1_024
/** The limit for the queries that a machine considers answering. The others get the same multicast responses. */
const QUERIES_PER_SECOND = 4
const QUERIES_BURST = 8
/** On a LAN with more than TARGET_SENDERS machines, a query counts this many times, which allows one per second. */
const CROWDED_QUERY_COST = 4
/** Queries this close together are one query over IPv4 and IPv6, or have waited in the socket together. */
const DUPLICATE_QUERY_WINDOW_MS = 100

export class MdnsPacing {
  /** When each IP address last sent a packet for this network, oldest first. */
  readonly #heardAt = new Map<string, number>()
  readonly #queryLimit: RateLimit
  readonly #random: () => number
  #lastQuery = { ip: '', at: Number.NEGATIVE_INFINITY }
  #isAnswered = false
  #wasAnswered = false

  constructor(now: number, random: () => number = Math.random) {
    this.#queryLimit = new RateLimit(QUERIES_PER_SECOND, QUERIES_BURST, now)
    this.#random = random
  }

  recordResponse(ip: string, now: number): void {
    setBounded(this.#heardAt, ip, now, HEARD_MAX)
    // A machine also responds to its own query, which must not count as an answer.
    if (ip !== this.#lastQuery.ip) this.#isAnswered = true
  }

  /**
   * Records a query, and decides whether to answer it. `knownCount` is the number of running machines that this machine
   * knows by other means. If nobody answered the previous query, this machine answers, because few of the known
   * machines may be on this LAN.
   */
  shouldAnswer(ip: string, knownCount: number, now: number): boolean {
    setBounded(this.#heardAt, ip, now, HEARD_MAX)
    const heardCount = this.#heardCount(now)
    if (!this.#queryLimit.take(heardCount > TARGET_SENDERS ? CROWDED_QUERY_COST : 1, now)) return false

    if (now - this.#lastQuery.at >= DUPLICATE_QUERY_WINDOW_MS) {
      this.#wasAnswered = this.#isAnswered
      this.#isAnswered = false
    }
    this.#lastQuery = { ip, at: now }
    return !this.#wasAnswered || this.#isChosenAmong(Math.max(heardCount, knownCount))
  }

  /** Decides whether to send a query that is due. */
  shouldQuery(now: number): boolean {
    return this.#isChosenAmong(this.#heardCount(now))
  }

  #isChosenAmong(machineCount: number): boolean {
    return this.#random() * machineCount < TARGET_SENDERS
  }

  #heardCount(now: number): number {
    for (const [ip, heardAt] of this.#heardAt) {
      if (now - heardAt < HEARD_TTL_MS) break
      this.#heardAt.delete(ip)
    }
    return this.#heardAt.size
  }
}
