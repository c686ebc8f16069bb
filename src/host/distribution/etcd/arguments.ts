/** Builds etcd's command line. Keys are passed as file paths, so the command line contains no secrets. */
import { isIPv6 } from 'node:net'
import { ELECTION_HEARTBEATS, ETCD_HEARTBEAT_INTERVAL_MS } from '../../../core/kubernetes/etcd-heartbeat.ts'
import type { CredentialPaths } from './credentials.ts'

export interface EtcdMemberConfig {
  readonly name: string
  readonly address: string
  readonly clientPort: number
  readonly peerPort: number
  readonly dataDirectory: string
  readonly credentials: CredentialPaths
  /** A longer Raft heartbeat interval, for clusters with high latency between servers. */
  readonly heartbeatMs?: number | undefined
}

/** The `--initial-cluster*` settings. etcd ignores them once it has a write-ahead log. */
export interface EtcdBootstrap {
  /** `new` creates a cluster, and must be used only once. With `existing`, etcd can only join a cluster. */
  readonly state: 'new' | 'existing'
  /** The peer URLs of the other etcd members, for `--initial-cluster`. */
  readonly otherPeerUrls: readonly string[]
  /** etcd derives its cluster and member IDs from this token, so that members of different clusters cannot mix. */
  readonly token: string
}

export const etcdUrl = (address: string, port: number): string =>
  `https://${isIPv6(address) ? `[${address}]` : address}:${port}`

export function etcdArguments(member: EtcdMemberConfig, bootstrap: EtcdBootstrap): string[] {
  const {
    name,
    address,
    clientPort,
    peerPort,
    credentials,
    heartbeatMs = ETCD_HEARTBEAT_INTERVAL_MS,
  } = member
  const peerUrl = etcdUrl(address, peerPort)
  const clientUrl = etcdUrl(address, clientPort)
  // In `--initial-cluster`, the other members can have placeholder names, because etcd matches them by peer URL.
  const initialCluster = [
    `${name}=${peerUrl}`,
    ...bootstrap.otherPeerUrls.map((url, i) => `member-${i}=${url}`),
  ]

  return [
    `--name=${name}`,
    `--data-dir=${member.dataDirectory}`,
    `--listen-peer-urls=${peerUrl}`,
    // Do not listen on 127.0.0.1, where the etcd service of Debian's package may already listen.
    `--listen-client-urls=${clientUrl}`,
    `--initial-advertise-peer-urls=${peerUrl}`,
    `--advertise-client-urls=${clientUrl}`,
    `--cert-file=${credentials.server}`,
    `--key-file=${credentials.server}`,
    `--trusted-ca-file=${credentials.ca}`,
    '--client-cert-auth',
    `--peer-cert-file=${credentials.peer}`,
    `--peer-key-file=${credentials.peer}`,
    `--peer-trusted-ca-file=${credentials.ca}`,
    '--peer-client-cert-auth',
    // Do not check a peer's IP address against its certificate, because the peer may connect from a second LAN address.
    // The check adds no security, because anyone with the CA key can issue a certificate for any address.
    '--experimental-peer-skip-client-san-verification',
    `--initial-cluster=${initialCluster.join(',')}`,
    `--initial-cluster-state=${bootstrap.state}`,
    `--initial-cluster-token=${bootstrap.token}`,
    '--strict-reconfig-check',
    '--pre-vote',
    `--heartbeat-interval=${heartbeatMs}`,
    `--election-timeout=${heartbeatMs * ELECTION_HEARTBEATS}`,
    // Take snapshots ten times as often as by default. That saves about 100 MB under load, because etcd keeps all
    // entries since the last snapshot in memory.
    '--snapshot-count=10000',
    // Compact etcd's key history to one hour, which still lets briefly disconnected clients resume their watches.
    '--auto-compaction-mode=periodic',
    '--auto-compaction-retention=1h',
    // Limit the memory-mapped database to 2 GiB (the default), so that etcd raises NOSPACE instead of filling the disk.
    `--quota-backend-bytes=${2 * 1024 ** 3}`,
    '--logger=zap',
    '--log-outputs=stderr',
    '--log-level=warn',
  ]
}

/** The flags that identify an etcd member. Other flags are tuning, and changing them does not force a restart. */
const IDENTITY_FLAGS = [
  '--name=',
  '--data-dir=',
  '--listen-peer-urls=',
  '--listen-client-urls=',
  '--advertise-client-urls=',
  '--cert-file=',
  '--trusted-ca-file=',
  '--peer-cert-file=',
]

export function isSameMember(runningArgs: readonly string[], desiredArgs: readonly string[]): boolean {
  return IDENTITY_FLAGS.every((flag) => {
    const value = desiredArgs.find((argument) => argument.startsWith(flag))
    return value !== undefined && runningArgs.includes(value)
  })
}
