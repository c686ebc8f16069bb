/**
 * UDP hole punching between two machines that use a tunnel (mesh/peer-path.ts chooses between the two). In its
 * turn, each has WireGuard send to all addresses of the other, which opens its own NAT, and then use the tunnel
 * again. The tunnel holds back what arrives, so a changed WireGuard endpoint (roaming) shows that a packet came
 * directly. The path is direct once both have heard each other:
 *
 *     a: turn 1                        "begin"
 *     b: turn 2, sends to a's addresses   lost: a's NAT is closed
 *     a: turn 3, sends to b's addresses   arrives: b's NAT was opened in turn 2
 *     b: turn 4, answers, "I heard you"   arrives
 *     a: over, the path is direct
 *
 * Otherwise only packets sent during the turns are lost.
 */

import { SerialQueue } from '../../../base/serial-queue.ts'
import {
  PUNCH_APART_MS,
  PUNCH_LISTEN_MS,
  PUNCH_LISTENS,
  PUNCH_SETTLE_MS,
  PUNCH_TURN_MS,
} from '../mesh-timing.ts'
import type { TunnelMessage } from './tunnel-frames.ts'

/** The last may first tell a machine that it was heard. */
const TURNS_MAX = 6

export interface EndpointControl {
  /** Sends a packet to each endpoint, then sets `back`. */
  probe(endpoints: readonly string[], back: string): Promise<void>
  answer(): Promise<void>
  endpoint(): Promise<string | null>
}

export interface PunchingTunnel {
  readonly endpoint: string
  readonly isOpen: boolean
  send(word: TunnelMessage): void
  /** Holds back what arrives, until {@link release}. */
  hold(): void
  release(isWanted: boolean): void
}

export interface PunchingResult {
  readonly direct: boolean
  readonly heard: boolean
}

export class HolePunching {
  readonly #line: PunchingTunnel
  readonly #wireguard: EndpointControl
  readonly #candidates: () => readonly string[]
  readonly #onOver: (found: PunchingResult) => void
  #timer: NodeJS.Timeout | null = null
  #isSettling = false
  #heard = false
  readonly #queue = new SerialQueue()
  #steps = 0
  /** Infinity once the other side has ended. */
  #lastTurn = 0
  #begunAt = Number.NEGATIVE_INFINITY

  constructor(
    line: PunchingTunnel,
    wireguard: EndpointControl,
    candidates: () => readonly string[],
    onOver: (found: PunchingResult) => void,
  ) {
    this.#line = line
    this.#wireguard = wireguard
    this.#candidates = candidates
    this.#onOver = onOver
  }

  get isUnderWay(): boolean {
    return this.#timer !== null && !this.#isSettling
  }

  /** Only for the smaller ID, so that not both begin. */
  begin(): void {
    if (this.isUnderWay || !this.#mayBegin(PUNCH_APART_MS)) return
    this.#wait()
    this.#then(async () => {
      await this.#wireguard.probe([], this.#line.endpoint)
      this.#handOver(1, false)
    })
  }

  /** Takes each turn once, so the other side cannot cause endless steps. */
  take(word: Extract<TunnelMessage, { kind: 'turn' | 'over' }>): void {
    const turn = word.kind === 'turn' ? word.turn : Number.POSITIVE_INFINITY
    // Half, as this message may have travelled faster.
    const isTimely =
      turn === 1 ? this.#mayBegin(PUNCH_APART_MS / 2) : this.isUnderWay && turn > this.#lastTurn
    if (!isTimely) return
    this.#lastTurn = turn
    if (word.kind === 'turn') {
      this.#wait()
      this.#then(() => this.#turn(word.turn, word.heard))
    } else {
      this.#then(() => this.#end(word.direct))
    }
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = null
    this.#isSettling = false
    this.#heard = false
    this.#line.release(false)
  }

  #mayBegin(apartMs: number): boolean {
    const now = performance.now()
    if (this.#steps > 0 || now - this.#begunAt < apartMs) return false
    this.#begunAt = now
    this.#lastTurn = 0
    return true
  }

  async #turn(turn: number, wasHeard: boolean): Promise<void> {
    // WireGuard may still send to an earlier address.
    const hears = turn > 1 && (await this.#hears(wasHeard ? PUNCH_LISTENS : 1))
    if (!this.isUnderWay) return
    this.#heard ||= hears || wasHeard
    if ((hears && wasHeard) || turn >= TURNS_MAX) {
      const direct = hears && wasHeard
      this.#line.send({ kind: 'over', direct })
      return await this.#end(direct)
    }
    await (hears ? this.#wireguard.answer() : this.#wireguard.probe(this.#candidates(), this.#line.endpoint))
    this.#handOver(turn + 1, hears)
  }

  /** The other side gets the whole time of a turn, however long this one took. */
  #handOver(turn: number, heard: boolean): void {
    if (!this.isUnderWay) return
    this.#wait()
    this.#line.send({ kind: 'turn', turn, heard })
  }

  async #hears(times: number): Promise<boolean> {
    for (let i = 1; ; i++) {
      if ((await this.#wireguard.endpoint()) !== this.#line.endpoint) return true
      if (i >= times) return false
      await new Promise((resolve) => setTimeout(resolve, PUNCH_LISTEN_MS))
    }
  }

  async #end(direct: boolean): Promise<void> {
    if (!this.isUnderWay) return
    if (this.#timer !== null) clearTimeout(this.#timer)
    const heard = this.#heard
    this.#heard = false
    if (direct) {
      // What is still in the tunnel would lead WireGuard back.
      this.#isSettling = true
      this.#timer = setTimeout(() => this.stop(), PUNCH_SETTLE_MS)
    } else {
      if (this.#line.isOpen) await this.#wireguard.probe([], this.#line.endpoint)
      this.#timer = null
      this.#line.release(true)
    }
    this.#onOver({ direct, heard })
  }

  #wait(): void {
    this.#line.hold()
    this.#isSettling = false
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = setTimeout(() => this.#then(() => this.#end(false)), PUNCH_TURN_MS)
  }

  #then(step: () => Promise<void>): void {
    // The mesh reports a failing tool.
    this.#steps += 1
    void this.#queue.run(async () => {
      try {
        await step()
      } catch {
        this.stop()
      } finally {
        this.#steps -= 1
      }
    })
  }
}
