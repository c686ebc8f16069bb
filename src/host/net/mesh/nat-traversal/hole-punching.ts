/**
 * Performs UDP hole punching between two machines that are connected by a tunnel. The machines take turns. Each makes
 * WireGuard send to all addresses of the other, which opens its own NAT, and then switches back to the tunnel. The
 * tunnel buffers incoming datagrams meanwhile, so a changed WireGuard endpoint (roaming) proves that a packet arrived
 * directly. The path is direct once both sides have received such a packet:
 *
 *     a: turn 1                           "begin"
 *     b: turn 2, sends to a's addresses   lost: a's NAT is closed
 *     a: turn 3, sends to b's addresses   arrives: b's NAT was opened in turn 2
 *     b: turn 4, answers, "I heard you"   arrives
 *     a: over, the path is direct
 *
 * A failed attempt loses only the packets that were sent during the turns.
 */

import { SerialQueue } from '../../../base/serial-queue.ts'
import {
  PUNCH_CHECK_INTERVAL_MS,
  PUNCH_CHECKS_MAX,
  PUNCH_INTERVAL_MIN_MS,
  PUNCH_SETTLE_DURATION_MS,
  PUNCH_STEP_TIMEOUT_MS,
} from '../mesh-timing.ts'
import type { TunnelMessage } from './tunnel-frames.ts'

/**
 * In NAT hole punching, two machines take turns sending probe packets. An attempt ends after this many turns, of which
 * the last only reports the result.
 */
const TURNS_MAX = 6

export interface EndpointControl {
  /**
   * Makes WireGuard send a hole punching packet to each of `endpoints`, and then switch back to the tunnel. With no
   * endpoints, it only switches to the tunnel.
   */
  probe(endpoints: readonly string[], tunnelEndpoint: string): Promise<void>
  /** Makes WireGuard send a packet to its current endpoint, from which the peer's packet has arrived. */
  answer(): Promise<void>
  endpoint(): Promise<string | null>
}

export interface PunchingTunnel {
  readonly endpoint: string
  readonly isOpen: boolean
  send(message: TunnelMessage): void
  /** Buffers the WireGuard datagrams that arrive through the TCP tunnel until {@link release} is called. */
  startBuffering(): void
  release(deliver: boolean): void
}

export interface PunchingResult {
  readonly direct: boolean
  /** Whether a packet arrived directly in at least one direction. */
  readonly heard: boolean
}

export class HolePunching {
  readonly #tunnel: PunchingTunnel
  readonly #wireguard: EndpointControl
  readonly #candidates: () => readonly string[]
  readonly #onFinished: (result: PunchingResult) => void
  #timer: NodeJS.Timeout | null = null
  #isSettling = false
  #anyPacketArrived = false
  readonly #queue = new SerialQueue()
  #pendingSteps = 0
  /** The sequence number of the peer's last hole punching message, or Infinity once the peer has ended the attempt. */
  #lastTurn = 0
  #startedAt = Number.NEGATIVE_INFINITY

  constructor(
    tunnel: PunchingTunnel,
    wireguard: EndpointControl,
    candidates: () => readonly string[],
    onFinished: (result: PunchingResult) => void,
  ) {
    this.#tunnel = tunnel
    this.#wireguard = wireguard
    this.#candidates = candidates
    this.#onFinished = onFinished
  }

  get isInProgress(): boolean {
    return this.#timer !== null && !this.#isSettling
  }

