/** Uses the interface's packet counters, which are cheap to read, to decide when `wg show` is worth running. */
import { POLL_ACTIVE_MS, POLL_BUSY_MS, PRESENCE_MS, PRESENCE_QUIET_MS } from './mesh-timing.ts'

export interface PacketCounters {
  readonly sent: number
  readonly received: number
}

const NONE: PacketCounters = { sent: 0, received: 0 }

export class InterfaceActivity {
  #polledAt = 0
  /** Whether the last poll found that data sent to some peer got no reply. */
  #hasUnansweredData = false
  #atLastPoll = NONE
  #last = NONE
  #isQuiet = false

  get restMs(): number {
    return this.#isQuiet ? PRESENCE_QUIET_MS : PRESENCE_MS
  }

  recordPoll(packets: PacketCounters, isDoubted: boolean, now: number): void {
    this.#polledAt = now
    this.#hasUnansweredData = isDoubted
    this.#atLastPoll = packets
    this.#last = packets
  }

  /** Whether WireGuard should be polled now because the path to some peer may have failed. Call about once a second. */
  isDue(packets: PacketCounters, now: number): boolean {
    const isAnswered = packets.received !== this.#last.received
    this.#isQuiet = !isAnswered && packets.sent === this.#last.sent
    this.#last = packets
    const intervalMs = isAnswered && !this.#hasUnansweredData ? POLL_ACTIVE_MS : POLL_BUSY_MS
    return packets.sent !== this.#atLastPoll.sent && now - this.#polledAt >= intervalMs - POLL_BUSY_MS / 2
  }
}
