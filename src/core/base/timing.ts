/** Defines the protocol's intervals and limits. The clocks of two nodes are never compared. */

/** How often a node renews its gossip record during discovery, to show that it is still alive. */
export const RECORD_RENEW_INTERVAL_MS = 10_000
/**
 * How often a node re-announces itself by gossip once the cluster has formed. The interval is long, because the
 * announcements then only repair lost updates. They cost 20 bytes/s with ten nodes.
 */
export const FORMED_RECORD_RENEW_INTERVAL_MS = 300_000
/** A gossip record counts as stale after three missed renewals. */
export const RECORD_TTL_MS = 30_000
/** How many gossip sequence numbers one disk write reserves, so that most gossip updates need no write. */
export const RECORD_SEQ_BLOCK_SIZE = 1_000
/** The maximum number of stored gossip records. Records of non-members are evicted to make room. */
export const RECORDS_MAX = 4_096
/** The batch size for gossip records. 64 records of 8 KiB stay below the frame size limit. */
export const RECORDS_PER_MESSAGE = 64

/** Clusters with at least this many members broadcast less, because traffic would grow quadratically. */
export const LARGE_CLUSTER_MIN_MEMBERS = 32
/** From this cluster size on, only some of the nodes contact a new node, so that it is not flooded with gossip. */
export const GOSSIP_SAMPLING_MIN_NODES = 8
/** The number of hash buckets for comparing gossip records. A full store has about 64 records per bucket. */
export const RECORD_BUCKETS = 64
/** The maximum number of records per gossip response. A new node fetches the rest from other peers. */
export const RECORDS_PER_ANSWER = 2 * RECORDS_PER_MESSAGE
/**
 * How many earlier versions of the cluster state are kept, so that a lagging peer can be sent a diff. While many nodes
 * are joining, this many versions are created in about half a minute.
 */
export const PREVIOUS_PLANS_MAX = 16
/** How long a large cluster pauses between batches of joining nodes. Each batch makes every node write to disk. */
export const ADMISSION_BATCH_INTERVAL_MS = 2_000

/** The gossip interval until the cluster has formed. */
export const BOOTSTRAP_GOSSIP_INTERVAL_MS = 1_000
/** How long non-urgent timers may be delayed, so that they can share a wake-up with other work. */
export const TIMER_SLACK_MS = 1_000
/** The gossip interval once the cluster has formed. Heartbeats carry updates, and gossip only repairs gaps. */
export const FORMED_GOSSIP_INTERVAL_MS = 10_000
/** The gossip interval in a small, fully connected cluster in which no node has restarted recently. */
export const IDLE_GOSSIP_INTERVAL_MS = 20_000
/**
 * For this long after a peer seems to have restarted, this node includes it in every gossip round. If the peer's old
 * daemon process still answers, the new process is really a cloned machine with the same node key.
 */
export const RESTARTED_PEER_CHECK_WINDOW_MS = 60_000
/** The maximum number of recently restarted peers that this node includes in every gossip round. */
export const RESTARTED_PEERS_CHECKED_MAX = 8
/** The minimum interval between requests for gossip records, because all peers would send the same ones. */
export const RECORD_REQUEST_INTERVAL_MS = 500
/**
 * How many peers a node gossips with per round during bootstrap, or to announce a new cluster state. At other times, a
 * node gossips with one peer per round.
 */
export const GOSSIP_FANOUT = 2
/** The maximum number of peers to which a node directly sends a new gossip record or a new plan. */
export const PUSH_PEERS_MAX = 64

/**
 * Once the expected machines are present, bootstrap waits until no new machine has appeared for this long. That allows
 * five seconds for a late link, and three for an mDNS query and a handshake.
 */
