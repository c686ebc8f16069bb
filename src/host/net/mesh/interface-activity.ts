/** Uses the interface's packet counters, which are cheap to read, to decide when `wg show` is worth running. */
import {
  INTERFACE_CHECK_IDLE_INTERVAL_MS,
  INTERFACE_CHECK_INTERVAL_MS,
  POLL_ACTIVE_INTERVAL_MS,
  POLL_UNANSWERED_INTERVAL_MS,
} from './mesh-timing.ts'

export interface PacketCounters {
  readonly sent: number
  readonly received: number
}

const NO_PACKETS: PacketCounters = { sent: 0, received: 0 }

export class InterfaceActivity {
  #polledAt = 0
  /** Whether the last poll found that data sent to some peer got no reply. */
  #hasUnansweredData = false
  #countersAtLastPoll = NO_PACKETS
  #lastCounters = NO_PACKETS
  #isQuiet = false

  get checkIntervalMs(): number {
    return this.#isQuiet ? INTERFACE_CHECK_IDLE_INTERVAL_MS : INTERFACE_CHECK_INTERVAL_MS
  }

  recordPoll(packets: PacketCounters, hasUnansweredData: boolean, now: number): void {
    this.#polledAt = now
    this.#hasUnansweredData = hasUnansweredData
    this.#countersAtLastPoll = packets
    this.#lastCounters = packets
  }

  /** Whether WireGuard should be polled now because the path to some peer may have failed. Call about once a second. */
  isPollDue(packets: PacketCounters, now: number): boolean {
    const isAnswered = packets.received !== this.#lastCounters.received
    this.#isQuiet = !isAnswered && packets.sent === this.#lastCounters.sent
    this.#lastCounters = packets

    const intervalMs =
      isAnswered && !this.#hasUnansweredData ? POLL_ACTIVE_INTERVAL_MS : POLL_UNANSWERED_INTERVAL_MS
    // Poll only if something was sent since the last poll. Half a check interval is subtracted, so that a check that
    // comes slightly early still counts.
    return (
      packets.sent !== this.#countersAtLastPoll.sent &&
      now - this.#polledAt >= intervalMs - POLL_UNANSWERED_INTERVAL_MS / 2
    )
  }
}
