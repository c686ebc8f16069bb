/** Defines the poll intervals, timeouts and limits for running etcd, k3s and k0s. */

/** etcd's poll interval just after a start or a change, when an operator may be waiting. */
export const POLL_FAST_MS = 150
/** How long fast polling lasts after a start or a change. This is longer than any healthy start takes. */
export const FAST_PHASE_MS = 60_000
export const POLL_UNHEALTHY_MS = 1_000
/** The poll interval of a healthy node. Each poll takes about 10 ms of CPU time. */
export const POLL_HEALTHY_MS = 5_000
/** The poll interval for the exit of an adopted process, which sends no SIGCHLD. Each poll takes 50 µs. */
export const PRESENCE_MS = 1_000
/** The retry interval while a problem needs an operator to fix it. */
export const POLL_BLOCKED_MS = 3_000
/** The poll interval while nothing should run. A new order wakes the loop immediately. */
export const POLL_IDLE_MS = 60_000

/** The bounds of the restart backoff, which doubles with each consecutive exit. */
export const RESTART_MIN_MS = 1_000
export const RESTART_MAX_MS = 30_000
/** A process that has run for this long resets the restart backoff. */
export const STABLE_MS = 60_000
/**
 * The backoff between bootstrap attempts. Each attempt leaves up to 128 MiB of etcd logs, which muster never deletes. A
 * bootstrap that always fails makes eight attempts on the first day, and ten in a month.
 */
export const bootstrapBackoffMs = (times: number): number => 10_000 * 4 ** times
/** How many consecutive exits are reported as a problem. One is normal: a join may race with a membership change. */
export const FAILURES_SHOWN = 2

/** The timeout of a request to etcd or the API server. For comparison, etcd's own health check allows 1 s. */
export const REQUEST_MS = 2_500
/** The status timeouts while the local etcd does not serve clients yet. They are short, so as not to delay a join. */
export const OWN_ANSWER_MS = 300
export const OTHERS_ANSWER_MS = 1_000
/** The timeout of an etcd membership change, which a quorum must write to disk. */
export const CHANGE_MS = 6_000
/**
 * The time between SIGTERM and SIGKILL for etcd. A leadership transfer takes one heartbeat, but without a successor
 * etcd would wait for 5 s plus two election timeouts. Killing etcd is safe, because its log is durable.
 */
export const END_GRACE_MS = 5_000

/** How long a usually transient problem must persist before the status shows it. */
export const PATIENCE_MS = 5_000
/** How long etcd may lack a leader before that is reported. With a quorum, an election takes at most two timeouts. */
export const NO_LEADER_GRACE_MS = 10_000
/** How long etcd may be unresponsive before that is reported. Replaying a large log from a slow disk blocks it. */
export const NO_RESPONSE_GRACE_MS = 30_000

/** The delay before an abandoned etcd learner is removed. A healthy joining server is a learner for only seconds. */
export const EVICT_AFTER_MS = 10_000
/** The poll interval while an abandoned etcd learner blocks other servers from joining. */
export const POLL_EVICT_MS = 1_000

/** The poll interval just after a start of k3s or k0s. It is slower than etcd's, because k3s takes 30 s to start. */
export const KUBERNETES_POLL_FAST_MS = 500
/** How long k3s or k0s may be unready before its log is scanned. A healthy start has stopped logging errors by then. */
export const LOG_SCAN_DELAY_MS = 15_000
/** The minimum interval between log scans, each of which runs journalctl. */
export const LOG_SCAN_INTERVAL_MS = 5_000
/** The SIGTERM grace period for k3s to transfer leadership and stop its kubelet. Containers keep running. */
export const KUBERNETES_END_GRACE_MS = 30_000
/** How long a node keeps its chosen server before it probes the servers again. */
export const TARGET_MS = 30_000
/** How long a previously ready node gets to switch servers by itself, which fails only if all servers were replaced. */
export const OWN_FAILOVER_MS = 60_000
/** How long k3s gets to remove a deleted Node's etcd member, normally a matter of moments, before muster removes it. */
export const MEMBER_REMOVAL_MS = 30_000
/** The timeout of a user's hook command, which may download files over a slow connection. */
export const HOOK_MS = 600_000
/** The timeout of a datastore reset or restore. A small machine with a slow SD card takes a minute. */
export const RESET_MS = 10 * 60_000
/** The timeout of saving or restoring a snapshot, long enough for a large datastore on a slow disk. */
export const SNAPSHOT_MS = 300_000
/**
 * The delay before a learner that never started is removed. A joining k0s may first spend a minute generating keys. A
 * longer delay would block all joins, including the node's own retries, which k0s continues for four minutes.
 */
export const UNSTARTED_MS = 90_000
/** The delay before k3s is extracted in advance, so that the first server can go first if machines share CPUs. */
export const UNPACK_AFTER_MS = 5_000