export const STABLE_DISCOVERY_WINDOW_MS = 8_000
/** With a `settle` setting of up to this long, the expected machines form a cluster without waiting for a late link. */
export const SHORT_SETTLE_THRESHOLD_MS = 3_000
/**
 * How long a bootstrap candidate insists on a majority of the machines that it knows, because they may be fake. This
 * exceeds RECORD_TTL_MS, after which a vanished machine no longer counts. Both grow with the number of machines.
 */
export const BOOTSTRAP_MAJORITY_TIMEOUT_MS = 60_000
/** Nodes propose a new cluster in a fixed order and this far apart, so that their proposals rarely compete. */
export const CANDIDATE_STAGGER_DELAY_MS = 1_500
/** How often a bootstrap candidate resends its requests. This exceeds a round trip on a bad link. */
export const BOOTSTRAP_RETRY_INTERVAL_MS = 400
/** How long bootstrap waits to measure a new peer's latency: enough for three pings over a long-distance link. */
export const LATENCY_MEASUREMENT_TIMEOUT_MS = 2_000
/** Machines with a higher latency are avoided as servers, because each datastore write takes a round trip. */
export const SERVER_LATENCY_MAX_MS = 100
/** How long the proposer of a new cluster waits for the remaining machines once a quorum has answered. */
export const BOOTSTRAP_GRACE_MS = 600
/**
 * How long a node waits after its proposal for a new cluster is rejected, plus up to the same time as jitter. The delay
 * doubles with each rejection.
 */
export const BOOTSTRAP_BACKOFF_MS = 700
export const BOOTSTRAP_BACKOFF_MAX_MS = 10_000
/** A node that keeps proposing a new cluster is ignored for up to this long, so that other proposers can finish. */
export const CANDIDACY_BACKOFF_MAX_MS = 60_000
/**
 * How long bootstrap waits if a peer has datastore files but no cluster state. The files may belong to an existing
 * cluster whose machines are still booting. The wait is limited because anyone can claim to have such files.
 */
export const ORPHAN_DATA_TIMEOUT_MS = 10 * 60_000
/** How long a node waits for another node's attempt to form the cluster before it may start its own attempt. */
export const CANDIDATE_TIMEOUT_MS = 3_000
/**
 * A bootstrap candidate that has sent nothing for this long counts as gone. Keep this below CANDIDACY_BACKOFF_MAX_MS,
 * so that other nodes get a turn between the attempts of a malicious candidate.
 */
export const CANDIDATE_GONE_AFTER_MS = 3.5 * BOOTSTRAP_BACKOFF_MAX_MS
/** The largest term increase per message, so that a malicious peer cannot exhaust the term numbers. */
export const TERM_JUMP_MAX = 1_000

/**
 * The leader's heartbeat interval. At 1 s, heartbeats were half of an idle server's work. A longer interval does not
 * delay the detection of a crashed process, because its connections close.
 */
export const LEADER_HEARTBEAT_INTERVAL_MS = 2_000
/** How long a server without a leader waits before it starts an election, not counting random jitter (Raft §9.3). */
export const LEADERLESS_ELECTION_TIMEOUT_MS = 2_500
export const LEADERLESS_ELECTION_JITTER_MS = 1_500
/** The election timeout after the leader's last heartbeat. It tolerates one lost heartbeat. */
export const ELECTION_TIMEOUT_MS = 4_500
/** The election timeout, before jitter, once the leader's connection closes. It is short, because a crash is likely. */
export const DISCONNECTED_ELECTION_TIMEOUT_MS = 250
export const DISCONNECTED_ELECTION_JITTER_MS = 500
/** A leader steps down if no majority has responded for this long (check-quorum, Raft §6.2). */
export const CHECK_QUORUM_TIMEOUT_MS = 6_000
/** How long an agent that lost its connection to the leader waits for a reply over a new connection. */
export const LEADER_RECONNECT_TIMEOUT_MS = 4_000
/**
 * When a single-server cluster promotes a second server, that server must sign the change within this time, which
 * allows for a few round trips and a disk write.
 */
