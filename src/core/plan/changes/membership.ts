/**
 * Promotes and removes servers, one at a time (rules 3 and 6 of docs/protocol.md). A server leaves the datastore first,
 * and then the voters and the member list. A revoked server leaves the member list first, so that peers stop serving
 * it.
 *
 * In the plan, `act` is the disruption lock, and `attempt` is its ID.
 */

import { sortedBy } from '../../base/codec.ts'
import { compareText, type NodeId } from '../../base/ids.ts'
import type { Member } from '../genesis.ts'
import { uniqueName } from '../node-names.ts'
import { osRolloutStepOf, withoutRestore } from '../os.ts'
import {
  DEPARTED_MAX,
  type DepartedMember,
  departedOf,
  isObsoleteRevocation,
  isServer,
  memberOf,
  type NextPlanBuilder,
  nameOf,
  type Plan,
  type RemoveLock,
} from '../plan.ts'
import { rolloutOf, rolloutsWithoutNode, storeRollout } from '../rollout.ts'
import type { ServerSecrets } from '../sealed-settings.ts'
import { resumedIfComplete } from './rollout.ts'
import { hasCurrentCopies } from './sealed-settings.ts'

/** The maximum number of servers. More servers would make etcd slow. */
export const SERVERS_MAX = 7

/** Makes an agent a server. The server joins the datastore later, under a separate disruption lock. */
export function promoteToServer(plan: Plan, sealed: ServerSecrets): Partial<Plan> | null {
  const member = memberOf(plan, sealed.node)
  if (plan.act !== null || member?.role !== 'agent' || plan.voters.length >= SERVERS_MAX) return null

  // Do not promote an agent during its OS upgrade, because it could then reboot at the same time as another server.
  if (osRolloutStepOf(plan, sealed.node) !== null) return null

  return {
    members: replaceMember(plan, { ...member, role: 'server', mayServe: true }),
    voters: [...plan.voters, member.id].sort(compareText),
    secrets: [...plan.secrets.filter(({ node }) => node !== member.id), sealed],
  }
}

/** Promotes an agent automatically, if the agent is eligible to become a server. */
export function promoteAutomatically(
  plan: Plan,
  sealed: ServerSecrets,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const mayServe = plan.settings.promote === 'any' || memberOf(plan, sealed.node)?.mayServe === true
  const changes = mayServe && hasCurrentCopies(plan, sealed) ? promoteToServer(plan, sealed) : null
  return changes === null ? null : buildNextPlan(changes, sealed.node)
}

export const countsTowardsQuorum = (plan: Plan, id: NodeId): boolean =>
  plan.voters.includes(id) || plan.datastore.members.includes(id)

export function beginRemoval(
  plan: Plan,
  node: NodeId,
  reason: RemoveLock['why'],
  successor: NodeId | null,
  resetId?: string,
): Pick<Plan, 'acts' | 'act'> | null {
  const isLastVoter = plan.voters.every((id) => id === node)
  if (plan.act !== null || isLastVoter || !countsTowardsQuorum(plan, node)) return null

  const lockId = plan.acts + 1
  return {
    acts: lockId,
    act: {
      kind: 'remove',
      node,
      attempt: lockId,
      why: reason,
      successor,
      ...(resetId !== undefined && { reset: resetId }),
    },
  }
}

export function removeServer(
  plan: Plan,
  node: NodeId,
  reason: 'dead' | 'revoked',
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const isRevoked = departedOf(plan, node)?.why === 'revoked'
  if ((reason === 'revoked') !== isRevoked) return null

  const changes = beginRemoval(plan, node, reason, null)
  return changes === null ? null : buildNextPlan(changes, node, reason === 'dead' ? 'replace-dead' : 'remove')
}

const findRemovalLock = (plan: Plan, node: NodeId, lockId: number): RemoveLock | null => {
  const { act: lock } = plan
  return lock?.kind === 'remove' && lock.node === node && lock.attempt === lockId ? lock : null
}

/**
 * Records in the plan that etcd has removed a server. This is also accepted just after an operator cancelled the
 * removal too late, because the server rejoins etcd only once the plan shows that it has left.
 */
export function leaveDatastore(
  plan: Plan,
  node: NodeId,
  lockId: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { act: lock, acts: latestLockId, datastore } = plan
  const wasJustCancelled = lock === null && latestLockId === lockId && isServer(plan, node)
  if (!wasJustCancelled && findRemovalLock(plan, node, lockId) === null) return null
  if (!datastore.members.includes(node)) return null

  const withoutServer = (ids: readonly NodeId[]): NodeId[] => ids.filter((id) => id !== node)
  const changes = { members: withoutServer(datastore.members), aborted: withoutServer(datastore.aborted) }
  return buildNextPlan({ datastore: { ...datastore, ...changes } }, node)
}

export function endRemoval(
  plan: Plan,
  node: NodeId,
  lockId: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const lock = findRemovalLock(plan, node, lockId)
  const voters = plan.voters.filter((id) => id !== node)
  if (lock === null || voters.length === 0 || plan.datastore.members.includes(node)) return null

  const member = memberOf(plan, node)
  const changes = { act: null, voters }
  const secrets = plan.secrets.filter((secret) => secret.node !== node)
  if (member === undefined) {
    return buildNextPlan({ ...changes, secrets, rollout: rolloutsWithoutNode(plan, node).rollout }, node)
  }

  if (lock.why === 'demoted') {
    const members = replaceMember(plan, { ...member, role: 'agent', mayServe: false })
    return buildNextPlan({ ...changes, secrets, members, os: withoutSnapshotServer(plan.os, member) }, node)
  }

  const departed = removeMember(plan, member, lock.why, lock.successor, lock.reset)
  return departed === null ? null : buildNextPlan({ ...changes, ...departed }, node)
}

