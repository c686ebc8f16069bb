/** Chooses whom to ask where they see this machine: few, because each answer runs `wg` there. Pure. */
import type { NodeId } from '../../../../core/base/ids.ts'

/** Two answers reveal a symmetric NAT; the rest is for peers that see nothing. */
const ASKED = 4
/** For a minute after a change … */
const EAGER_ROUNDS = 20
/** … then every five minutes, when only a router or provider changes something. */
const QUIET_ROUNDS = 100

export class Observers {
  #rounds = 0
  #questions = 0
  readonly #asked = new Map<NodeId, number>()
  /** They have reported an endpoint since the last change. */
  readonly #seeing = new Set<NodeId>()

  restart(): void {
    this.#rounds = 0
    this.#seeing.clear()
  }

  get isEager(): boolean {
    return this.#rounds < EAGER_ROUNDS
  }

  saw(peer: NodeId): void {
    this.#seeing.add(peer)
  }

  /**
   * @param hasRouter somebody sees a router before this machine. Without, one peer at a time notices a new
   * one
   */
  next(peers: readonly NodeId[], hasRouter: boolean): readonly NodeId[] {
    for (const known of [this.#asked, this.#seeing])
      for (const peer of known.keys()) if (!peers.includes(peer)) known.delete(peer)
    const unsure = peers.length - this.#seeing.size
    const isDue = (this.isEager && (hasRouter || unsure > 0)) || this.#rounds % QUIET_ROUNDS === 0
    this.#rounds += 1
    if (!isDue) return []
    const inTurn = peers.toSorted((a, b) => (this.#asked.get(a) ?? 0) - (this.#asked.get(b) ?? 0))
    const next = inTurn.slice(0, hasRouter ? ASKED : Math.min(Math.max(unsure, 1), ASKED))
    for (const peer of next) this.#asked.set(peer, ++this.#questions)
    return next
  }
}
