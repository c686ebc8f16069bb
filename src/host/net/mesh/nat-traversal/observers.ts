/** Chooses whom to ask where they see this machine: few, because each answer runs `wg` there. Pure. */
import type { NodeId } from '../../../../core/base/ids.ts'

/** Two answers reveal a symmetric NAT; the rest is for peers that see nothing. */
const ASKED = 4
/** For a minute after a change … */
const EAGER_ROUNDS = 20
/** … then every five minutes, when only a router or provider changes something. */
const QUIET_ROUNDS = 100
/** A peer with a direct path can tell, but its answer may be lost, or be from just before. */
const DIRECT_TRIES = 10

export class Observers {
  #rounds = 0
  #questions = 0
  readonly #asked = new Map<NodeId, number>()
  /** They have reported an endpoint since the last change. */
  readonly #seeing = new Set<NodeId>()
  /** Questions to each since its path is direct. */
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
   * @param hasRouter somebody sees a router before this machine. Without, one peer at a time notices a new
   * one
   * @param direct those to which the mesh has a direct path
   */
  next(peers: readonly NodeId[], hasRouter: boolean, direct: ReadonlySet<NodeId>): readonly NodeId[] {
    for (const known of [this.#asked, this.#seeing])
      for (const peer of known.keys()) if (!peers.includes(peer)) known.delete(peer)
    for (const peer of this.#tries.keys()) if (!direct.has(peer)) this.#tries.delete(peer)
    const unsure = peers.length - this.#seeing.size
    const isDue = (this.isEager && (hasRouter || unsure > 0)) || this.#rounds % QUIET_ROUNDS === 0
    this.#rounds += 1
    if (!isDue) return this.#late(peers.filter((peer) => direct.has(peer)))
    const inTurn = peers.toSorted((a, b) => (this.#asked.get(a) ?? 0) - (this.#asked.get(b) ?? 0))
    const next = inTurn.slice(0, hasRouter ? ASKED : Math.min(Math.max(unsure, 1), ASKED))
    for (const peer of next) this.#asked.set(peer, ++this.#questions)
    return next
  }

  /** The first direct path may come after the eager minute: the machine had to be approved, or was busy. */
  #late(direct: readonly NodeId[]): readonly NodeId[] {
    const triesOf = (peer: NodeId): number => this.#tries.get(peer) ?? 0
    const next = direct
      .filter((peer) => !this.#seeing.has(peer) && triesOf(peer) < DIRECT_TRIES)
      .slice(0, ASKED)
    for (const peer of next) this.#tries.set(peer, triesOf(peer) + 1)
    return next
  }
}
