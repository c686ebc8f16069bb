/** Provides read-only queries on the node state, such as the current plan and its voters. */
import { sameItems } from '../base/codec.ts'
import { type Digest, type NodeId, type Term, term } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { LARGE_CLUSTER_MIN_MEMBERS, VOTER_CHANGES_MAX } from '../base/timing.ts'
import { everyVoter, type JointConfig } from '../plan/joint-config.ts'
import {
  type CommittedPlan,
  computePlanHash,
  type DepartedMember,
  departedOf,
  memberOf,
  type Plan,
  shortenVoterChain,
  votersBefore,
} from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import type { EntryPosition } from './state.ts'

export const committedOf = (state: NodeState): CommittedPlan | null => state.durable.certified
/** Returns the ID of the current cluster generation, or null if the node has no cluster yet. */
export const generationOf = ({ root }: NodeState): Digest | null => root?.id ?? null

export const isCurrentOrEarlierGeneration = ({ root, durable }: NodeState, generationId: Digest): boolean =>
  root?.id === generationId || durable.eras.some(({ start }) => start.base.plan.era === generationId)

export const planOf = (state: NodeState): Plan | null => state.durable.certified?.plan ?? null

export const isMember = (state: NodeState): boolean => {
  const plan = planOf(state)
  return plan !== null && memberOf(plan, state.id) !== undefined
}

export const isLargeCluster = ({ members }: Plan): boolean => members.length >= LARGE_CLUSTER_MIN_MEMBERS
export const isLeader = (state: NodeState): boolean => state.replication.leadership !== null

export const hasStaleDisk = ({ durable }: NodeState): boolean => durable.restored

/**
 * Whether muster may reconfigure this machine's services. It leaves them untouched while the node is blocked from the
 * cluster. The exceptions are a removed node and a node with an outdated disk, whose services must be stopped.
 */
export const mayConfigureHost = (state: NodeState): boolean =>
  state.blocked === null || hasStaleDisk(state) || departureOf(state) !== undefined

/** Returns the plan's record of this node's removal, or undefined if the node was not removed. */
export function departureOf(state: NodeState): DepartedMember | undefined {
  const plan = planOf(state)
  return plan === null ? undefined : departedOf(plan, state.id)
}

/** Picks one of the connected servers, round-robin by `attempt`. */
export function connectedServer(state: NodeState, attempt: number): NodeId | undefined {
  const servers = planOf(state)?.voters.filter((id) => state.links.has(id)) ?? []
  return servers[attempt % Math.max(1, servers.length)]
}

/** Returns the committed voters, and the voters of the uncommitted entry that this node has signed, if any. */
export function jointConfigOf({ durable: { certified: committed, voting } }: NodeState): JointConfig {
  const outgoing = committed?.plan.voters ?? []
  return { outgoing, incoming: voting.accepted?.plan.voters ?? outgoing }
}

export const votersOf = (state: NodeState): readonly NodeId[] => everyVoter(jointConfigOf(state))
export const isVoter = (state: NodeState): boolean => votersOf(state).includes(state.id)

export const isAfter = (a: EntryPosition, b: EntryPosition): boolean =>
  a.term > b.term || (a.term === b.term && a.index > b.index)

export function lastEntry(state: NodeState): { readonly term: Term; readonly index: number } {
  const { certified: committed, voting } = state.durable
  // The uncommitted entry (`accepted`) is newer than the committed one whenever it exists, because it is cleared when a
  // commit supersedes it.
  return voting.accepted ?? committed ?? { term: term(0), index: -1 }
}

/** Whether the limit on voter changes is reached. Servers then cannot change until `muster recover` is run. */
export const isChainFull = ({ chain }: CommittedPlan): boolean => chain.length >= VOTER_CHANGES_MAX

export function isGenerationFull(state: NodeState): boolean {
  const committed = committedOf(state)
  return committed !== null && isChainFull(committed)
}

/** Returns the signed history of voter changes up to and including this plan. */
export function voterChainAfter(step: Step, committed: CommittedPlan): CommittedPlan['chain'] {
  const { state, crypto } = step
  const { root } = state
  if (root === null) return committed.chain

  const { term: inTerm, index, plan, base, signatures, chain } = committed
  const { voters } = plan
  const fullChain = sameItems(votersBefore(root, chain), voters)
    ? chain
    : [...chain, { term: inTerm, index, plan: computePlanHash(crypto, plan), base, voters, signatures }]
  return shortenVoterChain(root, fullChain)
}

/** Whether this server has learnt that a `muster recover` on other servers removed it from the cluster. */
export const isDroppedByRecovery = ({ id, generations }: NodeState): boolean =>
  [...generations.announced.values()].some(
    ({ proof, generation: { start } }) =>
      proof !== 'proposed' &&
      memberOf(start.base.plan, id)?.role === 'server' &&
      !start.survivors.includes(id),
  )