export const SECOND_VOTER_TIMEOUT_MS = 5_000
/** The retry interval for the messages that tell peers about a disaster recovery (`muster recover`). */
export const GENERATION_RETRY_INTERVAL_MS = 2_000
/** How long a peer may remain unaware of the last `muster recover` before that is reported as a conflict. */
export const GENERATION_LAG_GRACE_MS = 10_000
/**
 * `muster status` warns about a peer that disagrees with this node about the last `muster recover`. The warning remains
 * for this long after that peer disconnects.
 */
export const GENERATION_CONFLICT_TTL_MS = 30_000
/** How long `muster recover` waits for peers: enough for a round trip, a state transfer and a slow disk write. */
export const RECOVERY_SCAN_TIMEOUT_MS = 3_000
/**
 * The maximum number of changes to the set of voting servers, because a returning node must verify every change.
 * `muster recover` resets the count. Finishing a removal and returning to an earlier set are exempt from the limit.
 */
export const VOTER_CHANGES_MAX = 250

/** The maximum number of plan changes in one Raft log entry. */
export const CHANGES_PER_ENTRY_MAX = 64

/**
 * How often the server that holds the virtual IP renews its lease. If that server loses power, another takes over after
 * 4 to 5 s: the rest of the lease, plus one second as a margin for clock drift.
 */
export const ADDRESS_RENEW_INTERVAL_MS = 1_000
/** How long the holder may use the virtual IP after it requested a lease that a majority granted. */
export const ADDRESS_LEASE_DURATION_MS = 4_000
/** How long a server that granted the lease refuses it to others. This exceeds the lease, to allow for clock drift. */
export const ADDRESS_PROMISE_DURATION_MS = 5_000

/**
 * How long after the leader's last heartbeat a server may still apply manifests to Kubernetes. This tolerates one lost
 * and one late heartbeat.
 */
export const MANIFEST_LEASE_DURATION_MS = 6_000
/**
 * A server applies manifests only after it has received the leader's heartbeats for this long. A brief burst of
 * heartbeats could be old messages from a stalled connection, and the server's manifests could be outdated.
 */
export const MANIFEST_STEADY_AFTER_MS = 3_000
/**
 * How long a server waits before it applies a changed manifest that not all servers have received. By then, a
 * disconnected server has stopped applying the old version, and so cannot undo the change.
 */
export const MANIFEST_HANDOVER_DELAY_MS =
  CHECK_QUORUM_TIMEOUT_MS + LEADER_HEARTBEAT_INTERVAL_MS + MANIFEST_LEASE_DURATION_MS + 1_000

/** The timeout for a voter's TCP probe of a kubelet. The kernel retransmits a lost SYN after one second. */
export const KUBELET_PROBE_TIMEOUT_MS = 2_000
/** How often the leader requests kubelet probes. This allows one probe and a slow round trip. */
export const KUBELET_PROBE_INTERVAL_MS = 3_000
/** How long a failed probe of a machine's kubelet counts as evidence that the machine is down. */
export const KUBELET_PROBE_TTL_MS = 2 * KUBELET_PROBE_INTERVAL_MS + TIMER_SLACK_MS
/** The maximum number of machines that are probed in one round. */
export const PROBED_MACHINES_MAX = 64
/**
 * The minimum failover delay for a machine whose VPN traffic is relayed. Relayed traffic passes through the muster
 * daemon, so a mere restart of the daemon makes the machine look dead.
 */
export const RELAYED_FAILOVER_MIN_DELAY_MS = 60_000
/** muster stops marking a machine as failed after this long, because Kubernetes has moved its pods by then. */
export const FAILOVER_END_AFTER_MS = 8 * 60_000
/**
 * Pods fail over only while half of the machines respond. Machines that have been unreachable for this long are not
 * counted, or they could block failover forever. The value must exceed FAILOVER_END_AFTER_MS.
 */
export const FAILOVER_FORGET_AFTER_MS = 10 * 60_000

