/** Tells by packet counters, from a file, when to read WireGuard's state, which costs a process. Pure. */
import { POLL_BUSY_MS, POLL_TALKING_MS, PRESENCE_MS, PRESENCE_QUIET_MS } from './mesh-timing.ts'

export interface PacketCounters {
  readonly sent: number
  readonly received: number
}

const NONE: PacketCounters = { sent: 0, received: 0 }

export class InterfaceActivity {
  #lookedAt = 0
  /** At the last look, data went to a silent peer. */
  #isDoubted = false
  #atLook = NONE
  #last = NONE
  #isQuiet = false

  get restMs(): number {
    return this.#isQuiet ? PRESENCE_QUIET_MS : PRESENCE_MS
  }

  looked(packets: PacketCounters, isDoubted: boolean, now: number): void {
    this.#lookedAt = now
    this.#isDoubted = isDoubted
    this.#atLook = packets
    this.#last = packets
  }

  /** Whether a path may be dead. To be called about once a second. */
  isDue(packets: PacketCounters, now: number): boolean {
    const isAnswered = packets.received !== this.#last.received
    this.#isQuiet = !isAnswered && packets.sent === this.#last.sent
    this.#last = packets
    const apartMs = isAnswered && !this.#isDoubted ? POLL_TALKING_MS : POLL_BUSY_MS
    return packets.sent !== this.#atLook.sent && now - this.#lookedAt >= apartMs - POLL_BUSY_MS / 2
  }
}
