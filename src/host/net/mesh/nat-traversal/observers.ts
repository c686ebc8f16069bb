/** Chooses the peers to ask for this machine's public endpoint. It picks few, as each must run `wg` to answer. */
import type { NodeId } from '../../../../core/base/ids.ts'

/**
 * How many peers are asked for this machine's public endpoint per round. Detecting a symmetric NAT needs two answers,
 * and more peers are asked in case some cannot answer.
 */
const PEERS_PER_ROUND = 4
/**
 * After an address change, this machine asks peers for its public endpoint this many times in a row (for one minute).
 */
const EAGER_ROUNDS = 20
/**
 * In steady state, peers are asked for our public endpoint once in this many rounds (five minutes) to detect router or
 * ISP changes.
 */
const IDLE_QUERY_PERIOD_ROUNDS = 100
/**
 * How many times a peer with a new direct path is asked for our public endpoint. Early answers may be lost or stale.
 */
const DIRECT_PEER_QUERIES_MAX = 10

export class Observers {
  #rounds = 0
  #queryCount = 0
  readonly #lastQueryNumbers = new Map<NodeId, number>()
  /** The peers that have reported this machine's endpoint since the last address change. */
  readonly #reportingPeers = new Set<NodeId>()
  /** How many times each peer has been asked for our public endpoint since the mesh path to it became direct. */
  readonly #directQueryCounts = new Map<NodeId, number>()

  restart(): void {
    this.#rounds = 0
    this.#reportingPeers.clear()
    this.#directQueryCounts.clear()
  }

  get isEager(): boolean {
    return this.#rounds < EAGER_ROUNDS
  }

  recordReport(peer: NodeId): void {
    this.#reportingPeers.add(peer)
  }

  /**
   * Returns the peers to ask for this machine's public endpoint in this round.
   * @param isBehindNat whether a NAT has been detected. If not, asking one peer at a time is enough to detect a new one
   * @param directPeers the peers to which the mesh has a direct path
   */
  selectPeers(
    peers: readonly NodeId[],
    isBehindNat: boolean,
    directPeers: ReadonlySet<NodeId>,
  ): readonly NodeId[] {
    for (const collection of [this.#lastQueryNumbers, this.#reportingPeers]) {
      for (const peer of collection.keys()) if (!peers.includes(peer)) collection.delete(peer)
    }
    for (const peer of this.#directQueryCounts.keys()) {
      if (!directPeers.has(peer)) this.#directQueryCounts.delete(peer)
    }

    const unreportedCount = peers.length - this.#reportingPeers.size
    const isDue =
      (this.isEager && (isBehindNat || unreportedCount > 0)) || this.#rounds % IDLE_QUERY_PERIOD_ROUNDS === 0
    this.#rounds += 1
    if (!isDue) return this.#selectNewDirectPeers(peers.filter((peer) => directPeers.has(peer)))

    const oldestFirst = peers.toSorted(
      (a, b) => (this.#lastQueryNumbers.get(a) ?? 0) - (this.#lastQueryNumbers.get(b) ?? 0),
    )
    const selectedPeers = oldestFirst.slice(
      0,
      isBehindNat ? PEERS_PER_ROUND : Math.min(Math.max(unreportedCount, 1), PEERS_PER_ROUND),
    )
    for (const peer of selectedPeers) this.#lastQueryNumbers.set(peer, ++this.#queryCount)
    return selectedPeers
  }

  /**
   * Picks directly connected peers that have not yet told this machine its public `ip:port`, so that they can be asked.
   * This covers peers that connect long after the initial queries at startup.
   */
  #selectNewDirectPeers(directPeers: readonly NodeId[]): readonly NodeId[] {
    const queryCountOf = (peer: NodeId): number => this.#directQueryCounts.get(peer) ?? 0
    const selectedPeers = directPeers
      .filter((peer) => !this.#reportingPeers.has(peer) && queryCountOf(peer) < DIRECT_PEER_QUERIES_MAX)
      .slice(0, PEERS_PER_ROUND)
    for (const peer of selectedPeers) this.#directQueryCounts.set(peer, queryCountOf(peer) + 1)
    return selectedPeers
  }
}
