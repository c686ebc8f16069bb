/** Reports membership problems, such as pending approvals, too few servers and stuck disruption locks. */

import { assertNever, type Millis, type NodeId } from '../base/ids.ts'
import type { HostProblem, ProblemCode } from '../base/problem.ts'
import { LOCK_OVERDUE_AFTER_MS, UNREACHABLE_LOCK_HOLDER_GRACE_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { presentRecords } from '../gossip/gossip.ts'
import type { LockKind } from '../plan/lock-kinds.ts'
import {
  type DisruptionLock,
  departedOf,
  isLeaving,
  memberOf,
  nameOf,
  type Plan,
  revokedWithSecrets,
} from '../plan/plan.ts'
import { rolloutOf } from '../plan/rollout.ts'
import { targetServerCount } from '../plan/server-choice.ts'
import { lockLabel } from '../plan/vocabulary.ts'
import type { NodeState } from '../state.ts'
import { couldBeSpare, isSpare, replaceDelayMs } from './server-replacement.ts'

export function membershipProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  return [
    ...pendingApprovalProblems(state, plan, now),
    ...lostServerProblems(state, plan, now),
    ...fewServersProblems(state, plan, now),
    ...longLockProblems(state, plan, now),
    ...unreachableInRolloutProblems(state, plan, now),
    ...exposedSecretsProblems(plan),
  ]
}

/** Returns the nodes that have found this cluster but have never been admitted to it. */
export const newcomers = (
  state: NodeState,
  plan: Plan,
  now: Millis,
): readonly { id: string; name: string }[] =>
  presentRecords(state, now)
    .filter(({ id, genesis }) => genesis === state.genesisId && memberOf(plan, id) === undefined)
    .filter(({ id }) => departedOf(plan, id) === undefined)
    .map(({ id, claim }) => ({ id, name: claim.name }))

function pendingApprovalProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  if (plan.settings.admission === 'open') return []
  const pendingNodes = newcomers(state, plan, now)
  if (pendingNodes.length === 0) return []

  const [firstNode] = pendingNodes
  return [
    {
      code: 'node.pending',
      message: `${pendingNodes.map(({ name }) => name).join(', ')} ${pendingNodes.length === 1 ? 'waits' : 'wait'} for approval`,
      hint: `run \`muster node approve ${firstNode?.name}\` on a server (add --server if it may become a server)`,
    },
  ]
}

function lostServerProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { leader } = state.replication
  const downServers = plan.members.filter(({ id, role }) => role === 'server' && !isAlive(state, id, now))
  if (leader === null || downServers.length === 0) return []

  const { replaceAfterMs } = plan.settings
  const names = downServers.map(({ name }) => name).join(', ')
  if (replaceAfterMs === 0) {
    const hint = 'bring the server back, or remove it with `muster node remove` and promote another node'
    return [
      membershipProblem(
        'server.not-replaced',
        `${names}: lost servers are not replaced (replace_after is 0)`,
        hint,
      ),
    ]
  }

  if (hasSpare(state, plan, now)) return delayedReplacementProblems(plan, names)
  // A server that is being removed needs no hint, and its successor is no spare until it has taken over the name.
  if (downServers.every(({ id }) => isLeaving(plan, id))) return []

  const agent = plan.members.find((member) => couldBeSpare(state, plan, member, now))
  const spareHint =
    agent === undefined
      ? 'add a machine that can take its place'
      : `make another node a spare: \`muster node approve ${agent.name} --server\``
  return [
    membershipProblem(
      'server.no-spare',
      `there is no spare machine to replace ${names}`,
      `bring the server back, or ${spareHint}`,
    ),
  ]
}

/** Explains why replacing an unreachable server takes longer than `replace_after`. */
function delayedReplacementProblems(plan: Plan, names: string): HostProblem[] {
  const delayMs = replaceDelayMs(plan)
  if (delayMs <= plan.settings.replaceAfterMs) return []

  const minutes = Math.round(delayMs / 60_000)
  const delayText =
    minutes < 120 ? `${minutes} minute${minutes === 1 ? '' : 's'}` : `${Math.round(minutes / 60)} hours`
  return [
    {
      code: 'server.waited-for',
      message: `${names} will be replaced after ${delayText} of downtime at the earliest: muster waits longer than usual, because servers that it replaced earlier came back online`,
      hint: 'if the server is permanently lost, run `muster node remove NAME`: another machine then replaces it at once',
    },
  ]
}

/** Returns the live agents that may be promoted to servers automatically. */
const listSpares = (state: NodeState, plan: Plan, now: Millis): Plan['members'] =>
  plan.members.filter((member) => isSpare(state, plan, member, now))

const hasSpare = (state: NodeState, plan: Plan, now: Millis): boolean =>
  listSpares(state, plan, now).length > 0

/** Reports a cluster with only one or two servers, which looks healthy but cannot tolerate a server failure. */
function fewServersProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const servers = plan.members.filter(({ role }) => role === 'server')
  if (plan.act !== null) return []

  // Warn if the cluster should have more than its one server, but fewer than two agents can be promoted. muster
  // promotes agents in pairs, to keep the number of servers odd.
  const { members, settings } = plan
  const isAlone =
    servers.length === 1 && members.length > 2 && targetServerCount(settings.servers, members.length) > 1
  if (isAlone && listSpares(state, plan, now).length < 2) {
    return [
      {
        code: 'servers.one',
        message: `${servers[0]?.name} is the only server: the cluster stops without it`,
        hint: 'add two more servers: run `muster node promote NAME` for each',
      },
    ]
  }

  if (servers.length !== 2 || hasSpare(state, plan, now)) return []
  return [
    {
      code: 'servers.two',
      message: 'there are only two servers, so the cluster stops if one fails',
      hint:
        members.length > 2
          ? 'add a third server: `muster node promote NAME`'
          : 'add a third machine with the token of `muster token pin`; if it joins as an agent, run `muster node promote NAME`',
    },
  ]
}

function longLockProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { act: lock } = plan
  const since = lock === null ? null : lockSince(state, plan)
  if (lock === null || since === null) return []

  const minutes = Math.floor((now - since) / 60_000)
  if (
    lock.kind !== 'remove' &&
    now - since >= UNREACHABLE_LOCK_HOLDER_GRACE_MS &&
    !isAlive(state, lock.node, now)
  ) {
    return [unreachableHolderProblem(nameOf(plan, lock.node), lock, minutes)]
  }

  if (now - since < LOCK_OVERDUE_AFTER_MS) return []
  return [
    membershipProblem(
      'act.long',
      `disruption lock ${lock.attempt} (${lockLabel(lock.kind)} of ${nameOf(plan, lock.node)}) has been held for ${minutes} minutes, and other disruptive operations are blocked`,
      `check ${nameOf(plan, lock.node)}; if the operation will never finish, run \`muster lock break ${lock.attempt}\``,
    ),
  ]
}

/** Reports agents that became unreachable during their OS upgrade. {@link longLockProblems} covers servers. */
function unreachableInRolloutProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  return (rolloutOf(plan, 'image')?.under ?? []).flatMap(({ node, attempt: lockId }) => {
    const ageMs = rolloutStepAgeMs(state, plan, node, now)
    if (ageMs < UNREACHABLE_LOCK_HOLDER_GRACE_MS || isAlive(state, node, now)) return []

    const name = nameOf(plan, node)
    const message = `${name} began its rollout step ${Math.floor(ageMs / 60_000)} minutes ago and is unreachable: other upgrades and changes of Kubernetes’ settings wait for it`
    return [membershipProblem('act.ghost', message, breakLockHint(name, lockId))]
  })
}

/**
 * Returns how long ago a node's OS upgrade began. If the history no longer reaches back that far, returns the age of
 * its oldest entry as a lower bound.
 */
export function rolloutStepAgeMs(state: NodeState, { history }: Plan, node: NodeId, now: Millis): number {
  const startEntry =
    history.findLast((entry) => entry.cause === 'os-turn' && entry.node === node) ?? history[0]
  return Math.max(0, Math.round(now + state.wallOffsetMs - (startEntry?.at ?? 0)))
}

/** Reports an unreachable lock holder. Only an operator can tell whether the machine will come back. */
const unreachableHolderProblem = (
  holder: string,
  { kind, attempt: lockId }: Pick<DisruptionLock, 'kind' | 'attempt'>,
  minutes: number,
): HostProblem =>
  membershipProblem(
    'act.ghost',
    `${holder} has held disruption lock ${lockId} (${lockLabel(kind)}) for ${minutes} minutes and is unreachable: other disruptive operations are blocked`,
    breakLockHint(holder, lockId),
  )

const breakLockHint = (holder: string, lockId: number): string =>
  `bring ${holder} back; if it will never come back, make sure that it is off, then run \`muster lock break ${lockId}\``

/** Returns when the disruption lock was taken: the time in the history, or when this node first saw it, if earlier. */
export function lockSince(state: NodeState, plan: Plan): number | null {
  const { act: lock } = plan
  if (lock === null) return null

  const takenAt = lockHistoryEntry(plan)?.at
  const { firstSeen } = state.locks
  const seenAt = firstSeen?.attempt === lock.attempt ? firstSeen.at : null
  return takenAt === undefined
    ? seenAt
    : Math.min(takenAt - state.wallOffsetMs, seenAt ?? Number.POSITIVE_INFINITY)
}

/** Returns the history entry that records when the current disruption lock was taken. */
export function lockHistoryEntry({ act: lock, history }: Plan): Plan['history'][number] | undefined {
  if (lock === null) return undefined
  const changeNames = historyNamesOf(lock.kind)
  return history.findLast(({ cause, node }) => changeNames.includes(cause) && node === lock.node)
}

/** Returns the names under which the history records that a lock was taken. */
function historyNamesOf(kind: LockKind): readonly string[] {
  switch (kind) {
    case 'remove':
      return ['remove', 'replace-dead', 'demote', 'revoked']
    case 'initialise':
    case 'join':
    case 'upgrade':
    case 'reboot':
    case 'run':
    case 'reset':
      return [kind]
    default:
      return assertNever(kind)
  }
}

function exposedSecretsProblems(plan: Plan): HostProblem[] {
  const { distribution } = plan.settings
  const revokedServers = plan.departed.filter(({ why: reason, server }) => reason === 'revoked' && server)
  if (revokedServers.length === 0) return []

  const withCurrentSecrets = revokedWithSecrets(plan)
  if (!revokedServers.some((departed) => withCurrentSecrets.includes(departed))) {
    return [
      {
        ...membershipProblem(
          'secrets.exposed',
          `${revokedServers.map(({ name }) => name).join(', ')} had the certificate authorities of ${distribution} when revoked, and may have copied them; all tokens have been rotated since`,
          'if that is a risk, create a new cluster and migrate your apps: muster cannot replace the certificate authorities',
        ),
        severity: 'info',
      },
    ]
  }
  return [
    membershipProblem(
      'secrets.exposed',
      `${revokedServers.map(({ name }) => name).join(', ')} had the servers’ secrets when revoked, and may have copied them`,
      'run `muster token rotate`; to replace the certificate authority too, create a new cluster',
    ),
  ]
}

const membershipProblem = (code: ProblemCode, message: string, hint: string): HostProblem => ({
  code,
  message,
  hint,
})