/** The polling interval for the apps that a rollout waits for. */
export const APPS_POLL_INTERVAL_MS = 5_000
/** How long a rollout waits for the result of an app readiness query. This exceeds the query's own timeouts. */
export const APPS_QUERY_TIMEOUT_MS = 30_000
/**
 * How long a rollout waits for apps to become ready before it warns the operator or goes on (rollouts/apps-wait.ts),
 * and how long a drain spares an app's last ready replica.
 */
export const APPS_OVERDUE_AFTER_MS = 5 * 60_000
/** How long a rollout waits for the leader's Kubernetes API. It then goes on, because it may be the repair. */
export const APPS_UNKNOWN_TIMEOUT_MS = 2 * 60_000
/** How long a drain may rely on the answer about which pods must stay, counted from when it sent the query. */
export const DRAIN_ANSWER_TTL_MS = 15_000
/** How long a drain gives other drains, the scheduler and the owner to react to its cordon or its warning. */
export const DRAIN_CORDON_GRACE_MS = 2 * DRAIN_ANSWER_TTL_MS

/** How often the leader resends a log entry to the voters that have not signed it. */
export const REPLICATION_RETRY_INTERVAL_MS = 400

/**
 * How long a starting node waits for mesh connections to all live peers before it continues without them. Without this
 * limit, one broken peer would keep all other nodes from starting.
 */
export const MESH_CONNECT_TIMEOUT_MS = 20_000

/** How often a non-voter checks whether its status has changed, and sends a heartbeat if it has. */
export const MEMBER_HEARTBEAT_INTERVAL_MS = 2_000
/** An agent's heartbeat interval while nothing changes. At 2 s, heartbeats were 40% of an idle agent's work. */
export const IDLE_MEMBER_HEARTBEAT_INTERVAL_MS = 4_000
/** In clusters with more members than this, each member sends heartbeats less often (heartbeat-timing.ts). */
export const FULL_HEARTBEAT_RATE_MEMBERS_MAX = 128
/** How often a node resends its unchanged status, because a stream reset can lose data unnoticed. */
export const STATUS_RESEND_INTERVAL_MS = 10_000
/** A disconnected node counts as unreachable this long after its last message. */
export const UNREACHABLE_AFTER_MS = 3_000
/** A connected node counts as unreachable this long after its last message. This exceeds heartbeat intervals. */
export const CONNECTED_PEER_TIMEOUT_MS = 6_000
/**
 * A connected agent in a large cluster counts as unreachable after this time. Every change of reachability is
 * broadcast, so a shorter timeout could turn brief congestion into a flood of updates that causes more congestion.
 */
export const LARGE_CLUSTER_PEER_TIMEOUT_MS = 10_000
/** How long a node has to reconnect before it counts as unreachable. */
export const RECONNECT_GRACE_MS = 2_000
/** How long a joining node waits before it asks the next server. */
export const JOIN_RETRY_INTERVAL_MS = 1_000

/** How often a replaced server asks to rejoin the cluster. */
export const REJOIN_RETRY_INTERVAL_MS = 10_000

/** The minimum interval between requests for a cluster's initial state (genesis), which many peers offer at once. */
export const GENESIS_REQUEST_INTERVAL_MS = 500
/**
 * How long bootstrap waits for a peer to prove its claim that a cluster already exists. This is long enough for a rack
 * to boot, and limits the delay from a false claim.
 */
export const GENESIS_PROOF_TIMEOUT_MS = 10_000
/** How often a node reconsiders a cluster that it refused to join, in case the reason no longer applies. */
export const REFUSED_GENESIS_RETRY_INTERVAL_MS = 10_000
/** A node reports that it has no leader after this long, which is about the duration of an election. */
export const LEADERLESS_GRACE_MS = 3_000
/** How long an election may normally take, including a second round after a split vote. */
export const ELECTION_GRACE_MS = 10_000
/** The time within which machines normally discover each other, even over a slow DHT. */
export const DISCOVERY_GRACE_MS = 30_000

