/** Defines the poll intervals, timeouts and limits for running etcd, k3s and k0s. */

/** etcd's poll interval just after a start or a change, when an operator may be waiting. */
export const FAST_POLL_INTERVAL_MS = 150
/**
 * How long etcd, k3s or k0s is polled more often after a start or a configuration change. A normal start takes less.
 */
export const FAST_PHASE_DURATION_MS = 60_000
export const UNHEALTHY_POLL_INTERVAL_MS = 1_000
/** The poll interval of a healthy node. Each poll takes about 10 ms of CPU time. */
export const HEALTHY_POLL_INTERVAL_MS = 5_000
/**
 * How often to check whether a process started by a previous daemon has exited. Polling (50 µs each time) is needed
 * because this daemon is not the parent and gets no SIGCHLD.
 */
export const ADOPTED_POLL_INTERVAL_MS = 1_000
/** The retry interval while a problem needs an operator to fix it. */
export const BLOCKED_POLL_INTERVAL_MS = 3_000
/** The poll interval while no distribution should run. A change of the desired state wakes the loop immediately. */
export const STOPPED_POLL_INTERVAL_MS = 60_000

/** The initial delay before a crashed etcd, k3s or k0s is restarted. It doubles with each consecutive exit. */
export const RESTART_BACKOFF_MIN_MS = 1_000
export const RESTART_BACKOFF_MAX_MS = 30_000
/** How long a process must run without exiting before its restart backoff is reset. */
export const STABLE_AFTER_MS = 60_000
/**
 * The backoff between bootstrap attempts. Each attempt leaves up to 128 MiB of etcd logs, which muster never deletes. A
 * bootstrap that always fails makes eight attempts on the first day, and ten in a month.
 */
export const bootstrapBackoffMs = (retries: number): number => 10_000 * 4 ** retries
/**
 * The number of consecutive exits after which a problem is reported. A single exit is normal, because a join can fail
 * while another etcd membership change is in progress.
 */
export const REPORT_AFTER_EXITS = 2

/** The timeout of a request to etcd or the API server. For comparison, etcd's own health check allows 1 s. */
export const DATASTORE_REQUEST_TIMEOUT_MS = 2_500
/**
 * The timeout of a status request to the local etcd during its startup, when requests can hang. It is short, so that a
 * hanging request does not delay joining the cluster.
 */
export const LOCAL_STATUS_TIMEOUT_MS = 300
export const PEER_STATUS_TIMEOUT_MS = 1_000
/** The timeout of an etcd membership change, which a quorum must write to disk. */
export const MEMBERSHIP_CHANGE_TIMEOUT_MS = 6_000
/**
 * The time between SIGTERM and SIGKILL for etcd. A leadership transfer takes one heartbeat, but without a successor
 * etcd would wait for 5 s plus two election timeouts. Killing etcd is safe, because its log is durable.
 */
export const ETCD_STOP_GRACE_MS = 5_000

/** How long a usually transient problem must persist before the status shows it. */
export const TRANSIENT_PROBLEM_GRACE_MS = 5_000
/** How long etcd may lack a leader before muster reports a problem. An election takes up to two election timeouts. */
export const NO_LEADER_GRACE_MS = 10_000
/** How long etcd may be unresponsive before muster reports a problem. This allows for a slow log replay at startup. */
export const NO_RESPONSE_GRACE_MS = 30_000

/** The delay before an abandoned etcd learner is removed. A healthy joining server is a learner for only seconds. */
export const EVICT_AFTER_MS = 10_000
/** The poll interval while an abandoned etcd learner blocks other servers from joining. */
export const EVICT_POLL_INTERVAL_MS = 1_000

/** The poll interval just after a start of k3s or k0s. It is slower than etcd's, because k3s takes 30 s to start. */
export const KUBERNETES_FAST_POLL_INTERVAL_MS = 500
/** How long k3s or k0s may be unready before muster scans its log. The delay skips the errors of a normal startup. */
export const LOG_SCAN_DELAY_MS = 15_000
/** The minimum interval between log scans, each of which runs journalctl. */
export const LOG_SCAN_INTERVAL_MS = 5_000
/** The SIGTERM grace period for k3s to transfer leadership and stop its kubelet. Containers keep running. */
export const KUBERNETES_STOP_GRACE_MS = 30_000
/** How long a node keeps its chosen server before it probes the servers again. */
export const SERVER_PROBE_INTERVAL_MS = 30_000
/**
 * How long a node may be unready before muster restarts its k3s or k0s with another server's address. Usually a
 * node switches servers by itself, unless all the servers that it knew were replaced.
 */
export const SWITCH_SERVER_AFTER_MS = 60_000
/** How long muster waits for k3s to remove a deleted Node's etcd member, before muster removes the member itself. */
export const MEMBER_REMOVAL_DELAY_MS = 30_000
/** The timeout of a user's hook command, which may download files over a slow connection. */
export const HOOK_TIMEOUT_MS = 600_000
/** The timeout of a datastore reset or restore. A small machine with a slow SD card takes a minute. */
export const DATASTORE_RESET_TIMEOUT_MS = 10 * 60_000
/** The timeout of saving or restoring a snapshot, long enough for a large datastore on a slow disk. */
export const ETCD_SNAPSHOT_TIMEOUT_MS = 300_000
/**
 * The delay before muster removes an etcd learner that never started and blocks other servers from joining. It is
 * longer than the minute that a joining k0s may spend generating keys, and shorter than the four minutes after which a
 * blocked k0s gives up.
 */
export const UNSTARTED_LEARNER_GRACE_MS = 90_000
/**
 * How long a joining machine waits before it extracts k3s. The delay leaves the CPU to the first server, which then
 * starts sooner if the machines are VMs on the same host.
 */
export const UNPACK_AFTER_MS = 5_000

/**
 * How long containers get to exit when muster restarts all pods after a datastore restore. The time is short, because
 * no pod on the machine starts again until all containers have stopped.
 */
export const CONTAINER_GRACE_MS = 15_000
