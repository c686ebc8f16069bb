/** Chooses the peers to ask for this machine's public endpoint. It picks few, as each must run `wg` to answer. */
import type { NodeId } from '../../../../core/base/ids.ts'

/**
 * How many peers are asked for this machine's public endpoint per round. Detecting a symmetric NAT needs two answers,
 * and more peers are asked in case some cannot answer.
 */
const ASKED = 4
/**
 * After an address change, this machine asks peers for its public endpoint this many times in a row (for one minute).
 */
const EAGER_ROUNDS = 20
/**
 * In steady state, peers are asked for our public endpoint once in this many rounds (five minutes) to detect router or
 * ISP changes.
 */
const QUIET_ROUNDS = 100
/**
 * How many times a peer with a new direct path is asked for our public endpoint. Early answers may be lost or stale.
 */
const DIRECT_TRIES = 10

export class Observers {
  #rounds = 0
  #questions = 0
  readonly #asked = new Map<NodeId, number>()
  /** The peers that have reported this machine's endpoint since the last address change. */
  readonly #seeing = new Set<NodeId>()
  /** How many times each peer has been asked for our public endpoint since the mesh path to it became direct. */
  readonly #tries = new Map<NodeId, number>()

  restart(): void {
    this.#rounds = 0
    this.#seeing.clear()
    this.#tries.clear()
  }

  get isEager(): boolean {
    return this.#rounds < EAGER_ROUNDS
  }

  saw(peer: NodeId): void {
    this.#seeing.add(peer)
  }

  /**
   * Returns the peers to ask for this machine's public endpoint in this round.
   * @param hasRouter whether a NAT has been detected. If not, asking one peer at a time is enough to detect a new one
   * @param direct the peers to which the mesh has a direct path
   */
  next(peers: readonly NodeId[], hasRouter: boolean, direct: ReadonlySet<NodeId>): readonly NodeId[] {
    for (const known of [this.#asked, this.#seeing]) {
      for (const peer of known.keys()) if (!peers.includes(peer)) known.delete(peer)
    }
    for (const peer of this.#tries.keys()) if (!direct.has(peer)) this.#tries.delete(peer)
    const unsure = peers.length - this.#seeing.size
    const isDue = (this.isEager && (hasRouter || unsure > 0)) || this.#rounds % QUIET_ROUNDS === 0
    this.#rounds += 1
    if (!isDue) return this.#late(peers.filter((peer) => direct.has(peer)))
    const oldestFirst = peers.toSorted((a, b) => (this.#asked.get(a) ?? 0) - (this.#asked.get(b) ?? 0))
    const next = oldestFirst.slice(0, hasRouter ? ASKED : Math.min(Math.max(unsure, 1), ASKED))
    for (const peer of next) this.#asked.set(peer, ++this.#questions)
    return next
  }

  /**
   * Picks directly connected peers that have not yet told this machine its public `ip:port`, so that they can be asked.
   * This covers peers that connect long after the initial queries at startup.
   */
  #late(direct: readonly NodeId[]): readonly NodeId[] {
    const triesOf = (peer: NodeId): number => this.#tries.get(peer) ?? 0
    const next = direct
      .filter((peer) => !this.#seeing.has(peer) && triesOf(peer) < DIRECT_TRIES)
      .slice(0, ASKED)
    for (const peer of next) this.#tries.set(peer, triesOf(peer) + 1)
    return next
  }
}