/** Cancels a server's removal. If the datastore has already dropped the server, the server joins again. */
export function cancelServerRemoval(
  plan: Plan,
  node: NodeId,
  lockId: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const lock = findRemovalLock(plan, node, lockId)
  return lock === null || lock.why === 'revoked' ? null : buildNextPlan({ act: null }, node)
}

/** Moves a member to the `departed` list. Returns null if that list is full of revoked nodes. */
export function removeMember(
  plan: Plan,
  { id, name, address, role }: Pick<Member, 'id' | 'name' | 'address' | 'role'>,
  reason: DepartedMember['why'],
  successor: NodeId | null,
  resetId?: string,
): Pick<Plan, 'members' | 'departed' | 'secrets' | 'rollout' | 'os' | 'errand'> | null {
  const departure: DepartedMember = {
    id,
    name,
    address,
    why: reason,
    server: role === 'server',
    generation: plan.agentGeneration,
    successor,
    freed: null,
    ...(resetId !== undefined && { reset: resetId }),
  }

  const departures = [...plan.departed, departure]
  const droppable = departures.filter((entry) => entry.why !== 'revoked' || isObsoleteRevocation(plan, entry))
  // If the list of removed machines is full, drop its oldest entry. Try to keep machines that were removed for a
  // factory reset, because they erase their disks only after they see themselves in the list.
  const oldestDroppable =
    droppable.find((entry) => entry.reset === undefined && entry !== departure) ?? droppable[0]
  const dropped = departures.length > DEPARTED_MAX ? oldestDroppable : null
  if (dropped === undefined) return null

  const members = plan.members.filter((member) => member.id !== id)
  const rollouts = rolloutsWithoutNode(plan, id)
  const planAfterRemoval = { ...plan, members, os: withoutSnapshotServer(rollouts.os, { id, name }) }
  const imageRollout = rolloutOf(planAfterRemoval, 'image')
  return {
    members,
    departed: departures.filter((entry) => entry !== dropped),
    secrets: plan.secrets.filter(({ node }) => node !== id),
    ...rollouts,
    // Drop the removed machine from the settings rollout, unless it is still an etcd member and so keeps running.
    rollout: plan.datastore.members.includes(id) ? plan.rollout : rollouts.rollout,
    os: planAfterRemoval.os,
    ...(imageRollout !== null && storeRollout(planAfterRemoval, resumedIfComplete(imageRollout))),
  }
}

const withoutSnapshotServer = (os: Plan['os'], { id, name }: Pick<Member, 'id' | 'name'>): Plan['os'] =>
  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  os?.restore?.node === id ? withoutRestore(os, `${name} has the snapshot, and serves no more`) : os

/** Returns the names that a new node cannot get, including former names that peers may still use. */
export const takenNames = (plan: Plan): Set<string> =>
  new Set([
    ...[...plan.members, ...plan.departed].map(({ name }) => name),
    ...plan.departed.flatMap(({ freed }) => freed ?? []),
  ])

type Predecessor = Pick<DepartedMember, 'name' | 'why' | 'successor'>

/** Whether a member has a name such as `pi-x7kq` only because the removed machine was already called `pi`. */
const collidedWithNameOf = ({ id, name }: Member, departure: Predecessor): boolean =>
  departure.successor === null &&
  departure.why !== 'revoked' &&
  name !== departure.name &&
  name === uniqueName(departure.name, id, new Set([departure.name]))

/**
 * Whether a member takes over the name of a removed machine. If several members have that host name, only a
 * designated replacement does, because muster cannot tell which of them replaces the machine.
 */
export const inheritsName = (plan: Plan, member: Member, departure: Predecessor): boolean =>
  departure.successor === member.id ||
  (collidedWithNameOf(member, departure) &&
    !plan.members.some((other) => other.id !== member.id && collidedWithNameOf(other, departure)))

/** The name that an agent is about to take over from a machine that has left or is being removed. */
export function pendingName(plan: Plan, id: NodeId): string | null {
  const member = memberOf(plan, id)
  if (member?.role !== 'agent') return null

  const { act: lock, departed, members } = plan
  const leaving =
    lock?.kind === 'remove' && lock.why !== 'demoted'
      ? [{ id: lock.node, name: nameOf(plan, lock.node), why: lock.why, successor: lock.successor }]
      : []

  const predecessor = [...departed, ...leaving].findLast(
    (departure) =>
      inheritsName(plan, member, departure) &&
      !members.some((other) => other.name === departure.name && other.id !== departure.id),
  )
  return predecessor?.name ?? null
}

/** Renames an agent to its predecessor's name. The agent's former name stays reserved in `freed`. */
export function takeOverName(plan: Plan, node: NodeId, buildNextPlan: NextPlanBuilder): Plan | null {
  const member = memberOf(plan, node)
  const predecessor =
    plan.departed.findLast(({ successor }) => successor === node) ??
    plan.departed.findLast((departure) => member !== undefined && collidedWithNameOf(member, departure))
  if (member?.role !== 'agent' || predecessor === undefined || countsTowardsQuorum(plan, predecessor.id)) {
    return null
  }
  if (plan.members.some(({ name }) => name === predecessor.name)) return null

  const departed = plan.departed.map((departure) =>
    departure.successor === node || departure === predecessor
      ? { ...departure, successor: null, freed: member.name }
      : departure,
  )
  return buildNextPlan(
    { members: replaceMember(plan, { ...member, name: predecessor.name }), departed },
    node,
  )
}

export const replaceMember = (plan: Plan, changedMember: Member): Member[] =>
  sortedBy(
    plan.members.map((member) => (member.id === changedMember.id ? changedMember : member)),
    (member) => member.id,
  )
