/** The protocol's intervals and limits, and why. Clocks of two nodes are never compared. */

/** Tells living machines from remembered ones. */
export const RECORD_RENEW_MS = 10_000
/** Once formed, records only repair gossip: 20 bytes/s with ten nodes. */
export const RECORD_FORMED_RENEW_MS = 300_000
/** Three missed renewals. */
export const RECORD_FRESH_MS = 30_000
/** Reserved on disk at once, so that a renewal needs no write. */
export const RECORD_SEQ_BLOCK = 1_000
/** Non-members' records are dropped first. */
export const RECORDS_MAX = 4_096
/** 64 × 8 KiB stays below the frame limit. */
export const RECORDS_PER_MESSAGE = 64

/** From this size on less is sent to everybody: work would grow with the square of the number. */
export const LARGE_CLUSTER_FROM = 32
/** From this size on only some nodes answer a newcomer, and one of them sends it all records. */
export const SHARED_WORK_FROM = 8
/** Each has 64 of 4,096 records. */
export const RECORD_BUCKETS = 64
/** A newcomer asks many nodes for some each. */
export const RECORDS_PER_ANSWER = 2 * RECORDS_PER_MESSAGE
/** To make patches from: half a minute of admissions. */
export const PLANS_REMEMBERED = 16
/** Each entry makes every node write a plan. */
export const ADMIT_PAUSE_MS = 2_000

export const GOSSIP_BOOTSTRAP_MS = 1_000
/** Work that is not urgent waits so long for another reason to wake up. */
export const TIMER_SLACK_MS = 1_000
/** Heartbeats carry the news, and gossip only repairs. */
export const GOSSIP_FORMED_MS = 10_000
/** If all nodes are connected and none restarted lately. */
export const GOSSIP_IDLE_MS = 20_000
/** A restarted node is asked in every round: its disk may run twice, and either machine may answer. */
export const RESTART_ASKED_MS = 60_000
export const RESTARTS_ASKED_MAX = 8
/** Before asking the next peer: all would send the same records. */
export const RECORDS_ASK_MS = 500
/** Peers per round while a cluster forms, and for news. Later one. */
export const GOSSIP_FANOUT = 2
/** Peers that news is pushed to. */
export const PUSH_MAX = 64

/** For each rank, so that there is usually one candidate. */
export const CANDIDATE_RANK_WAIT_MS = 1_500
/** Longer than a round trip on a bad link. */
export const BOOTSTRAP_RETRY_MS = 400
/** A founding waits for the latency to a new peer: three pings from anywhere. */
export const LATENCY_MEASURED_MS = 2_000
/** Between servers, if nearer machines can serve: each write to the datastore takes a round trip. */
export const SERVER_LATENCY_MAX_MS = 100
/** A quorum of promises waits this long for the other founders. */
export const BOOTSTRAP_GRACE_MS = 600
/** Plus as much jitter. Each refusal doubles it. */
export const BOOTSTRAP_BACKOFF_MS = 700
export const BOOTSTRAP_BACKOFF_MAX_MS = 10_000
/** Until a founder listens to the same candidate again: a Byzantine one must leave others some seconds. */
export const CANDIDACY_PAUSE_MAX_MS = 60_000
/**
 * Data without a plan blocks a founding until its machines have booted. Anyone can claim to have such data.
 */
export const ORPHAN_DATA_MS = 10 * 60_000
/** After this, a candidacy without a genesis is dead. */
export const BOOTSTRAP_PATIENCE_MS = 3_000
/** So that no liar uses up the terms with one message. */
export const TERM_JUMP_MAX = 1_000

/** At one a second half of an idle server's work. A broken connection shows a dead process sooner. */
export const LEADER_HEARTBEAT_MS = 2_000
/** Without a leader (Raft §9.3: well above a round trip). */
export const LEADERLESS_ELECTION_MIN_MS = 2_500
export const LEADERLESS_ELECTION_JITTER_MS = 1_500
/** After a known leader's last heartbeat: one may get lost. */
export const ELECTION_TIMEOUT_MS = 4_500
/** The connection to the leader broke. */
export const ELECTION_BROKEN_MIN_MS = 250
export const ELECTION_BROKEN_JITTER_MS = 500
/** Check-quorum (Raft §6.2). */
export const LEADER_QUORUM_MS = 6_000
/** For an answer over another connection. */
export const LEADER_RECONNECT_MS = 4_000
/** For the second voter to sign: some round trips and a write. */
export const SECOND_VOTER_MS = 5_000
/** Between nodes of different eras. */
export const GENERATION_RETRY_MS = 2_000
/** A node that hears of the next era follows at once, or not at all. Then both sides report it. */
export const GENERATION_BEHIND_MS = 10_000
/** In status, after the last message: three rounds of gossip. */
export const GENERATION_SHOWN_MS = 30_000
/** A round trip, a plan and a write of a slow server. */
export const SURVEY_MS = 3_000
/** Per era, without ends of removals and ways back (plan.ts). A node that was off verifies all. */
export const VOTER_CHANGES_MAX = 250

