/** Defines the protocol's intervals and limits. The clocks of two nodes are never compared. */

/** How often a node renews its gossip record during discovery, to show that it is still alive. */
export const RECORD_RENEW_MS = 10_000
/**
 * How often a node renews its gossip record once the cluster has formed. Renewals then only make up for lost updates,
 * and cost 20 bytes/s with ten nodes.
 */
export const RECORD_FORMED_RENEW_MS = 300_000
/** A gossip record counts as stale after three missed renewals. */
export const RECORD_FRESH_MS = 30_000
/** How many record sequence numbers are reserved on disk at once, so that most renewals need no write. */
export const RECORD_SEQ_BLOCK = 1_000
/** The maximum number of stored gossip records. Records of non-members are evicted to make room. */
export const RECORDS_MAX = 4_096
/** The batch size for gossip records. 64 records of 8 KiB stay below the frame size limit. */
export const RECORDS_PER_MESSAGE = 64

/** Clusters with at least this many members broadcast less, because traffic would grow quadratically. */
export const LARGE_CLUSTER_FROM = 32
/** From this cluster size on, only some nodes respond to a new node, and only one sends it all records. */
export const SHARED_WORK_FROM = 8
/** The number of hash buckets for comparing gossip records. A full store has about 64 records per bucket. */
export const RECORD_BUCKETS = 64
/** The maximum number of records per gossip response. A new node fetches the rest from other peers. */
export const RECORDS_PER_ANSWER = 2 * RECORDS_PER_MESSAGE
/**
 * How many earlier plans are kept, so that a lagging peer can be sent a diff. This covers half a minute while nodes are
 * joining.
 */
export const PLANS_REMEMBERED = 16
/** The pause between admission batches in a large cluster, because each batch makes every node write to disk. */
export const ADMIT_PAUSE_MS = 2_000

export const GOSSIP_BOOTSTRAP_MS = 1_000
/** How long non-urgent timers may be delayed, so that they can share a wake-up with other work. */
export const TIMER_SLACK_MS = 1_000
/** The gossip interval once the cluster has formed. Heartbeats carry updates, and gossip only repairs gaps. */
export const GOSSIP_FORMED_MS = 10_000
/** The gossip interval in a small, fully connected cluster in which no node has restarted recently. */
export const GOSSIP_IDLE_MS = 20_000
/** How long a restarted node is included in every gossip round, to detect a clone with the same identity. */
export const RESTART_ASKED_MS = 60_000
export const RESTARTS_ASKED_MAX = 8
/** The minimum interval between requests for gossip records, because all peers would send the same ones. */
export const RECORDS_ASK_MS = 500
/** The number of peers per gossip round during bootstrap, and for announcing a plan. Other rounds use one. */
export const GOSSIP_FANOUT = 2
/** The maximum number of peers that an update is pushed to. */
export const PUSH_MAX = 64

/** The delay per rank before a node becomes a bootstrap candidate, so that candidates rarely compete. */
export const CANDIDATE_RANK_WAIT_MS = 1_500
/** How often a bootstrap candidate resends its requests. This exceeds a round trip on a bad link. */
export const BOOTSTRAP_RETRY_MS = 400
/** How long bootstrap waits for the latency measurement of a new peer. This allows three long-distance pings. */
export const LATENCY_MEASURED_MS = 2_000
/** Machines with a higher latency are avoided as servers, because each datastore write takes a round trip. */
export const SERVER_LATENCY_MAX_MS = 100
/** How long a bootstrap candidate that has a quorum of promises waits for the remaining machines. */
export const BOOTSTRAP_GRACE_MS = 600
/** The initial backoff of a rejected bootstrap candidate, plus as much jitter. Each rejection doubles it. */
export const BOOTSTRAP_BACKOFF_MS = 700
export const BOOTSTRAP_BACKOFF_MAX_MS = 10_000
/** The longest time that a repeating bootstrap candidate is ignored, so that it cannot starve other candidates. */
export const CANDIDACY_PAUSE_MAX_MS = 60_000
/**
 * How long bootstrap waits if a peer has datastore files but no cluster state. The files may belong to an existing
 * cluster whose machines are still booting. The wait is limited because anyone can claim to have such files.
 */
export const ORPHAN_DATA_MS = 10 * 60_000
/** How long a node waits for another bootstrap candidate to succeed before it may become a candidate itself. */
export const CANDIDATE_TIMEOUT_MS = 3_000
/** The largest term increase per message, so that a malicious peer cannot exhaust the term numbers. */
export const TERM_JUMP_MAX = 1_000