/**
 * How long a starting server waits for peers to report what it has signed before, which reveals whether its disk was
 * restored from an old copy. The time allows the peers to boot after a site-wide power cut.
 */
export const STALE_DISK_CHECK_TIMEOUT_MS = 10_000
export const STALE_DISK_CHECK_RETRY_INTERVAL_MS = 1_000

export const PERMIT_RETRY_INTERVAL_MS = 500
/** The approvals for a server's restart must arrive within this time, which allows one round trip on a bad link. */
export const PERMIT_ROUND_TIMEOUT_MS = 3_000
/** The servers' approval of a reboot expires after this time, because another server may have gone down since. */
export const REBOOT_PERMIT_TTL_MS = 60_000
/**
 * A healthy server releases the disruption lock if the other servers have not approved its restart within this time, so
 * that other operations can proceed. An election or the reboot of a network switch takes less time.
 */
export const DECLINE_LOCK_AFTER_MS = 60_000
/** The server that initialises the datastore loses the disruption lock if it is unreachable for this long. */
export const DATASTORE_INIT_TIMEOUT_MS = 60_000
/** A server joining the datastore goes to the end of the queue if it is unreachable or failing for this long. */
export const DATASTORE_JOIN_TIMEOUT_MS = 120_000
/** How long k3s may take to start. On a slow SD card it needs a minute, plus the time to import container images. */
export const K3S_STARTUP_TIMEOUT_MS = 10 * 60_000
/** A rollout halts if an updated node is not healthy within this time. */
export const UPGRADE_HEALTH_TIMEOUT_MS = 10 * 60_000
/** How long a latency change must last before etcd's heartbeat is adjusted, which restarts the servers. */
export const ETCD_HEARTBEAT_SLOWER_AFTER_MS = 10 * 60_000
export const ETCD_HEARTBEAT_FASTER_AFTER_MS = 24 * 60 * 60_000
/** An error must last this long to halt a rollout, because many errors during startup are transient. */
export const UPGRADE_ERROR_GRACE_MS = 60_000
/** A machine counts as healthy once it has passed its checks continuously for this long. */
export const OS_HEALTHY_AFTER_MS = 10_000
/** The time allowed for a reboot in a rollout (drain, firmware, memory tests), excluding the health deadline. */
export const OS_ROLLOUT_STEP_TIMEOUT_MS = 20 * 60_000
/**
 * A server that has had no leader for this long counts as isolated. By then, every vote, lease and approval that it
 * gave has expired, so no quorum depends on the server.
 */
export const ISOLATED_AFTER_MS = 90_000
/**
 * The longest allowed gap between two checks of whether this server is cut off from the cluster. The checks run every 1
 * to 2 s, so a longer gap means that the daemon was frozen, and the time in isolation is counted from zero again.
 */
export const ISOLATION_CHECK_GAP_MAX_MS = 10_000
/**
 * If the local etcd reports that it has no leader and then stops responding, that report stays valid for this long.
 * Without a quorum, etcd is often unresponsive, because it answers slowly and k3s keeps exiting.
 */
export const DATASTORE_LEADERLESS_REPORT_TTL_MS = 30_000
/** How long `muster run` waits for approval before the daemon reports which servers have not approved. */
export const GUARDED_COMMAND_APPROVAL_TIMEOUT_MS = 6_000
/** The disruption lock is released if `muster run` leaves it unused for this long, which allows for a slow start. */
export const GUARDED_COMMAND_ABANDONED_AFTER_MS = 15_000
/** A `muster run` command loses its place in the queue if it does not poll for this long. It polls every second. */
export const GUARDED_COMMAND_POLL_TIMEOUT_MS = 4_000
/** An unreachable lock holder is reported once it has held the lock this long. Most reboots take less time. */
export const UNREACHABLE_LOCK_HOLDER_GRACE_MS = 2 * 60_000
/** How long an agent waits for a server to send the secret for joining Kubernetes, before it asks another server. */
export const SECRET_RETRY_INTERVAL_MS = 1_000
/** How often problems are evaluated, so that the status can show when each one began. */
export const PROBLEM_CHECK_INTERVAL_MS = 5_000
/** How often a node resends its most serious problem to its peers, so that newly connected peers receive it. */
export const SHARED_PROBLEM_RESEND_INTERVAL_MS = 10_000
/** A problem that a peer reported is dropped if the peer has not resent it for this long. */
export const SHARED_PROBLEM_TTL_MS = 30_000
/** How often the leader checks for failed servers and advances removals. */
export const MEMBERSHIP_CHECK_INTERVAL_MS = 500
/**
 * A server discards its counters of peer downtime if it could not observe the peers for this long. The counters survive
 * a reboot or update, which takes less time.
 */