export const CAUSES_MAX = 64

/**
 * Two renewals may get lost. Voters keep their promise one second longer, a margin for clocks and kernel
 * timers: the address moves four to five seconds after its holder lost power.
 */
export const ADDRESS_RENEW_MS = 1_000
export const ADDRESS_LEASE_MS = 4_000
export const ADDRESS_PROMISE_MS = 5_000

/** A server keeps its manifests this long after a heartbeat: one may get lost, and the next be late. */
export const MANIFEST_LEASE_MS = 6_000
/** A new lease counts once heartbeats have come over this time: more than a burst of old ones. */
export const MANIFEST_STEADY_MS = 3_000
/** For a silent server's lease to end: a deposed leader's check-quorum, one more heartbeat, the lease, a margin. */
export const MANIFEST_HANDOVER_MS = LEADER_QUORUM_MS + LEADER_HEARTBEAT_MS + MANIFEST_LEASE_MS + 1_000

/** A voter knocks at a kubelet for so long: the kernel repeats a lost SYN after a second. */
export const PROBE_MS = 2_000
/** The leader asks again after a probe and a slow round trip. */
export const PROBE_ROUND_MS = 3_000
/** An answer counts from when it was asked for until that of the next round is due. */
export const PROBE_VALID_MS = 2 * PROBE_ROUND_MS + TIMER_SLACK_MS
/** Machines in one round. */
export const PROBED_MAX = 64
/** The least wait for a machine that the mesh reaches only through its daemon: above a restart of muster. */
export const FAILOVER_RELAYED_MS = 60_000
/** After so much silence Kubernetes has done everything by itself. */
export const FAILOVER_END_MS = 8 * 60_000
/** Then a machine no longer counts as one of most that are silent. By then none that went with it is a suspect. */
export const FAILOVER_FORGET_MS = 10 * 60_000

/** Between two looks at the apps that a rollout waits for. */
export const APPS_LOOK_MS = 2_000
/** Above the host's timeouts for all its requests. */
export const APPS_ANSWER_MS = 30_000
/** Then the wait is a problem. A leader that does not know which apps were ready before goes on. */
export const APPS_PATIENCE_MS = 5 * 60_000

export const REPLICATION_RETRY_MS = 400

/** For mesh paths to all living nodes: one machine with a broken WireGuard must not hold up the others. */
export const MESH_PATIENCE_MS = 20_000

/** How often a non-voter may send a heartbeat. It does if it has news. */
export const MEMBER_HEARTBEAT_MS = 2_000
/** Without news. At two seconds heartbeats were 40 % of an idle agent's work. */
export const IDLE_MEMBER_HEARTBEAT_MS = 4_000
/** Beyond it each member sends fewer (heartbeat-timing.ts). */
export const FULL_RATE_HEARTBEATS_MAX = 128
/** Besides changes: a reset stream loses data, and neither side notices. */
export const FACTS_REPEAT_MS = 10_000
/** One heartbeat may get lost. */
export const SILENT_MS = 3_000
/** For a connected node, heard only every {@link IDLE_MEMBER_HEARTBEAT_MS} or {@link LEADER_HEARTBEAT_MS}. */
export const CONNECTED_SILENT_MS = 6_000
/**
 * For a connected agent. All hear when one falls silent or comes back: when many were late for a moment, that
 * news alone made them late again.
 */
export const LARGE_CLUSTER_SILENT_MS = 10_000
/** To reconnect before a node counts as silent. */
export const RECONNECT_MS = 2_000
/** Then a joiner asks the next server. */
export const JOIN_RETRY_MS = 1_000

/** How often a replaced server asks to be taken back. */
export const RETURN_RETRY_MS = 10_000

/** For one peer to answer: all show the same genesis at once. */
export const GENESIS_ASK_MS = 500
/** For an unproven genesis, even while a whole rack boots. A liar delays a founding by no more. */
export const GENESIS_PROOF_MS = 10_000
/** The reason for the refusal may be gone. */
export const GENESIS_REFUSED_MS = 10_000
/** About an election. Then a node reports that it has no leader. */
export const LEADERLESS_MS = 3_000
/** A second election, after a split vote, is over by then. */
export const ELECTING_MS = 10_000
/** Machines find each other by then, also over a slow DHT. */
export const DISCOVERY_MS = 30_000

/** For a starting voter to hear what it has signed: machines switched on together have met by then. */
export const RECALL_MS = 10_000
export const RECALL_RETRY_MS = 1_000