/**
 * The leader's heartbeat interval. At 1 s, heartbeats were half of an idle server's work. A longer interval does not
 * delay the detection of a crashed process, because its connections close.
 */
export const LEADER_HEARTBEAT_MS = 2_000
/** The minimum election timeout when no leader is known. It is well above a round trip (Raft §9.3). */
export const LEADERLESS_ELECTION_MIN_MS = 2_500
export const LEADERLESS_ELECTION_JITTER_MS = 1_500
/** The election timeout after the leader's last heartbeat. It tolerates one lost heartbeat. */
export const ELECTION_TIMEOUT_MS = 4_500
/** The minimum election timeout after the connection to the leader has closed. */
export const ELECTION_BROKEN_MIN_MS = 250
export const ELECTION_BROKEN_JITTER_MS = 500
/** A leader steps down if no majority has responded for this long (check-quorum, Raft §6.2). */
export const LEADER_QUORUM_MS = 6_000
/** How long an agent that lost its connection to the leader waits for a reply over a new connection. */
export const LEADER_RECONNECT_MS = 4_000
/**
 * How long a cluster's only voter waits for a second server to sign its own promotion. This allows a few round trips
 * and a write.
 */
export const SECOND_VOTER_MS = 5_000
/** The retry interval for messages that move a peer to another cluster generation. */
export const GENERATION_RETRY_MS = 2_000
/** How long a peer may stay in an earlier cluster generation before that is reported as a conflict. */
export const GENERATION_BEHIND_MS = 10_000
/** How long a disconnected peer of another cluster generation stays in the status: three gossip rounds. */
export const GENERATION_SHOWN_MS = 30_000
/** How long `muster recover` waits for peers. This allows a round trip, a plan transfer and a slow write. */
export const SURVEY_MS = 3_000
/**
 * The maximum number of voter changes per cluster generation, because a returning node must verify every change.
 * Completing a removal and returning to earlier voters are exempt (plan.ts).
 */
export const VOTER_CHANGES_MAX = 250

export const CAUSES_MAX = 64

/**
 * The shared address lease tolerates two lost renewals. Voters reserve the address one second longer, as a margin for
 * clocks and kernel timers. The address therefore moves four to five seconds after the lease holder loses power.
 */
export const ADDRESS_RENEW_MS = 1_000
export const ADDRESS_LEASE_MS = 4_000
export const ADDRESS_PROMISE_MS = 5_000

/** How long a server keeps its manifests after a heartbeat. This tolerates one lost and one late heartbeat. */
export const MANIFEST_LEASE_MS = 6_000
/**
 * A server must receive leader heartbeats for this long before it applies manifests again. A burst of delayed
 * heartbeats would not prove that its manifests are current.
 */
export const MANIFEST_STEADY_MS = 3_000
/** The longest that an unreachable server's manifest lease can last, even if a deposed leader renews it. */
export const MANIFEST_HANDOVER_MS = LEADER_QUORUM_MS + LEADER_HEARTBEAT_MS + MANIFEST_LEASE_MS + 1_000

/** The timeout for a voter's TCP probe of a kubelet. The kernel retransmits a lost SYN after one second. */
export const PROBE_MS = 2_000
/** How often the leader requests kubelet probes. This allows one probe and a slow round trip. */
export const PROBE_ROUND_MS = 3_000
/** How long a probe result is valid, measured from the request. It lasts until the next result is due. */
export const PROBE_VALID_MS = 2 * PROBE_ROUND_MS + TIMER_SLACK_MS
/** The maximum number of machines that are probed in one round. */
export const PROBED_MAX = 64
/** The minimum failover delay for a machine on a relayed mesh path, which a muster restart also interrupts. */
export const FAILOVER_RELAYED_MS = 60_000
/** Failover ends once a machine has been unreachable this long, because Kubernetes has moved its pods by then. */
export const FAILOVER_END_MS = 8 * 60_000
/** Machines unreachable this long no longer count in the check for a mass outage. This exceeds FAILOVER_END_MS. */
export const FAILOVER_FORGET_MS = 10 * 60_000

/** The polling interval for the apps that a rollout waits for. */
export const APPS_LOOK_MS = 2_000
/** How long the core waits for the host to report app readiness. This exceeds the host's request timeouts. */
export const APPS_ANSWER_MS = 30_000
/**
 * A rollout that waits longer than this for apps reports a problem. If the leader does not know which apps were healthy
 * before the rollout, it stops waiting.
 */
