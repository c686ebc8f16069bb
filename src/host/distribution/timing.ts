/** Intervals and limits of the distribution. Milliseconds, unless the name says otherwise. */

/** While a person waits for a start. */
export const POLL_FAST_MS = 150
/** Longer than any healthy start takes. */
export const FAST_PHASE_MS = 60_000
export const POLL_UNHEALTHY_MS = 1_000
/** Each takes about 10 ms of CPU. */
export const POLL_HEALTHY_MS = 5_000
/** For a process that is not our child: nobody signals its exit. Each poll costs 50 µs. */
export const PRESENCE_MS = 1_000
/** For what a person must mend. */
export const POLL_BLOCKED_MS = 3_000
/** Only a new order gives this machine something to do. */
export const POLL_IDLE_MS = 60_000

/** Back-off of restarts, which doubles. */
export const RESTART_MIN_MS = 1_000
export const RESTART_MAX_MS = 30_000
/** A run this long resets the back-off. */
export const STABLE_MS = 60_000
/**
 * Between new beginnings of a founding. Each leaves up to 128 MiB of etcd's log aside, which muster never deletes.
 * With these pauses, a program that always fails makes eight on its first day, and ten in a month.
 */
export const anewAfterMs = (times: number): number => 10_000 * 4 ** times
/** Exits in a row. One is normal: a joiner may lose a race with a membership change. */
export const FAILURES_SHOWN = 2

/** For this machine's own member. etcd gives its own health check 1 s. */
export const REQUEST_MS = 2_500
/**
 * For status calls until the member here serves clients. Short: one poll promotes a joiner, and the next
 * waits for them.
 */
export const OWN_ANSWER_MS = 300
export const OTHERS_ANSWER_MS = 1_000
/** For a membership change, which a quorum writes to disk. */
export const CHANGE_MS = 6_000
/**
 * For etcd to transfer leadership, which takes a heartbeat. Where no member can take it, etcd would wait 5 s
 * and two elections. A kill is safe: its log survives.
 */
export const END_GRACE_MS = 5_000

/** Before the status shows a usually transient problem. */
export const PATIENCE_MS = 5_000
/** etcd elects within two election timeouts, unless members are missing. */
export const LEADER_PATIENCE_MS = 10_000
/** etcd answers nothing while it replays a large log from a slow disk. */
export const ANSWER_PATIENCE_MS = 30_000

/** For a leftover learner. A healthy joiner is one for seconds. */
export const EVICT_AFTER_MS = 10_000
/** While a leftover learner blocks all other joiners. */
export const POLL_EVICT_MS = 1_000

/** k3s takes half a minute to start. */
export const KUBERNETES_POLL_FAST_MS = 500
/** Before an unready program's log is read. A healthy start logs no such errors by then. */
export const COMPLAINT_PATIENCE_MS = 15_000
/** Between two readings, each of which runs journalctl. */
export const COMPLAINT_MS = 5_000
/** For k3s to transfer leadership and end its kubelet. Its containers run on. */
export const KUBERNETES_END_GRACE_MS = 30_000
/** How long a server that answered stays chosen. */
export const TARGET_MS = 30_000
/** A node that was ready knows all servers, and finds another by itself, unless all of them were replaced. */
export const OWN_FAILOVER_MS = 60_000
/** k3s removes a deleted Node's etcd member within moments. After this, muster does. */
export const MEMBER_REMOVAL_MS = 30_000
/** For a person's command, which may download over a slow line. */
export const HOOK_MS = 600_000
/** A small machine with a slow card takes a minute. */
export const RESET_MS = 10 * 60_000
/** For a large datastore on a slow disk. */
export const SNAPSHOT_MS = 300_000
/**
 * For an unstarted learner: a joining k0s first makes its keys, for most of a minute on a small busy machine.
 * A longer wait would block all joiners, its own retry included. k0s itself retries for four minutes.
 */
export const UNSTARTED_MS = 90_000
/** The first server has unpacked itself by then: other machines may share its cores. */
export const UNPACK_AFTER_MS = 5_000
