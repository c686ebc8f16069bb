/**
 * The mesh's intervals and bounds. WireGuard's own are REKEY_TIMEOUT 5 s, REKEY_AFTER_TIME 120 s and
 * REJECT_AFTER_TIME 180 s (whitepaper §6.1).
 */

/** NATs usually keep a UDP mapping for 30 s. */
export const KEEPALIVE_S = 25
/**
 * A path with a younger handshake works. A quiet path may keep its keys until REJECT_AFTER_TIME, as only
 * senders renew them. A side that only gets keepalives does so with its next one, and may lose an initiation:
 * 180 s + 25 s + 5 s.
 */
export const HANDSHAKE_FRESH_MS = 210_000
/** WireGuard's next initiation, just after this, goes to the next endpoint. */
export const CANDIDATE_MS = 4_500
/**
 * For a peer never heard: far more than a handshake takes. Two homes may have the same private addresses, and
 * what works comes after them.
 */
export const CANDIDATE_UNHEARD_MS = 1_000

/** Reads some files, and starts no process. */
export const PRESENCE_MS = 1_000
export const PRESENCE_QUIET_MS = 3_000
/** A person waits for the mesh. */
export const POLL_FAST_MS = 250
/** An attempt, and WireGuard's first retry. */
export const FAST_PHASE_MS = 6_000
export const POLL_MISSING_MS = 2_000
/** Then a peer is off, and polls get rarer: each costs 5 ms of CPU. */
export const MISSING_PHASE_MS = 60_000
export const POLL_ABSENT_MS = 10_000
/** Every path works. Well below {@link HANDSHAKE_FRESH_MS}. */
export const POLL_QUIET_MS = 90_000

/** A person is probably repairing it. */
export const OVERLAP_RETRY_MS = 3_000
export const RETRY_MIN_MS = 500
export const RETRY_MAX_MS = 30_000
/** Then the next interface needs no pause. */
export const STABLE_MS = 60_000

/** `ip` and `wg` take 3 ms, but `wg` waits for ever for a hanging wireguard-go. */
export const TOOL_TIMEOUT_MS = 10_000
/** Usually 20 ms, but long on a machine that swaps. */
export const USERSPACE_START_MS = 5_000
export const USERSPACE_END_MS = 2_000

/** Ethernet's 1500 bytes less WireGuard's over IPv6. */
export const MTU_DEFAULT = 1_420
/** IPv6's least inside the mesh; below it outer packets are fragmented. */
export const MTU_MIN = 1_280

/** A tenth of a second at 20 Mbit/s. Drops the oldest. */
export const QUEUE_BYTES_MAX = 256 * 1024
/** Below the 64 KiB of noise's and yamux' frames. */
export const PIECE_BYTES = 60 * 1024
/** Each write costs the same, up to ten times a datagram. */
export const PIECES_APART_MS = 2
/** The kernel usually grants 0.2 MiB, twice the default. */
export const RECEIVED_BYTES = 1024 * 1024
export const HELD_BYTES_MAX = 512 * 1024
/** A path in use has a keepalive every {@link KEEPALIVE_S}. */
export const TUNNEL_IDLE_MS = 60_000
export const TUNNEL_RETRY_MIN_MS = 1_000
export const TUNNEL_RETRY_MAX_MS = 60_000
/** A lost tunnel is back by then. */
export const TUNNEL_GRACE_MS = 8_000
/** To be ready when {@link CANDIDATE_MS} is over. */
export const TUNNEL_AFTER_MS = 3_000
export const SIMULTANEOUS_MS = 3_000
export const TUNNEL_OPEN_MS = 5_000

export const UDP_PING_MS = 500
/** Then datagrams go through the stream again. */
export const UDP_MISSED_MAX = 4
/** Then UDP is blocked. The other end first has to get its ticket. */
export const UDP_TRIES = 12
export const UDP_RELAY_MS = 3_000
export const UDP_RETRY_MIN_MS = 1_000
export const UDP_RETRY_MAX_MS = 300_000
/** After so long a relay is soon retried. */
export const UDP_STABLE_MS = 10_000
/** WireGuard sends asynchronously, to the endpoint of that moment. */
export const PUNCH_PROBE_MS = 10
export const PUNCH_LISTENS = 4
export const PUNCH_LISTEN_MS = 40
/** A round trip, some runs of `wg`, and load. */
export const PUNCH_TURN_MS = 2_000
/** Then the tunnel is empty. */
export const PUNCH_SETTLE_MS = 500
/** With one peer, whoever asks: each attempt runs `wg` about 14 times. */
export const PUNCH_APART_MS = 1_000
/** Each attempt holds back datagrams for 0.4 s, and some routers never allow it. */
export const PUNCH_MIN_MS = 1_000
export const PUNCH_MAX_MS = 600_000

/** Data gets no answer. Longer pauses would miss a dead path, as TCP soon hardly sends. */
export const POLL_BUSY_MS = 1_000
/** Something comes back, perhaps from others. */
export const POLL_TALKING_MS = 5_000
/** Each costs a run of `wg`, and 32 bytes per peer. */
export const ROAMING_APART_MS = 3_000