export const APPS_OVERDUE_MS = 5 * 60_000

export const REPLICATION_RETRY_MS = 400

/** How long a node waits for mesh paths to all live peers, so that one broken peer cannot block the others. */
export const MESH_WAIT_MS = 20_000

/** How often a non-voter checks whether its status has changed, and sends a heartbeat if it has. */
export const MEMBER_HEARTBEAT_MS = 2_000
/** An agent's heartbeat interval while nothing changes. At 2 s, heartbeats were 40% of an idle agent's work. */
export const IDLE_MEMBER_HEARTBEAT_MS = 4_000
/** In clusters with more members than this, each member sends heartbeats less often (heartbeat-timing.ts). */
export const FULL_RATE_HEARTBEATS_MAX = 128
/** How often a node resends its unchanged status, because a stream reset can lose data unnoticed. */
export const FACTS_REPEAT_MS = 10_000
/** A disconnected node counts as unreachable this long after its last message. One heartbeat may be lost. */
export const SILENT_MS = 3_000
/** A connected node counts as unreachable this long after its last message. This exceeds heartbeat intervals. */
export const CONNECTED_SILENT_MS = 6_000
/**
 * The liveness timeout for a connected agent in a large cluster. Liveness changes are broadcast, so with a shorter
 * timeout a brief delay of many agents would cause enough traffic to delay them again.
 */
export const LARGE_CLUSTER_SILENT_MS = 10_000
/** How long a node has to reconnect before it counts as unreachable. */
export const RECONNECT_MS = 2_000
/** How long a joining node waits before it asks the next server. */
export const JOIN_RETRY_MS = 1_000

/** How often a replaced server asks to rejoin the cluster. */
export const RETURN_RETRY_MS = 10_000

/** The minimum interval between requests for a genesis, because many peers advertise the same one at once. */
export const GENESIS_ASK_MS = 500
/**
 * How long bootstrap waits for a peer to prove its claim that a cluster already exists. This is long enough for a rack
 * to boot, and limits the delay from a false claim.
 */
export const GENESIS_PROOF_MS = 10_000
/** How often a node reconsiders a cluster that it refused to join, in case the reason no longer applies. */
export const GENESIS_REFUSED_MS = 10_000
/** A node reports that it has no leader after this long, which is about the duration of an election. */
export const LEADERLESS_MS = 3_000
/** How long an election may normally take, including a second round after a split vote. */
export const ELECTING_MS = 10_000
/** The time within which machines normally discover each other, even over a slow DHT. */
export const DISCOVERY_MS = 30_000

/** How long a starting voter waits for peers to report its past signatures. This covers a site-wide boot. */
export const RECALL_MS = 10_000
export const RECALL_RETRY_MS = 1_000

export const PERMIT_RETRY_MS = 500
/**
 * All approvals (permits) for taking a server down must arrive within this time, which is one round trip on a bad link.
 */
export const PERMIT_ROUND_MS = 3_000
/** A reboot permit expires after this time, because another server may have gone down since. */
export const REBOOT_PERMIT_MS = 60_000
/**
 * A healthy server that gets no permits for this long releases the disruption lock, so that others can proceed. This
 * exceeds an election, a datastore leader change and the boot of a network switch.
 */
