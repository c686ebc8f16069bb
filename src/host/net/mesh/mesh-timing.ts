/**
 * Defines the mesh's intervals and limits. Several derive from WireGuard's constants: REKEY_TIMEOUT 5 s,
 * REKEY_AFTER_TIME 120 s and REJECT_AFTER_TIME 180 s (whitepaper §6.1).
 */

/** WireGuard's keepalive interval. It is below the 30 s for which NATs usually keep an idle UDP mapping. */
export const KEEPALIVE_INTERVAL_S = 25
/**
 * The path to a peer counts as working if its last WireGuard handshake is more recent than this. The value is the
 * longest gap on an idle path: the key lifetime (180 s), one keepalive interval (25 s) and one handshake retry (5 s).
 */
export const HANDSHAKE_TTL_MS = 210_000
/**
 * How long each of a peer's endpoints is tried. It is just under WireGuard's 5 s handshake retry interval, so that each
 * retry goes to the next endpoint.
 */
export const ENDPOINT_TRIAL_DURATION_MS = 4_500
/**
 * How long each endpoint is tried if nothing was ever received from the peer. The time is short, so that muster quickly
 * gets past the unreachable LAN addresses of a peer at another site.
 */
export const ENDPOINT_SHORT_TRIAL_DURATION_MS = 1_000

/** How often to check that the mesh interface is still up. The check only reads files. */
export const INTERFACE_CHECK_INTERVAL_MS = 1_000
export const INTERFACE_CHECK_IDLE_INTERVAL_MS = 3_000
/** How often WireGuard is polled right after a configuration change, when an operator may be waiting for the mesh. */
export const POLL_FAST_INTERVAL_MS = 250
/** How long WireGuard is polled more often after a configuration change. It covers a handshake and its first retry. */
export const FAST_POLL_DURATION_MS = 6_000
/** How often WireGuard is polled while a peer is unreachable. */
export const POLL_UNREACHABLE_INTERVAL_MS = 2_000
/** After this time an unreachable peer is assumed to be off, and WireGuard is polled less often to save CPU time. */
export const PEER_OFFLINE_AFTER_MS = 60_000
export const POLL_OFFLINE_INTERVAL_MS = 10_000
/** How often WireGuard is polled while all peers are reachable. It must be well below {@link HANDSHAKE_TTL_MS}. */
export const POLL_IDLE_INTERVAL_MS = 90_000

/** The retry interval while a local route overlaps the mesh range. It is short, as an operator may be fixing that. */
export const OVERLAP_RETRY_INTERVAL_MS = 3_000
export const MESH_BACKOFF_MIN_MS = 500
export const MESH_BACKOFF_MAX_MS = 30_000
/** The backoff for recreating the mesh interface is reset once the interface has existed for this long. */
export const INTERFACE_STABLE_AFTER_MS = 60_000

/** The timeout for `ip` and `wg`. They normally take 3 ms, but `wg` blocks forever if wireguard-go hangs. */
export const TOOL_TIMEOUT_MS = 10_000
/** The startup timeout for wireguard-go. It usually needs 20 ms, but much longer on a machine that swaps. */
export const USERSPACE_START_TIMEOUT_MS = 5_000
export const USERSPACE_STOP_TIMEOUT_MS = 2_000

/** The Ethernet MTU of 1500 bytes minus WireGuard's overhead over IPv6. */
export const MTU_DEFAULT = 1_420
/** The minimum MTU that IPv6 requires inside the mesh. On smaller links the outer packets are fragmented. */
export const MTU_MIN = 1_280

/** The size of a TCP tunnel's send queue (0.1 s at 20 Mbit/s). On overflow the oldest datagrams are dropped. */
export const TUNNEL_QUEUE_BYTES_MAX = 256 * 1024
/**
 * The maximum size of one write to a TCP tunnel, chosen to fit in one 64 KiB frame of libp2p's Noise and yamux layers.
 */
