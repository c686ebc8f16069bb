/** Reports membership problems, such as pending approvals, too few servers and stuck disruption locks. */

import { assertNever, type Millis, type NodeId } from '../base/ids.ts'
import type { HostProblem, ProblemCode } from '../base/problem.ts'
import { HOLDER_UNREACHABLE_MS, LOCK_LONG_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { presentRecords } from '../gossip/gossip.ts'
import type { LockKind } from '../plan/lock-kinds.ts'
import {
  type DisruptionLock,
  departedOf,
  memberOf,
  nameOf,
  type Plan,
  revokedWithSecrets,
} from '../plan/plan.ts'
import { serverTarget } from '../plan/server-choice.ts'
import { lockWord } from '../plan/vocabulary.ts'
import type { NodeState } from '../state.ts'
import { replaceDelayMs } from './server-replacement.ts'

export function membershipProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  return [
    ...pendingNewcomers(state, plan, now),
    ...lostServers(state, plan, now),
    ...fewServers(state, plan, now),
    ...longLock(state, plan, now),
    ...unreachableInRollout(state, plan, now),
    ...exposedSecrets(plan),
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

function pendingNewcomers(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  if (plan.settings.admission === 'open') return []
  const waiting = newcomers(state, plan, now)
  if (waiting.length === 0) return []
  const [first] = waiting
  return [
    {
      code: 'node.pending',
      severity: 'info',
      message: `${waiting.map(({ name }) => name).join(', ')} ${waiting.length === 1 ? 'waits' : 'wait'} for approval`,
      hint: `run \`muster node approve ${first?.name}\` on a server (add --server if it may become a server)`,
    },
  ]
}

function lostServers(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { leader } = state.replication
  const down = plan.members.filter(({ id, role }) => role === 'server' && !isAlive(state, id, now))
  if (leader === null || down.length === 0) return []
  const { replaceAfterMs } = plan.settings
  const names = down.map(({ name }) => name).join(', ')
  if (replaceAfterMs === 0) {
    const hint = 'bring the server back, or remove it with `muster node remove` and promote another node'
    return [
      problem('server.not-replaced', `${names}: lost servers are not replaced (replace_after is 0)`, hint),
    ]
  }
  if (hasSpare(state, plan, now)) return delayedReplacement(plan, names)
  const agent = plan.members.find(({ id, role }) => role === 'agent' && isAlive(state, id, now))
  const spare =
    agent === undefined
      ? 'add a machine that can take its place'
      : `make another node a spare: \`muster node approve ${agent.name} --server\``
  return [
    problem(
      'server.no-spare',
      `there is no spare machine to replace ${names}`,
      `bring the server back, or ${spare}`,
    ),
  ]
}

/** Explains why replacing an unreachable server takes longer than `replace_after`. */
function delayedReplacement(plan: Plan, names: string): HostProblem[] {
  const delayMs = replaceDelayMs(plan)
  if (delayMs <= plan.settings.replaceAfterMs) return []
  const minutes = Math.round(delayMs / 60_000)
  const text =
    minutes < 120 ? `${minutes} minute${minutes === 1 ? '' : 's'}` : `${Math.round(minutes / 60)} hours`
  return [
    {
      code: 'server.waited-for',
      severity: 'info',
      message: `${names} will be replaced after ${text} of downtime at the earliest: muster waits longer than usual, because servers that it replaced earlier came back online`,
      hint: 'if the server is permanently lost, run `muster node remove NAME`: another machine then replaces it at once',
    },
  ]
}

/** Returns the live agents that may be promoted to servers automatically. */
const sparesOf = (state: NodeState, { members, settings }: Plan, now: Millis): Plan['members'] =>
  members.filter(
    ({ id, role, mayServe }) =>
      role === 'agent' && (mayServe || settings.promote === 'any') && isAlive(state, id, now),
  )

const hasSpare = (state: NodeState, plan: Plan, now: Millis): boolean => sparesOf(state, plan, now).length > 0

/** Reports a cluster with only one or two servers, which looks healthy but cannot tolerate a server failure. */
function fewServers(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const servers = plan.members.filter(({ role }) => role === 'server')
  if (plan.act !== null) return []
  // Warn if the cluster should have more than its one server, but fewer than two agents can be promoted. muster
  // promotes agents in pairs, to keep the number of servers odd.
  const { members, settings } = plan
  const isAlone =
    servers.length === 1 && members.length > 2 && serverTarget(settings.servers, members.length) > 1
  if (isAlone && sparesOf(state, plan, now).length < 2) {
    return [
      {
        code: 'servers.one',
        severity: 'info',
        message: `${servers[0]?.name} is the only server: the cluster stops without it`,
        hint: 'add two more servers: run `muster node promote NAME` for each',
      },
    ]
  }
  if (servers.length !== 2 || hasSpare(state, plan, now)) return []
  return [
    {
      code: 'servers.two',
      severity: 'info',
      message: 'there are only two servers, so the cluster stops if one fails',
      hint:
        members.length > 2
          ? 'add a third server: `muster node promote NAME`'
          : 'add a third machine with the token of `muster token pin`; if it joins as an agent, run `muster node promote NAME`',
    },
  ]
}

function longLock(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { act } = plan
  const since = act === null ? null : lockSince(state, plan)
  if (act === null || since === null) return []
  const minutes = Math.floor((now - since) / 60_000)
  if (act.kind !== 'remove' && now - since >= HOLDER_UNREACHABLE_MS && !isAlive(state, act.node, now)) {
    return [unreachableHolder(nameOf(plan, act.node), act, minutes)]
  }
  if (now - since < LOCK_LONG_MS) return []
  return [
    problem(
      'act.long',
      `disruption lock ${act.attempt} (${lockWord(act.kind)} of ${nameOf(plan, act.node)}) has been held for ${minutes} minutes, and other disruptive operations are blocked`,
      `check ${nameOf(plan, act.node)}; if the operation will never finish, run \`muster lock break ${act.attempt}\``,
    ),
  ]
}

/** Reports agents that became unreachable during their OS upgrade. {@link longLock} reports the same for servers. */
function unreachableInRollout(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  return (plan.os?.under ?? []).flatMap(({ node, attempt }) => {
    const ageMs = rolloutStepAgeMs(state, plan, node, now)
    if (ageMs < HOLDER_UNREACHABLE_MS || isAlive(state, node, now)) return []
    const name = nameOf(plan, node)
    const message = `${name} began its rollout step ${Math.floor(ageMs / 60_000)} minutes ago and is unreachable: other upgrades and changes of Kubernetes’ settings wait for it`
    return [problem('act.ghost', message, breakLockHint(name, attempt))]
  })
}

/**
 * Returns how long ago a node's OS upgrade began. If the history no longer reaches back that far, returns the age of
 * its oldest entry as a lower bound.
 */
export function rolloutStepAgeMs(state: NodeState, { history }: Plan, node: NodeId, now: Millis): number {
  const began = history.findLast((line) => line.cause === 'os-turn' && line.node === node) ?? history[0]
  return Math.max(0, Math.round(now + state.wallOffsetMs - (began?.at ?? 0)))
}

/** Reports an unreachable lock holder. Only an operator can tell whether the machine will come back. */
const unreachableHolder = (
  holder: string,
  { kind, attempt }: Pick<DisruptionLock, 'kind' | 'attempt'>,
  minutes: number,
): HostProblem =>
  problem(
    'act.ghost',
    `${holder} has held disruption lock ${attempt} (${lockWord(kind)}) for ${minutes} minutes and is unreachable: other disruptive operations are blocked`,
    breakLockHint(holder, attempt),
  )

const breakLockHint = (holder: string, attempt: number): string =>
  `bring ${holder} back; if it will never come back, make sure that it is off, then run \`muster lock break ${attempt}\``

/** Returns when the disruption lock was taken: the time in the history, or when this node first saw it, if earlier. */
export function lockSince(state: NodeState, plan: Plan): number | null {
  const { act } = plan
  if (act === null) return null
  const at = lockLine(plan)?.at
  const { seen } = state.acts
  const seenAt = seen?.attempt === act.attempt ? seen.at : null
  return at === undefined ? seenAt : Math.min(at - state.wallOffsetMs, seenAt ?? Number.POSITIVE_INFINITY)
}

export function lockLine({ act, history }: Plan): Plan['history'][number] | undefined {
  if (act === null) return undefined
  const causes = causesOf(act.kind)
  return history.findLast(({ cause, node }) => causes.includes(cause) && node === act.node)
}

/** Returns the names under which the history records that a lock was taken. */
function causesOf(kind: LockKind): readonly string[] {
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

function exposedSecrets(plan: Plan): HostProblem[] {
  const { distribution } = plan.settings
  const exposed = plan.departed.filter(({ why, server }) => why === 'revoked' && server)
  if (exposed.length === 0) return []
  const knowing = revokedWithSecrets(plan)
  if (!exposed.some((left) => knowing.includes(left))) {
    return [
      {
        ...problem(
          'secrets.exposed',
          `${exposed.map(({ name }) => name).join(', ')} had the certificate authorities of ${distribution} when revoked, and may have copied them; all tokens have been rotated since`,
          'if that is a risk, create a new cluster and migrate your apps: muster cannot replace the certificate authorities',
        ),
        severity: 'info',
      },
    ]
  }
  return [
    problem(
      'secrets.exposed',
      `${exposed.map(({ name }) => name).join(', ')} had the servers’ secrets when revoked, and may have copied them`,
      'run `muster token rotate`; to replace the certificate authority too, create a new cluster',
    ),
  ]
}

const problem = (code: ProblemCode, message: string, hint: string): HostProblem => ({
  code,
  severity: 'warning',
  message,
  hint,
})