export const DECLINE_MS = 60_000
/** The server that initialises the datastore loses the disruption lock if it is unreachable for this long. */
export const INITIALISE_DEADLINE_MS = 60_000
/** A server joining the datastore goes to the end of the queue if it is unreachable or failing for this long. */
export const JOIN_DEADLINE_MS = 120_000
/** The startup deadline for k3s on a reachable machine. A slow SD card needs a minute, or more with images. */
export const K3S_DEADLINE_MS = 10 * 60_000
/** A rollout halts if an updated node is not healthy within this time. */
export const UPGRADE_DEADLINE_MS = 10 * 60_000
/** How long a latency change must last before etcd's heartbeat is adjusted, which restarts the servers. */
export const HEARTBEAT_SLOWER_AFTER_MS = 10 * 60_000
export const HEARTBEAT_FASTER_AFTER_MS = 24 * 60 * 60_000
/** An error must last this long to halt a rollout, because many errors during startup are transient. */
export const UPGRADE_ERROR_MS = 60_000
/** A machine counts as healthy once it has passed its checks continuously for this long. */
export const OS_STEADY_MS = 10_000
/** The time allowed for a reboot in a rollout (drain, firmware, memory tests), excluding the health deadline. */
export const OS_ROLLOUT_STEP_MS = 20 * 60_000
/** A server without a leader for this long is part of no quorum. This exceeds any election, lease or permit. */
export const ISOLATED_MS = 90_000
/** A server checks every 1 to 2 s whether it is isolated. A gap longer than this means that its process was frozen. */
export const ISOLATED_GAP_MS = 10_000
/** How long a leaderless datastore may go without answering: k3s exits without a quorum, and etcd is slow. */
export const DATASTORE_SILENT_MS = 30_000
/** How long a guarded command waits for permits (two rounds) before it is told which voters are missing. */
export const GUARDED_COMMAND_ASK_MS = 6_000
/** The disruption lock is released if `muster run` leaves it unused for this long, which allows for a slow start. */
export const GUARDED_COMMAND_ABANDONED_MS = 15_000
/** A queued guarded command is dropped if it stops polling for this long. It normally polls every second. */
export const GUARDED_COMMAND_FRESH_MS = 4_000
/** An unreachable lock holder is reported once it has held the lock this long. Most reboots take less time. */
export const HOLDER_SILENT_MS = 2 * 60_000
/** How long an agent waits for its secret before it asks the next server. */
export const SECRET_RETRY_MS = 1_000
/** How often problems are evaluated, so that the status can show when each one began. */
export const PROBLEMS_MS = 5_000
/** How often a blocked node rebroadcasts its problem, so that newly connected peers receive it. */
export const SHARED_PROBLEM_REPEAT_MS = 10_000
export const SHARED_PROBLEM_GONE_MS = 30_000
/** How often the leader checks for failed servers and advances removals. */
export const MEMBERSHIP_MS = 500
/**
 * A server forgets how long its peers have been down if it was itself away this long. A reboot or update is shorter.
 */
export const SILENCE_GAP_MAX_MS = 10 * 60_000
/** How often the counters of peer downtime are saved to disk. A restart loses at most this much. */
export const DOWNTIME_SAVE_MS = 60_000
/** A server's removal is cancelled once it has been unsafe for this long. Rebooting servers are back by then. */
export const REMOVAL_UNSAFE_MS = 120_000
/** The replacement delay grows by this factor each time that replaced servers return (server-replacement.ts). */
export const REPLACE_BACKOFF_FACTOR = 4
/** The upper limit of the backoff for replacing a server. It covers a weekend. */
export const REPLACE_BACKOFF_MAX_MS = 72 * 60 * 60_000
/** How long the leader holds back other changes after a promotion, so that a second promotion can follow. */
export const NEXT_PROMOTION_MS = 5_000
/** How long a command waits for the leader's answer. This allows an election and a few plan entries. */
export const COMMAND_WAIT_MS = 15_000
export const COMMAND_RETRY_MS = 1_000
/** How long a starting voter looks for a clone at its previous addresses: a few round trips on a bad link. */
export const CLONE_SEARCH_MS = 3_000
/** A clone counts as gone if it is not seen for this long. The host checks every ten seconds. */
export const CLONE_GONE_MS = 60_000
export const REMOVED_NOTIFY_MS = 5_000
/** The status reports a disruption lock that is held for longer than this. */
export const LOCK_LONG_MS = 5 * 60_000

/** How often the leader republishes its DHT record. Records last for hours, but the peers storing them may not. */
export const PUBLISH_MS = 10 * 60_000

/**
 * How long a node waits for peers to offer a file before it uses the origin URL. This allows a reconnection and a slow
 * reply.
 */
export const CONTENT_SETTLE_MS = 10_000
/** How long a node has to start a download before the next node in order tries. */
export const DOWNLOAD_STAGGER_MS = 4_000
/** A download counts as stalled after this long without progress. This exceeds a slow time to first byte. */
export const CONTENT_STALL_MS = 15_000

/** The default for `volume_backups`. It limits the data lost with a machine, but each backup pauses the app. */
export const VOLUME_BACKUPS_MS = 3_600_000

/** The default for `failover_after`. By then a connected server has missed two heartbeats, and an agent one. */
export const FAILOVER_AFTER_MS = 6_000
/** The upper limit of `failover_after`. After about six minutes, Kubernetes moves the pods by itself. */
export const FAILOVER_AFTER_MAX_MS = 5 * 60_000
