/** Queries the local etcd for its own state and for the health of the other members. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { DatastoreMember } from '../../../core/plan/orders.ts'
import { OTHERS_ANSWER_MS, OWN_ANSWER_MS } from '../timing.ts'
import { urlOf } from './arguments.ts'
import { type EtcdClient, EtcdError, type EtcdMember } from './client.ts'

export interface ObservedMember extends EtcdMember {
  /** Whether the member responds and knows a leader. */
  readonly isHealthy: boolean
  readonly isOwn: boolean
  readonly node: string
}

export interface EtcdObservation {
  /** The local member's Raft role, or `unknown` if etcd does not respond. */
  readonly memberState: 'voter' | 'learner' | 'unknown'
  /** Whether the local member takes part in Raft but does not serve clients yet. */
  readonly isEarly: boolean
  /** Whether a linearizable read succeeds on the local member. */
  readonly hasQuorum: boolean
  /** Whether the local member responds but reports no leader. */
  readonly isLeaderless: boolean
  readonly isFull: boolean
  /** The Raft commit index. It is reported only without a quorum, because otherwise it changes on every poll. */
  readonly logIndex: number | null
  readonly members: readonly ObservedMember[]
  readonly clusterId: string | null
  readonly version: string | null
}

export const ETCD_UNOBSERVED: EtcdObservation = {
  memberState: 'unknown',
  isEarly: false,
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
  readonly own: string
  readonly address: string
  readonly clientPort: number
  /**
   * The other etcd members. They are asked for the member list while the local member is a learner, because a learner
   * does not serve that request.
   */
  readonly others: readonly string[]
  nodeOf(member: EtcdMember): string
}

/**
 * Polls the local etcd and its peers. For about 15 s after a start, etcd 3.6 can vote but does not serve clients.
 * `early` returns the local member's role during that time, or null if the role is unknown.
 */
export async function observeMembers(
  etcd: EtcdClient,
  { own, address, clientPort, others, nodeOf }: EtcdAddresses,
  early: () => Promise<'voter' | 'learner' | null> = async () => null,
): Promise<EtcdObservation> {
  const asked = orNull(etcd.status(own))
  const before = await early()
  const status = await (before === null ? asked : within(OWN_ANSWER_MS, asked))
  const memberState = status === null ? before : status.isLearner ? 'learner' : 'voter'
  if (memberState === null) return ETCD_UNOBSERVED
  const list = memberState === 'voter' && status !== null ? await orNull(etcd.members(own)) : null
  const urls = others.map((other) => urlOf(other, clientPort))
  const members = list?.members ?? (await firstList(etcd, urls))
  const hasQuorum =
    memberState === 'voter' &&
    (status === null || (status.hasLeader && (await works(etcd.linearizableRead(own)))))
  const isOwn = ({ id, peerUrls }: EtcdMember): boolean =>
    status === null ? peerUrls.some((url) => hostOf(url) === address) : id === status.memberId
  const isPeerHealthy = async ({ name, peerUrls: [url] }: EtcdMember): Promise<boolean> => {
    if (url === undefined || name === '') return false
    const answer = orNull(etcd.status(urlOf(hostOf(url), clientPort)))
    // While the local etcd is starting (`status` is null), wait only briefly for each peer. The peer may be starting
    // too, and a request to a starting etcd hangs.
    return (await (status === null ? within(OTHERS_ANSWER_MS, answer) : answer))?.hasLeader ?? false
  }
  return {
    clusterId: status?.clusterId ?? null,
    version: status?.version ?? null,
    memberState,
    isEarly: status === null,
    hasQuorum,
    isLeaderless: status?.hasLeader === false,
    isFull: status?.isFull ?? false,
    logIndex: hasQuorum ? null : (status?.logIndex ?? null),
    members: await Promise.all(
      members.map(async (member) => ({
        ...member,
        isOwn: isOwn(member),
        node: nodeOf(member),
        isHealthy: isOwn(member) ? hasQuorum : await isPeerHealthy(member),
      })),
    ),
  }
}

/**
 * Returns the name of the machine that runs an etcd member. If the member's name matches no machine, its IP address is
 * used, because a member that never started has no name, and old k3s releases name members after the host.
 */
export function nodeOfMember(
  { id, peerUrls }: EtcdMember,
  memberName: string | null,
  known: readonly DatastoreMember[],
  names: readonly string[],
): string {
  if (memberName !== null && (names.includes(memberName) || known.some(({ name }) => name === memberName)))
    return memberName
  const hosts = peerUrls.map(hostOf)
  return known.find(({ address }) => hosts.includes(address))?.name ?? memberName ?? hosts[0] ?? id
}

export const hostOf = (url: string): string => new URL(url).hostname.replace(/^\[|\]$/g, '')

const firstList = (etcd: EtcdClient, urls: readonly string[]): Promise<readonly EtcdMember[]> =>
  Promise.any(urls.map(async (url) => (await etcd.members(url)).members)).catch(() => [])

/** Returns etcd's answer, or null if it takes more than `ms`. Requests hang while etcd does not serve clients yet. */
const within = <T>(ms: number, answer: Promise<T | null>): Promise<T | null> =>
  Promise.race([answer, sleep(ms, null, { ref: false })])

async function orNull<T>(call: Promise<T>): Promise<T | null> {
  try {
    return await call
  } catch (error) {
    if (error instanceof EtcdError) return null
    throw error
  }
}

const works = async (call: Promise<void>): Promise<boolean> => (await orNull(call.then(() => true))) ?? false
