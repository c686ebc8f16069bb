/** Adds, promotes and removes etcd members. Each operation reads the member list first, so it is safe to retry. */
import { errorText } from '../../../core/base/error-text.ts'
import { K3S_STARTUP_TIMEOUT_MS } from '../../../core/base/timing.ts'
import type { DatastoreMember } from '../../../core/plan/specs.ts'
import {
  changeRefused,
  noMemberReachable,
  type ServerAndPeers,
  staleMember,
  wrongCluster,
} from '../datastore-problems.ts'
import type { MemberSpec } from '../reconciler/backend.ts'
import { type EtcdClient, EtcdError, type MemberList } from './client.ts'
import { type EtcdObservation, hostFromUrl, type ObservedMember } from './observe.ts'

export interface JoiningMember {
  readonly name: string
  readonly peerUrl: string
  readonly clusterId: string | null
  readonly members: readonly { readonly name: string; readonly clientUrl: string }[]
}

const toServerAndPeers = ({ name, members }: JoiningMember): ServerAndPeers => ({ self: { name }, members })

/** Adds this machine, which has no etcd data, as a learner. Returns the other members' peer URLs. */
export async function addAsLearner(etcd: EtcdClient, joining: JoiningMember): Promise<string[]> {
  const { url, list: memberList } = await findHealthyMember(etcd, joining)
  const localMember = memberList.members.find((member) => member.peerUrls.includes(joining.peerUrl))
  if (localMember === undefined) {
    return otherPeerUrls(
      await changeMembership('add a learner', () => etcd.addLearner(url, joining.peerUrl)),
      joining,
    )
  }

  // etcd already lists a member with this machine's peer URL. If that member has no name, an earlier join attempt added
  // the member but never started it, so it can be reused.
  if (localMember.name === '') return otherPeerUrls(memberList, joining)

  // This machine is a voting member that lost its data. Refuse to start, because the other members rely on the log
  // entries that this member ID has acknowledged.
  if (!localMember.isLearner) throw staleMember(toServerAndPeers(joining))

  await changeMembership('remove the learner that lost its data', () => etcd.remove(url, localMember.id))
  return otherPeerUrls(
    await changeMembership('add a learner', () => etcd.addLearner(url, joining.peerUrl)),
    joining,
  )
}

/**
 * Removes the learner that an interrupted join left at this machine's address. Call it only if the machine has no etcd
 * data. Returns whether a learner was removed. A learner without a name is kept, because the next join reuses it.
 */
export async function removeStaleLearner(etcd: EtcdClient, url: string, address: string): Promise<boolean> {
  try {
    // An outdated member list could show a voter as a learner.
    await etcd.linearizableRead(url)
    const { members } = await etcd.members(url)
    const localMember = members.find(({ peerUrls }) => peerUrls.map(hostFromUrl).includes(address))
    if (localMember === undefined || !localMember.isLearner || localMember.name === '') return false

    await etcd.remove(url, localMember.id)
    return true
  } catch (error) {
    // The join may not need the removal. If it does, it fails, and the next start tries again.
    if (error instanceof EtcdError) return false
    throw error
  }
}

export async function promoteLocalLearner(
  etcd: Pick<EtcdClient, 'promote'>,
  url: string,
  { members }: Pick<EtcdObservation, 'members'>,
): Promise<boolean> {
  const localMember = members.find(({ isLocal, isLearner }) => isLocal && isLearner)
  return (
    localMember !== undefined &&
    changeMembership('promote this learner', () => etcd.promote(url, localMember.id))
  )
}

/** Deleting the keys with this prefix adds a Raft entry, but changes neither a key nor the revision. */
const UNUSED_PREFIX = '\0muster/unused/'

/**
 * Makes a membership change survive a power cut. etcd syncs its commit index only with the next Raft entry, so idle
 * members would restart with the previous set of voters. Kubernetes does not need this, because it writes constantly.
 */
export async function flushCommitIndex(etcd: Pick<EtcdClient, 'deleteAll'>, url: string): Promise<void> {
  try {
    await etcd.deleteAll(url, UNUSED_PREFIX)
  } catch (error) {
    // The change itself has succeeded, and the kernel writes the commit index to disk within about 30 seconds.
    if (!(error instanceof EtcdError)) throw error
  }
}

/** `gone` names the removed machines, and `evict` the learners whose join was aborted. */
type PlannedMembers = Pick<MemberSpec, 'gone' | 'evict'> & {
  readonly knownMembers: readonly DatastoreMember[]
}