export const TUNNEL_WRITE_BYTES_MAX = 60 * 1024
/** How long a TCP tunnel batches datagrams before writing them, because each write has a high fixed CPU cost. */
export const WRITE_BATCH_WINDOW_MS = 2
/** The receive buffer size requested for UDP sockets. The kernel usually caps it at net.core.rmem_max. */
export const UDP_RECEIVE_BUFFER_BYTES = 1024 * 1024
/** The limit on the datagrams that a TCP tunnel buffers during hole punching. */
export const PUNCH_BUFFER_BYTES_MAX = 512 * 1024
/** A TCP tunnel counts as unused after this long without datagrams, including WireGuard's keepalives. */
export const TUNNEL_IDLE_TIMEOUT_MS = 60_000
export const TUNNEL_BACKOFF_MIN_MS = 1_000
export const TUNNEL_BACKOFF_MAX_MS = 60_000
/** How long WireGuard keeps using a tunnel whose stream broke, which is enough time to open a new stream. */
export const TUNNEL_GRACE_MS = 8_000
/**
 * How long a peer must be unreachable before a TCP tunnel to it is opened. It is less than
 * {@link ENDPOINT_TRIAL_DURATION_MS}, so that the tunnel is ready when the first direct endpoint times out.
 */
export const TUNNEL_AFTER_MS = 3_000
export const SIMULTANEOUS_OPEN_WINDOW_MS = 3_000
export const TUNNEL_OPEN_TIMEOUT_MS = 5_000

export const UDP_PING_INTERVAL_MS = 500
/** After this many missed pings through the UDP relay, datagrams fall back to the TCP stream. */
export const UDP_MISSED_PINGS_MAX = 4
/**
 * How many pings are sent to a peer through a UDP relay before UDP counts as blocked. The number is high, because pings
 * are lost until the peer has registered with the same relay.
 */
export const UDP_INITIAL_PINGS_MAX = 12
export const UDP_RELAY_TIMEOUT_MS = 3_000
export const UDP_BACKOFF_MIN_MS = 1_000
export const UDP_BACKOFF_MAX_MS = 300_000
/** The retry backoff is reset if the UDP relay has worked for this long. */
export const UDP_STABLE_AFTER_MS = 10_000
/**
 * The pause after each hole punching probe. WireGuard sends asynchronously, so changing the endpoint sooner could send
 * the probe to the wrong address.
 */
export const PUNCH_PROBE_DELAY_MS = 10
/** How often, and at what interval, hole punching checks whether the peer's packet has arrived directly. */
export const PUNCH_CHECKS_MAX = 4
export const PUNCH_CHECK_INTERVAL_MS = 40
/** The timeout for one side's step in hole punching. It allows for a round trip and several `wg` calls under load. */
export const PUNCH_STEP_TIMEOUT_MS = 2_000
/**
 * After hole punching has opened a direct path, datagrams that still arrive through the TCP tunnel are discarded for
 * this long. They would make WireGuard switch the peer's endpoint back to the tunnel.
 */
export const PUNCH_SETTLE_DURATION_MS = 500
/** The minimum interval between hole punching attempts with one peer, because each attempt runs `wg` about 14 times. */
export const PUNCH_INTERVAL_MIN_MS = 1_000
/**
 * The backoff range for hole punching. Retries back off because each attempt delays traffic by 0.4 s, and because hole
 * punching never succeeds through some NATs.
 */
export const PUNCH_BACKOFF_MIN_MS = 1_000
export const PUNCH_BACKOFF_MAX_MS = 600_000

/**
 * How often WireGuard's byte counters are polled while sent data gets no reply. A dead path shows as a growing sent
 * counter with a constant received counter. Polls must be frequent to see that, because TCP senders soon back off.
 */
export const POLL_UNANSWERED_INTERVAL_MS = 1_000
/**
 * How often WireGuard is polled while the mesh interface both sends and receives. Polling is still needed, because the
 * interface's counters do not reveal that a single peer has stopped answering.
 */
export const POLL_ACTIVE_INTERVAL_MS = 5_000
/** How often a better endpoint than the one in use is probed. */
export const BETTER_PATH_PROBE_INTERVAL_MS = 2_000
/** The minimum interval between the keepalives that announce a local address change to all peers. */
export const ROAMING_INTERVAL_MS = 3_000