  /** Starts a hole punching attempt. Only the machine with the smaller ID calls this, to avoid collisions. */
  begin(): void {
    if (this.isInProgress || !this.#mayBegin(PUNCH_INTERVAL_MIN_MS)) return

    this.#restartTimeout()
    this.#enqueue(async () => {
      await this.#wireguard.probe([], this.#tunnel.endpoint)
      // Start turn 1. No packet has arrived directly yet.
      this.#handOver(1, false)
    })
  }

  /** Handles a hole punching message. Repeated messages are ignored, so the peer cannot cause unbounded work. */
  handleMessage(message: Extract<TunnelMessage, { kind: 'turn' | 'over' }>): void {
    const turn = message.kind === 'turn' ? message.turn : Number.POSITIVE_INFINITY
    // Rate-limit the hole punching attempts that the peer starts. Enforce only half of the interval that the peer keeps
    // between attempts, because network jitter can make them arrive closer together.
    const isExpected =
      turn === 1 ? this.#mayBegin(PUNCH_INTERVAL_MIN_MS / 2) : this.isInProgress && turn > this.#lastTurn
    if (!isExpected) return

    this.#lastTurn = turn
    if (message.kind === 'turn') {
      this.#restartTimeout()
      this.#enqueue(() => this.#takeTurn(message.turn, message.heard))
    } else {
      this.#enqueue(() => this.#finish(message.direct))
    }
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = null
    this.#isSettling = false
    this.#anyPacketArrived = false
    this.#tunnel.release(false)
  }

  #mayBegin(intervalMs: number): boolean {
    const now = performance.now()

    if (this.#pendingSteps > 0 || now - this.#startedAt < intervalMs) return false
    this.#startedAt = now
    this.#lastTurn = 0
    return true
  }

  async #takeTurn(turn: number, peerReceived: boolean): Promise<void> {
    // If the peer's hole punching packet got through, WireGuard now shows the peer's real address as its endpoint. Do
    // not check in the first step of the exchange, because the peer has not sent a packet yet.
    const hasReceived = turn > 1 && (await this.#receivedDirectly(peerReceived ? PUNCH_CHECKS_MAX : 1))
    if (!this.isInProgress) return

    this.#anyPacketArrived ||= hasReceived || peerReceived
    if ((hasReceived && peerReceived) || turn >= TURNS_MAX) {
      const direct = hasReceived && peerReceived
      this.#tunnel.send({ kind: 'over', direct })
      return await this.#finish(direct)
    }

    await (hasReceived
      ? this.#wireguard.answer()
      : this.#wireguard.probe(this.#candidates(), this.#tunnel.endpoint))
    this.#handOver(turn + 1, hasReceived)
  }

  /** Tells the peer to send its hole punching probes next, and restarts the timeout. */
  #handOver(turn: number, heard: boolean): void {
    if (!this.isInProgress) return
    this.#restartTimeout()
    this.#tunnel.send({ kind: 'turn', turn, heard })
  }

  async #receivedDirectly(checksMax: number): Promise<boolean> {
    for (let i = 1; ; i++) {
      if ((await this.#wireguard.endpoint()) !== this.#tunnel.endpoint) return true
      if (i >= checksMax) return false
      await new Promise((resolve) => setTimeout(resolve, PUNCH_CHECK_INTERVAL_MS))
    }
  }

  async #finish(direct: boolean): Promise<void> {
    if (!this.isInProgress) return
    if (this.#timer !== null) clearTimeout(this.#timer)

    const heard = this.#anyPacketArrived
    this.#anyPacketArrived = false
    if (direct) {
      // The direct path works. Briefly drop datagrams from the TCP tunnel, or WireGuard would switch back to the
      // tunnel.
      this.#isSettling = true
      this.#timer = setTimeout(() => this.stop(), PUNCH_SETTLE_DURATION_MS)
    } else {
      if (this.#tunnel.isOpen) await this.#wireguard.probe([], this.#tunnel.endpoint)
      this.#timer = null
      this.#tunnel.release(true)
    }
    this.#onFinished({ direct, heard })
  }

  #restartTimeout(): void {
    this.#tunnel.startBuffering()
    this.#isSettling = false
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = setTimeout(() => this.#enqueue(() => this.#finish(false)), PUNCH_STEP_TIMEOUT_MS)
  }

  #enqueue(step: () => Promise<void>): void {
    // Queue one step of hole punching. If the step throws, abandon the attempt without logging the error, because the
    // mesh controller (mesh.ts) already reports failures of `wg`.
    this.#pendingSteps += 1
    void this.#queue.run(async () => {
      try {
        await step()
      } catch {
        this.stop()
      } finally {
        this.#pendingSteps -= 1
      }
    })
  }
}
