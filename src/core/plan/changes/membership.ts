/**
 * Promotes and removes servers, one at a time (rules 3 and 6 of docs/protocol.md). A server leaves the datastore first,
 * and then the voters and the member list. A revoked server leaves the member list first, so that peers stop serving
 * it.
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
  type NextPlan,
  nameOf,
  type Plan,
  type RemoveLock,
} from '../plan.ts'
import { rolloutOf, storeRollout, withoutNode } from '../rollout.ts'
import type { ServerSecrets } from '../sealed-settings.ts'
import { resumedIfComplete } from './rollout.ts'
import { hasCurrentCopies } from './sealed-settings.ts'

/** The maximum number of servers. More servers would make etcd slow. */
export const SERVERS_MAX = 7

/** Makes an agent a server. The server joins the datastore later, under a separate disruption lock. */
export function promote(plan: Plan, sealed: ServerSecrets): Partial<Plan> | null {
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
export function promoteSpare(plan: Plan, sealed: ServerSecrets, next: NextPlan): Plan | null {
  const mayServe = plan.settings.promote === 'any' || memberOf(plan, sealed.node)?.mayServe === true
  const changes = mayServe && hasCurrentCopies(plan, sealed) ? promote(plan, sealed) : null
  return changes === null ? null : next(changes, sealed.node)
}

export const isCounted = (plan: Plan, id: NodeId): boolean =>
  plan.voters.includes(id) || plan.datastore.members.includes(id)

export function beginRemoval(
  plan: Plan,
  node: NodeId,
  why: RemoveLock['why'],
  successor: NodeId | null,
  reset?: string,
): Pick<Plan, 'acts' | 'act'> | null {
  const isLast = plan.voters.every((id) => id === node)
  if (plan.act !== null || isLast || !isCounted(plan, node)) return null
  const attempt = plan.acts + 1
  return {
    acts: attempt,
    act: { kind: 'remove', node, attempt, why, successor, ...(reset !== undefined && { reset }) },
  }
}

export function removeServer(plan: Plan, node: NodeId, why: 'dead' | 'revoked', next: NextPlan): Plan | null {
  const isRevoked = departedOf(plan, node)?.why === 'revoked'
  if ((why === 'revoked') !== isRevoked) return null
  const changes = beginRemoval(plan, node, why, null)
  return changes === null ? null : next(changes, node, why === 'dead' ? 'replace-dead' : 'remove')
}

const removalOf = (plan: Plan, node: NodeId, attempt: number): RemoveLock | null => {
  const { act } = plan
  return act?.kind === 'remove' && act.node === node && act.attempt === attempt ? act : null
}

/**
 * Records in the plan that etcd has removed a server. This is also accepted just after an operator cancelled the
 * removal too late, because the server rejoins etcd only once the plan shows that it has left.
 */
export function leaveDatastore(plan: Plan, node: NodeId, attempt: number, next: NextPlan): Plan | null {
  const { act, acts, datastore } = plan
  const isBrokenOff = act === null && acts === attempt && isServer(plan, node)
  if (!isBrokenOff && removalOf(plan, node, attempt) === null) return null
  if (!datastore.members.includes(node)) return null
  const without = (ids: readonly NodeId[]): NodeId[] => ids.filter((id) => id !== node)
  const changes = { members: without(datastore.members), aborted: without(datastore.aborted) }
  return next({ datastore: { ...datastore, ...changes } }, node)
}

export function endRemoval(plan: Plan, node: NodeId, attempt: number, next: NextPlan): Plan | null {
  const act = removalOf(plan, node, attempt)
  const voters = plan.voters.filter((id) => id !== node)
  if (act === null || voters.length === 0 || plan.datastore.members.includes(node)) return null
  const member = memberOf(plan, node)
  const changes = { act: null, voters }
  const secrets = plan.secrets.filter((secret) => secret.node !== node)
  if (member === undefined) {
    return next({ ...changes, secrets, rollout: withoutNode(plan, node).rollout }, node)
  }
  if (act.why === 'demoted') {
    const members = replaceMember(plan, { ...member, role: 'agent', mayServe: false })
    return next({ ...changes, secrets, members, os: withoutHolder(plan.os, member) }, node)
  }
  const departed = removeMember(plan, member, act.why, act.successor, act.reset)
  return departed === null ? null : next({ ...changes, ...departed }, node)
}

/** Cancels a server's removal. If the datastore has already dropped the server, the server joins again. */
export function keepServer(plan: Plan, node: NodeId, attempt: number, next: NextPlan): Plan | null {
  const act = removalOf(plan, node, attempt)
  return act === null || act.why === 'revoked' ? null : next({ act: null }, node)
}

/** Moves a member to the `departed` list. Returns null if that list is full of revoked nodes. */
export function removeMember(
  plan: Plan,
  { id, name, address, role }: Pick<Member, 'id' | 'name' | 'address' | 'role'>,
  why: DepartedMember['why'],
  successor: NodeId | null,
  reset?: string,
): Pick<Plan, 'members' | 'departed' | 'secrets' | 'rollout' | 'os' | 'errand'> | null {
  const left: DepartedMember = {
    id,
    name,
    address,
    why,
    server: role === 'server',
    generation: plan.agentGeneration,
    successor,
    freed: null,
    ...(reset !== undefined && { reset }),
  }
  const all = [...plan.departed, left]
  const spare = all.filter((one) => one.why !== 'revoked' || isObsoleteRevocation(plan, one))
  // If the list of removed machines is full, drop its oldest entry. Try to keep machines that were removed for a
  // factory reset, because they erase their disks only after they see themselves in the list.
  const oldest = spare.find((one) => one.reset === undefined && one !== left) ?? spare[0]
  const forgotten = all.length > DEPARTED_MAX ? oldest : null
  if (forgotten === undefined) return null
  const members = plan.members.filter((member) => member.id !== id)
  const others = withoutNode(plan, id)
  const after = { ...plan, members, os: withoutHolder(others.os, { id, name }) }
  const image = rolloutOf(after, 'image')
  return {
    members,
    departed: all.filter((one) => one !== forgotten),
    secrets: plan.secrets.filter(({ node }) => node !== id),
    ...others,
    // Drop the removed machine from the settings rollout, unless it is still an etcd member and so keeps running.
    rollout: plan.datastore.members.includes(id) ? plan.rollout : others.rollout,
    os: after.os,
    ...(image !== null && storeRollout(after, resumedIfComplete(image))),
  }
}

const withoutHolder = (os: Plan['os'], { id, name }: Pick<Member, 'id' | 'name'>): Plan['os'] =>
  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  os?.restore?.node === id ? withoutRestore(os, `${name} has the snapshot, and serves no more`) : os

/** Returns the names that a new node cannot get, including former names that peers may still use. */
export const takenNames = (plan: Plan): Set<string> =>
  new Set([
    ...[...plan.members, ...plan.departed].map(({ name }) => name),
    ...plan.departed.flatMap(({ freed }) => freed ?? []),
  ])

type Predecessor = Pick<DepartedMember, 'name' | 'why' | 'successor'>

/** Whether a member has a name such as `pi-x7kq` only because the removed machine `left` was already called `pi`. */
const wantsNameOf = ({ id, name }: Member, left: Predecessor): boolean =>
  left.successor === null &&
  left.why !== 'revoked' &&
  name !== left.name &&
  name === uniqueName(left.name, id, new Set([left.name]))

/**
 * Whether a member takes over the name of the removed machine `left`. If several members have that host name, only a
 * designated replacement does, because muster cannot tell which of them replaces the machine.
 */
export const inheritsName = (plan: Plan, member: Member, left: Predecessor): boolean =>
  left.successor === member.id ||
  (wantsNameOf(member, left) &&
    !plan.members.some((other) => other.id !== member.id && wantsNameOf(other, left)))

/** The name that an agent is about to take over from a machine that has left or is being removed. */
export function pendingName(plan: Plan, id: NodeId): string | null {
  const member = memberOf(plan, id)
  if (member?.role !== 'agent') return null
  const { act, departed, members } = plan
  const leaving =
    act?.kind === 'remove' && act.why !== 'demoted'
      ? [{ id: act.node, name: nameOf(plan, act.node), why: act.why, successor: act.successor }]
      : []
  const predecessor = [...departed, ...leaving].findLast(
    (left) =>
      inheritsName(plan, member, left) &&
      !members.some((other) => other.name === left.name && other.id !== left.id),
  )
  return predecessor?.name ?? null
}

export function rename(plan: Plan, node: NodeId, next: NextPlan): Plan | null {
  const member = memberOf(plan, node)
  const before =
    plan.departed.findLast(({ successor }) => successor === node) ??
    plan.departed.findLast((left) => member !== undefined && wantsNameOf(member, left))
  if (member?.role !== 'agent' || before === undefined || isCounted(plan, before.id)) return null
  if (plan.members.some(({ name }) => name === before.name)) return null
  const departed = plan.departed.map((left) =>
    left.successor === node || left === before ? { ...left, successor: null, freed: member.name } : left,
  )
  return next({ members: replaceMember(plan, { ...member, name: before.name }), departed }, node)
}

export const replaceMember = (plan: Plan, changed: Member): Member[] =>
  sortedBy(
    plan.members.map((member) => (member.id === changed.id ? changed : member)),
    (member) => member.id,
  )
