/**
 * Defines the mesh's intervals and limits. Several derive from WireGuard's constants: REKEY_TIMEOUT 5 s,
 * REKEY_AFTER_TIME 120 s and REJECT_AFTER_TIME 180 s (whitepaper §6.1).
 */

/** WireGuard's keepalive interval. NATs usually keep a UDP mapping for 30 s. */
export const KEEPALIVE_S = 25
/**
 * A path counts as working if its last handshake is more recent than this. An idle path may keep its keys for
 * REJECT_AFTER_TIME (180 s), rekey only with its next keepalive (25 s), and lose one initiation (5 s).
 */
export const HANDSHAKE_FRESH_MS = 210_000
/** How long each candidate endpoint is tried. WireGuard's handshake retry after 5 s then goes to the next one. */
export const CANDIDATE_MS = 4_500
/**
 * How long each candidate endpoint is tried if nothing was ever received from the peer. It is short because a remote
 * site's private addresses come before the one that works, but still far longer than a handshake.
 */
export const CANDIDATE_UNHEARD_MS = 1_000

/** How often to check that the mesh interface is still up. The check only reads files. */
export const PRESENCE_MS = 1_000
export const PRESENCE_QUIET_MS = 3_000
/** The poll interval right after a configuration change, when an operator may be waiting for the mesh. */
export const POLL_FAST_MS = 250
/** How long fast polling lasts: enough for a handshake attempt and WireGuard's first retry. */
export const FAST_PHASE_MS = 6_000
export const POLL_MISSING_MS = 2_000
/** After this time an unreachable peer is assumed to be off, and polling slows down. A poll costs 5 ms of CPU. */
export const MISSING_PHASE_MS = 60_000
export const POLL_ABSENT_MS = 10_000
/** The poll interval while all paths work. It must be well below {@link HANDSHAKE_FRESH_MS}. */
export const POLL_QUIET_MS = 90_000

/** The retry interval while a local route overlaps the mesh range. It is short, as an operator may be fixing that. */
export const OVERLAP_RETRY_MS = 3_000
export const RETRY_MIN_MS = 500
export const RETRY_MAX_MS = 30_000
/** The retry backoff is reset once the interface has existed for this long. */
export const STABLE_MS = 60_000

/** The timeout for `ip` and `wg`. They normally take 3 ms, but `wg` blocks forever if wireguard-go hangs. */
export const TOOL_TIMEOUT_MS = 10_000
/** The startup timeout for wireguard-go. It usually needs 20 ms, but much longer on a machine that swaps. */
export const USERSPACE_START_MS = 5_000
export const USERSPACE_END_MS = 2_000

/** The Ethernet MTU of 1500 bytes minus WireGuard's overhead over IPv6. */
export const MTU_DEFAULT = 1_420
/** The minimum MTU that IPv6 requires inside the mesh. On smaller links the outer packets are fragmented. */
export const MTU_MIN = 1_280

/** The size of a TCP tunnel's send queue (0.1 s at 20 Mbit/s). On overflow the oldest datagrams are dropped. */
export const QUEUE_BYTES_MAX = 256 * 1024
/** The maximum size of one write to a tunnel. It fits in the 64 KiB frames of Noise and yamux. */
export const PIECE_BYTES = 60 * 1024
/** How long a tunnel batches datagrams. A write has a fixed cost of up to ten times that of a datagram. */
export const WRITE_BATCH_MS = 2
/** The receive buffer size requested for UDP sockets. The kernel usually grants 0.2 MiB, twice the default. */
export const RECEIVED_BYTES = 1024 * 1024
export const HELD_BYTES_MAX = 512 * 1024
/** A tunnel is idle after this long without datagrams. A tunnel in use carries at least WireGuard's keepalives. */
export const TUNNEL_IDLE_MS = 60_000
export const TUNNEL_RETRY_MIN_MS = 1_000
export const TUNNEL_RETRY_MAX_MS = 60_000
/** How long WireGuard keeps using a tunnel whose stream broke, which is enough time to open a new stream. */
export const TUNNEL_GRACE_MS = 8_000
/** How long a peer is unreachable before a tunnel is opened. The tunnel should be ready by {@link CANDIDATE_MS}. */
export const TUNNEL_AFTER_MS = 3_000
export const SIMULTANEOUS_MS = 3_000
export const TUNNEL_OPEN_MS = 5_000

export const UDP_PING_MS = 500
/** After this many missed pings through the UDP relay, datagrams fall back to the TCP stream. */
export const UDP_MISSED_MAX = 4
/** UDP counts as blocked after this many unanswered initial pings. The peer needs time to get its relay ticket. */
export const UDP_TRIES = 12
export const UDP_RELAY_MS = 3_000
export const UDP_RETRY_MIN_MS = 1_000
export const UDP_RETRY_MAX_MS = 300_000
/** The retry backoff is reset if the UDP relay has worked for this long. */
export const UDP_STABLE_MS = 10_000
/** The pause after each hole punching probe. WireGuard sends asynchronously, to whichever endpoint is set then. */
export const PUNCH_PROBE_MS = 10
export const PUNCH_LISTENS = 4
export const PUNCH_LISTEN_MS = 40
/** The timeout for one side's turn in hole punching. It allows for a round trip and several `wg` calls under load. */
export const PUNCH_TURN_MS = 2_000
/** How long to wait after successful hole punching for datagrams still in the tunnel to drain. */
export const PUNCH_SETTLE_MS = 500
/** The minimum interval between hole punching attempts with one peer. Each attempt runs `wg` about 14 times. */
export const PUNCH_INTERVAL_MIN_MS = 1_000
/** The backoff range for hole punching. Each attempt delays traffic by 0.4 s, and some NATs never allow success. */
export const PUNCH_MIN_MS = 1_000
export const PUNCH_MAX_MS = 600_000

/** The poll interval while sent data gets no reply. Slower polls would miss a dead path, as TCP soon backs off. */
export const POLL_BUSY_MS = 1_000
/** The poll interval while the interface both sends and receives. The path to one peer may still be dead. */
export const POLL_ACTIVE_MS = 5_000
/** The minimum interval between keepalives sent after an address change. Each costs a `wg` call and 32 bytes a peer. */
export const ROAMING_INTERVAL_MS = 3_000
