/** Queries the local etcd for its own state and for the health of the other members. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { DatastoreMember } from '../../../core/plan/specs.ts'
import { LOCAL_STATUS_TIMEOUT_MS, PEER_STATUS_TIMEOUT_MS } from '../timing.ts'
import { etcdUrl } from './arguments.ts'
import { type EtcdClient, EtcdError, type EtcdMember, type MemberStatus } from './client.ts'

type RaftRole = 'voter' | 'learner'

export interface ObservedMember extends EtcdMember {
  /** Whether the member responds and knows a leader. */
  readonly isHealthy: boolean
  readonly isLocal: boolean
  /** The name of the machine that runs the member. */
  readonly node: string
}

export interface EtcdObservation {
  /** The local member's Raft role, or `unknown` if etcd does not respond. */
  readonly memberState: RaftRole | 'unknown'
  /** Whether the local member takes part in Raft but does not serve clients yet. */
  readonly isStarting: boolean
  /** Whether a linearizable read succeeds on the local member. */
  readonly hasQuorum: boolean
  /** Whether the local member responds but reports no leader. */
  readonly isLeaderless: boolean
  /** Whether the NOSPACE alarm is active, so that etcd rejects writes. */
  readonly isFull: boolean
  /** The Raft commit index. It is reported only without a quorum, because otherwise it changes on every poll. */
  readonly logIndex: number | null
  readonly members: readonly ObservedMember[]
  readonly clusterId: string | null
  readonly version: string | null
}

export const ETCD_UNOBSERVED: EtcdObservation = {
  memberState: 'unknown',
  isStarting: false,
  hasQuorum: false,
  isLeaderless: false,
  isFull: false,
  logIndex: null,
  members: [],
  clusterId: null,
  version: null,
}

export interface EtcdAddresses {
  /** The local member's client URL. */
  readonly localUrl: string
  readonly address: string
  readonly clientPort: number
  /**
   * The other etcd members. They are asked for the member list while the local member is a learner, because a learner
   * does not serve that request.
   */
  readonly otherAddresses: readonly string[]
  nodeOf(member: EtcdMember): string
}

/**
 * Polls the local etcd and its peers. For about 15 s after a start, etcd 3.6 can vote but does not serve clients.
 * `readEarlyRole` returns the local member's role during that time, or null if the role is unknown.
 */
export async function observeMembers(
  etcd: EtcdClient,
  addresses: EtcdAddresses,
  readEarlyRole: () => Promise<RaftRole | null> = async () => null,
): Promise<EtcdObservation> {
  const pendingStatus = nullOnEtcdError(etcd.status(addresses.localUrl))
  const earlyRole = await readEarlyRole()
  const status = await (earlyRole === null
    ? pendingStatus
    : withTimeout(LOCAL_STATUS_TIMEOUT_MS, pendingStatus))

  if (status !== null) return await observeServing(etcd, addresses, status)
  if (earlyRole !== null) return await observeStarting(etcd, addresses, earlyRole)
  return ETCD_UNOBSERVED
}

async function observeServing(
  etcd: EtcdClient,
  addresses: EtcdAddresses,
  status: MemberStatus,
): Promise<EtcdObservation> {
  const { localUrl, clientPort, nodeOf } = addresses
  const isVoter = !status.isLearner
  const localList = isVoter ? await nullOnEtcdError(etcd.members(localUrl)) : null
  const members = localList?.members ?? (await listFromOthers(etcd, addresses))
  const hasQuorum = isVoter && status.hasLeader && (await succeeds(etcd.linearizableRead(localUrl)))

  const observeMember = async (member: EtcdMember): Promise<ObservedMember> => {
    const isLocal = member.id === status.memberId
    const isHealthy = isLocal ? hasQuorum : await knowsLeader(etcd, member, clientPort)
    return { ...member, isLocal, node: nodeOf(member), isHealthy }
  }

  return {
    clusterId: status.clusterId,
    version: status.version,
    memberState: isVoter ? 'voter' : 'learner',
    isStarting: false,
    hasQuorum,
    isLeaderless: !status.hasLeader,
    isFull: status.isFull,
    logIndex: hasQuorum ? null : status.logIndex,
    members: await Promise.all(members.map(observeMember)),
  }
}

/** Observes a local member that takes part in Raft, but does not serve clients yet. */
async function observeStarting(
  etcd: EtcdClient,
  addresses: EtcdAddresses,
  memberState: RaftRole,
): Promise<EtcdObservation> {
  const { address, clientPort, nodeOf } = addresses
  const members = await listFromOthers(etcd, addresses)
  const hasQuorum = memberState === 'voter'

  const observeMember = async (member: EtcdMember): Promise<ObservedMember> => {
    const isLocal = member.peerUrls.some((url) => hostFromUrl(url) === address)
    // Wait only briefly for a peer. It may be starting too, and a request to a starting etcd hangs.
    const isHealthy = isLocal
      ? hasQuorum
      : await withTimeout(PEER_STATUS_TIMEOUT_MS, knowsLeader(etcd, member, clientPort))
    return { ...member, isLocal, node: nodeOf(member), isHealthy: isHealthy ?? false }
  }

  return {
    ...ETCD_UNOBSERVED,
    memberState,
    isStarting: true,
    hasQuorum,
    members: await Promise.all(members.map(observeMember)),
  }
}

async function knowsLeader(
  etcd: EtcdClient,
  { name, peerUrls: [url] }: EtcdMember,
  clientPort: number,
): Promise<boolean> {
  const hasStarted = url !== undefined && name !== ''
  if (!hasStarted) return false
  const status = await nullOnEtcdError(etcd.status(etcdUrl(hostFromUrl(url), clientPort)))
  return status?.hasLeader ?? false
}

/**
 * Returns the name of the machine that runs an etcd member. If the member's name matches no machine, its IP address is
 * used, because a member that never started has no name, and old k3s releases name members after the host.
 */
export function nodeOfMember(
  { id, peerUrls }: EtcdMember,
  memberName: string | null,
  knownMembers: readonly DatastoreMember[],
  departedNames: readonly string[],
): string {
  if (
    memberName !== null &&
    (departedNames.includes(memberName) || knownMembers.some(({ name }) => name === memberName))
  ) {
    return memberName
  }

  const hosts = peerUrls.map(hostFromUrl)
  return knownMembers.find(({ address }) => hosts.includes(address))?.name ?? memberName ?? hosts[0] ?? id
}

export const hostFromUrl = (url: string): string => new URL(url).hostname.replace(/^\[|\]$/g, '')

/** Returns the member list of the first other member that answers. */
function listFromOthers(
  etcd: EtcdClient,
  { otherAddresses, clientPort }: EtcdAddresses,
): Promise<readonly EtcdMember[]> {
  const lists = otherAddresses.map(
    async (address) => (await etcd.members(etcdUrl(address, clientPort))).members,
  )
  return Promise.any(lists).catch(() => [])
}

/** Returns etcd's response, or null after the timeout. Requests hang while etcd does not serve clients yet. */
const withTimeout = <T>(timeoutMs: number, response: Promise<T | null>): Promise<T | null> =>
  Promise.race([response, sleep(timeoutMs, null, { ref: false })])

async function nullOnEtcdError<T>(call: Promise<T>): Promise<T | null> {
  try {
    return await call
  } catch (error) {
    if (error instanceof EtcdError) return null
    throw error
  }
}

const succeeds = async (call: Promise<void>): Promise<boolean> =>
  (await nullOnEtcdError(call.then(() => true))) ?? false