export const PERMIT_RETRY_MS = 500
/** Permits must come together within a round trip on a bad link. */
export const PERMIT_ROUND_MS = 3_000
/** Later another server may be down. */
export const REBOOT_PERMIT_MS = 60_000
/**
 * A healthy server without permits then declines its act, which holds up the others. Above an election, the
 * datastore's change of leader, and the boot of a switch.
 */
export const DECLINE_MS = 60_000
/** Of silence, until an initialiser loses its act. */
export const INITIALISE_DEADLINE_MS = 60_000
/** Of silence or failure, until a joiner goes to the end of the queue. */
export const JOIN_DEADLINE_MS = 120_000
/** If it is seen working: k3s takes a minute on a small machine with a slow card, more with images. */
export const K3S_DEADLINE_MS = 10 * 60_000
/** A node not healthy by then halts the rollout. */
export const UPGRADE_DEADLINE_MS = 10 * 60_000
/** A new etcd heartbeat restarts the servers, so the latency must last. A faster one can wait longer. */
export const HEARTBEAT_SLOWER_AFTER_MS = 10 * 60_000
export const HEARTBEAT_FASTER_AFTER_MS = 24 * 60 * 60_000
/** Many errors pass while something starts. */
export const UPGRADE_ERROR_MS = 60_000
/** A machine is healthy after this long without a break. */
export const OS_STEADY_MS = 10_000
/** For the reboot: drain, firmware, memory tests. Becoming healthy comes on top. */
export const OS_ROLLOUT_STEP_MS = 20 * 60_000
/** Then a server without a leader counts for no quorum: above any election, lease or permit. */
export const ISOLATED_MS = 90_000
/** A node checks every second or two. After a longer gap it was frozen. */
export const ISOLATED_GAP_MS = 10_000
/** After the datastore reported no leader: k3s ends without a quorum, and its etcd is slow to answer. */
export const DATASTORE_SILENT_MS = 30_000
/** Two rounds of permits. Then the command hears who is missing. */
export const GUARDED_COMMAND_ASK_MS = 6_000
/** Until an unused act that no command wants is given back: above a slow start. */
export const GUARDED_COMMAND_ABANDONED_MS = 15_000
/** A waiting command asks once a second. */
export const GUARDED_COMMAND_FRESH_MS = 4_000
/** Most reboots take less. */
export const HOLDER_SILENT_MS = 2 * 60_000
/** Then an agent asks the next server. */
export const SECRET_RETRY_MS = 1_000
/** So that status can say since when. */
export const PROBLEMS_MS = 5_000
/** A blocked node repeats its problem for newcomers. */
export const SHARED_PROBLEM_REPEAT_MS = 10_000
export const SHARED_PROBLEM_GONE_MS = 30_000
/** For lost servers, and removals under way. */
export const MEMBERSHIP_MS = 500
/** After a longer gap a server restarts its counts of others' silence. A reboot or update takes less. */
export const SILENCE_GAP_MAX_MS = 10 * 60_000
/** The most that a restart loses of these counts. */
export const SILENCE_KEPT_MS = 60_000
/** Until a removal is cancelled. Servers that only reboot are back by then. */
export const REMOVAL_UNSAFE_MS = 120_000
/** If replaced servers came back (server-replacement.ts). */
export const REPLACE_BACKOFF_FACTOR = 4
/** A weekend and some hours. */
export const REPLACE_BACKOFF_MAX_MS = 72 * 60 * 60_000
/** By then the first agent has heard of its promotion, and said so. */
export const NEXT_PROMOTION_MS = 5_000
/** For an answer: an election and some entries. */
export const COMMAND_WAIT_MS = 15_000
export const COMMAND_RETRY_MS = 1_000
/** For an answer from where a starting voter ran before: some round trips on a bad link. */
export const CLONE_SOUGHT_MS = 3_000
/** The host looks for a clone every ten seconds. */
export const CLONE_GONE_MS = 60_000
export const REMOVED_TOLD_MS = 5_000
/** By then people look for a reason, so status shows the act. */
export const LOCK_LONG_MS = 5 * 60_000

/** Records live in the DHT for hours, peers do not. */
export const PUBLISH_MS = 10 * 60_000

/** Before it asks the origin, a node hears what others have: a redial and an answer of a busy machine. */
export const CONTENT_SETTLE_MS = 10_000
/** Then a node that has not begun loses its turn. */
export const CONTENT_TURN_MS = 4_000
/** Without progress; above a server's slow first byte. */
export const CONTENT_STALL_MS = 15_000

/** `volume_backups` of new clusters. A lost machine costs this much data, and each backup pauses the app. */
export const VOLUME_BACKUPS_MS = 3_600_000

/** `failover_after` of new clusters. By then a connected machine has missed two heartbeats, or an agent one. */
export const FAILOVER_AFTER_MS = 6_000
/** After some six minutes Kubernetes moves the pods by itself. */
export const FAILOVER_AFTER_MAX_MS = 5 * 60_000