export interface RemovalDelays {
  /** How long to wait for k3s or k0s to delete a removed machine's etcd member before muster deletes the member. */
  readonly removalMs: number
  /**
   * The delay before removing an etcd learner whose join was cancelled. A promotion to voter that was already requested
   * can finish during the delay, and the member is then kept.
   */
  readonly evictMs: number
  /** The delay before muster removes an etcd learner that never started. If null, muster leaves such learners alone. */
  readonly unstartedMs: number | null
}

export interface RemovedMember {
  readonly event: 'datastore.removed' | 'datastore.evicted'
  readonly name: string
}

/**
 * Removes, after a delay, the etcd members that removed nodes and abandoned joins have left behind. A voting member
 * whose machine is still in the plan is never removed.
 */
export class OrphanedMembers {
  /** Maps each etcd member that is due for removal to the monotonic time at which its removal delay began. */
  #dueSince: ReadonlyMap<string, number> = new Map()

  async remove(
    { members }: Pick<EtcdObservation, 'members'>,
    plan: PlannedMembers,
    delays: RemovalDelays,
    etcd: { readonly client: Pick<EtcdClient, 'remove'>; readonly url: string },
    now: number,
  ): Promise<RemovedMember[]> {
    const dueRemovals = members.flatMap((member) => {
      const reason = decideRemoval(member, plan, delays)
      return reason === null ? [] : [{ member, ...reason }]
    })
    this.#dueSince = new Map(dueRemovals.map(({ member: { id } }) => [id, this.#dueSince.get(id) ?? now]))

    const removed: RemovedMember[] = []
    for (const { member, event, delayMs } of dueRemovals) {
      if (now - (this.#dueSince.get(member.id) ?? now) < delayMs) continue
      await changeMembership(`remove ${member.node}`, () => etcd.client.remove(etcd.url, member.id))
      removed.push({ event, name: member.node })
    }

    return removed
  }
}

/** Returns after which delay an etcd member is removed and which event is logged, or null if the member stays. */
function decideRemoval(
  member: ObservedMember,
  { knownMembers, gone, evict }: PlannedMembers,
  { removalMs, evictMs, unstartedMs }: RemovalDelays,
): { event: RemovedMember['event']; delayMs: number } | null {
  const hosts = member.peerUrls.map(hostFromUrl)
  // Never remove the local etcd member, or a member at the address of a machine in the plan. Addresses are checked
  // before names, because a new machine may have reused the name of a removed machine.
  if (member.isLocal || knownMembers.some(({ address }) => hosts.includes(address))) return null

  if (gone.includes(member.node)) return { event: 'datastore.removed', delayMs: removalMs }
  if (knownMembers.some(({ name }) => name === member.node)) return null

  // From here on, remove only unhealthy etcd learners. A healthy learner is a server that is still joining.
  if (!member.isLearner || member.isHealthy) return null
  if (evict.includes(member.node)) return { event: 'datastore.evicted', delayMs: evictMs }
  if (unstartedMs === null) return null
  // Wait longer before removing an unresponsive etcd learner that has a name, which shows that it has started. It may
  // still be receiving the leader's snapshot, which takes minutes on a slow link.
  return { event: 'datastore.evicted', delayMs: member.name === '' ? unstartedMs : K3S_STARTUP_TIMEOUT_MS }
}

/** Returns the first member that completes a linearizable read, which shows that its member list is current. */
export async function findHealthyMember(
  etcd: EtcdClient,
  joining: JoiningMember,
): Promise<{ url: string; list: MemberList }> {
  const queries = joining.members.map(async ({ clientUrl }) => {
    await etcd.linearizableRead(clientUrl)
    return { url: clientUrl, list: await etcd.members(clientUrl) }
  })

  const firstHealthy = await Promise.any(queries).catch((error: unknown) => {
    const reasons = error instanceof AggregateError ? error.errors.map(errorText) : []
    throw noMemberReachable(
      joining.members.map(({ name }) => name),
      reasons.join('; ') || 'there is no member to ask',
    )
  })

  const { clusterId } = firstHealthy.list
  if (joining.clusterId !== null && clusterId !== joining.clusterId) {
    throw wrongCluster(clusterId, joining.clusterId, toServerAndPeers(joining))
  }
  return firstHealthy
}

const otherPeerUrls = (memberList: MemberList, joining: JoiningMember): string[] =>
  memberList.members.flatMap(({ peerUrls }) => (peerUrls.includes(joining.peerUrl) ? [] : peerUrls))

/** Runs a membership change, and converts etcd's errors into a problem that names the change. */
async function changeMembership<T>(description: string, change: () => Promise<T>): Promise<T> {
  try {
    return await change()
  } catch (error) {
    if (error instanceof EtcdError) throw changeRefused(description, error.message)
    throw error
  }
}