export const DOWNTIME_GAP_MAX_MS = 10 * 60_000
/** How often the counters of peer downtime are saved to disk. A restart loses at most this much. */
export const DOWNTIME_SAVE_INTERVAL_MS = 60_000
/**
 * A server's removal pauses while the quorum needs that server, and is cancelled if the pause lasts this long. The time
 * is enough for another server to finish a reboot.
 */
export const UNSAFE_REMOVAL_TIMEOUT_MS = 120_000
/** The wait before an unreachable server is replaced grows by this factor whenever a replaced server comes back. */
export const REPLACE_BACKOFF_FACTOR = 4
/** The longest delay to which backoff can extend the replacement of an unreachable server. It covers a weekend. */
export const REPLACE_BACKOFF_MAX_MS = 72 * 60 * 60_000
/**
 * Agents are promoted to servers in pairs, to keep the number of servers odd. Removals and rollouts wait up to this
 * long for the second promotion.
 */
export const SECOND_PROMOTION_TIMEOUT_MS = 5_000
/** How long a command waits for the leader's answer: enough for an election and a few commits. */
export const COMMAND_ANSWER_TIMEOUT_MS = 15_000
export const COMMAND_RETRY_INTERVAL_MS = 1_000
/**
 * How long a starting server dials its own previous IP addresses, to detect another machine with a copy of its disk.
 */
export const CLONE_SEARCH_DURATION_MS = 3_000
/** A clone of this machine counts as gone if it is not seen for this long. The daemon checks every ten seconds. */
export const CLONE_GONE_AFTER_MS = 60_000
/** The minimum interval between messages that tell a node about its removal from the cluster. */
export const REMOVED_NOTIFY_INTERVAL_MS = 5_000
/** The status reports a disruption lock that is held for longer than this. */
export const LOCK_OVERDUE_AFTER_MS = 5 * 60_000

/** How often the leader republishes its DHT record. Records last for hours, but the peers storing them may not. */
export const LEADER_RECORD_PUBLISH_INTERVAL_MS = 10 * 60_000

/**
 * How long a node waits for peers to offer a file before it uses the origin URL. This allows a reconnection and a slow
 * reply.
 */
export const CONTENT_PEER_OFFER_TIMEOUT_MS = 10_000
/** Nodes that need the same file try to download it one after another, and each has this long to start. */
export const DOWNLOAD_STAGGER_DELAY_MS = 4_000
/** A download counts as stalled after this long without progress. This exceeds a slow time to first byte. */
export const CONTENT_STALL_TIMEOUT_MS = 15_000

/** The default interval between volume backups. A shorter one would lose less data, but pause apps more often. */
export const DEFAULT_VOLUME_BACKUP_INTERVAL_MS = 3_600_000

/** The default time before an unreachable machine's pods fail over. Servers miss two heartbeats by then, agents one. */
export const DEFAULT_FAILOVER_AFTER_MS = 6_000
/** The upper limit of `failover_after`. After about six minutes, Kubernetes moves the pods by itself. */
export const FAILOVER_AFTER_MAX_MS = 5 * 60_000
