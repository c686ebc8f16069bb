/** Reports problems with the datastore and Kubernetes, and describes what their startup is waiting for. */

import type { Millis, NodeId } from '../base/ids.ts'
import { olderMusterHint } from '../base/older-muster-hint.ts'
import type { HostProblem } from '../base/problem.ts'
import { isKubernetes } from '../base/settings.ts'
import { ELECTION_GRACE_MS, LEADERLESS_GRACE_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { isMeshUnreachable } from '../consensus/mesh-paths.ts'
import { planOf } from '../consensus/voters.ts'
import { isMissingAgentSecret } from '../membership/secrets.ts'
import { backupToRestore } from '../plan/backup.ts'
import { type DisruptionLock, isServer, memberOf, nameOf, type Plan } from '../plan/plan.ts'
import { isMajorityOf, majorityOf } from '../plan/quorum.ts'
import { findRevision, rolloutDowntimeError } from '../plan/revisions.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { ObservedDistributionState } from '../plan/specs.ts'
import type { NodeState } from '../state.ts'
import { awaitedName, isDistributionInDesiredState } from './distribution.ts'

/** Reports the problems of etcd and Kubernetes. `quorumlessMs` is how long etcd has been without a quorum. */
export function distributionProblems(state: NodeState, now: Millis, quorumlessMs: number): HostProblem[] {
  const plan = planOf(state)
  if (plan === null || plan.settings.distribution === 'none') return []
  return [
    ...datastoreLostProblems(state, plan, now, quorumlessMs),
    ...unreachableServerProblems(state, plan, now),
    ...blockedRolloutProblems(plan),
    ...nodeProblems(state, plan, now),
  ]
}

/** Returns the datastore members that are down if the quorum is lost, and an empty list otherwise. */
export function missingForQuorum(state: NodeState, plan: Plan, now: Millis): NodeId[] {
  const { clusterId, members } = plan.datastore
  const isEmbedded = plan.settings.k3s?.external !== true
  if (clusterId === null || !isEmbedded || now - state.startedAt < LEADERLESS_GRACE_MS) return []

  const health = datastoreHealth(state, plan)
  // A healthy etcd has a quorum, even if the plan's list of etcd members is outdated and suggests otherwise.
  if (health?.healthy === true) return []

  const downMembers = members.filter((id) => {
    const reported = health?.members.find(({ name }) => name === nameOf(plan, id))
    return !isAlive(state, id, now) || reported?.healthy === false
  })
  return isMajorityOf(members.length - downMembers.length, members.length) ? [] : downMembers
}

/** Reports a lost datastore quorum on every node, with the missing members, because an operator has to act. */
function datastoreLostProblems(
  state: NodeState,
  plan: Plan,
  now: Millis,
  quorumlessMs: number,
): HostProblem[] {
  const { members } = plan.datastore
  const downMembers = missingForQuorum(state, plan, now)
  const quorumSize = majorityOf(members.length)

  // All etcd members report as unhealthy during an election. If a majority of the machines is up, allow time for an
  // election before reporting a lost quorum.
  const mayElect = members.filter((id) => isAlive(state, id, now)).length >= quorumSize
  if (downMembers.length === 0 || (mayElect && quorumlessMs < ELECTION_GRACE_MS)) return []

  // Without a quorum, every etcd member reports as unhealthy. If the local member is running, leave it out of the error
  // message's list of members that are down.
  const otherDownMembers = downMembers.filter((id) => id !== state.id || !state.distribution.voter)
  const names = (otherDownMembers.length > 0 ? otherDownMembers : downMembers).map((id) => nameOf(plan, id))
  const auxiliaryVerb = names.length === 1 ? 'does' : 'do'

  // A recovery can discard writes, and a majority that is up may only need its etcd to start again.
  const hint = mayElect
    ? 'most servers are on and connected: run `muster status` on them to see why their datastore does not answer. Only if it shows that most of them have lost their data, run `muster recover`'
    : `power on or reconnect those servers: the datastore cannot accept writes without them. If they are permanently lost, run \`muster recover\` on a server that still works${olderMusterHint(plan)}`

  return [
    {
      code: 'datastore-lost',
      message: `the datastore has no quorum: ${members.length === 1 ? 'its only member is' : `${quorumSize} of its ${members.length} members are`} needed, but ${names.join(', ')} ${auxiliaryVerb} not answer`,
      hint,
    },
  ]
}

type DatastoreHealth = Pick<ObservedDistributionState, 'healthy' | 'members'>

/**
 * Returns the datastore's health, as seen by the local etcd member if one has joined and runs, or else by the leader.
 */
function datastoreHealth(
  { id, distribution, heartbeats, replication }: NodeState,
  plan: Plan,
): DatastoreHealth | null {
  if (plan.datastore.members.includes(id) && distribution.running) return distribution
  return replication.leader === null ? null : heartbeats.view.datastore
}

/** Reports an agent that cannot reach any API server. Its pods keep running, but it receives no new ones. */
function unreachableServerProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { clusterId, members } = plan.datastore
  if (!isKubernetes(plan.settings.distribution) || isServer(plan, state.id) || clusterId === null) return []
  if (memberOf(plan, state.id) === undefined || state.distribution.ready || !state.mesh.up) return []
  if (members.some((id) => isAlive(state, id, now) && !isMeshUnreachable(state, id, now))) return []

  return [
    {
      code: 'distribution.no-server',
      message: `this agent cannot reach any server: ${members.map((id) => nameOf(plan, id)).join(', ')}`,
      hint: `power the servers on, or check the network between them and this machine, which reconnects automatically${olderMusterHint(plan)}`,
    },
  ]
}

function blockedRolloutProblems(plan: Plan): HostProblem[] {
  const downtimeReason = rolloutDowntimeError(plan)
  if (downtimeReason === null) return []
  return [
    {
      code: 'rollout.few-servers',
      message: `the rollout of ${targetText(plan)} is blocked: ${downtimeReason}`,
      hint: 'allow the downtime with `muster rollout limit --accept-downtime`, or add servers',
    },
  ]
}

const targetText = ({ settings, rollout }: Plan): string =>
  `${settings.k3s?.version ?? `${settings.distribution}’ settings`} (revision ${rollout?.number ?? 0})`

/** Reports nodes that are NotReady or run the wrong version. Unreachable nodes are reported elsewhere. */
function nodeProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const problems: HostProblem[] = []
  for (const { name, ready, version } of state.distribution.nodes) {
    const member = plan.members.find((candidate) => candidate.name === name)
    if (member === undefined || !isAlive(state, member.id, now) || isChanging(plan, member.id)) continue

    if (!ready) {
      problems.push({
        code: `distribution.not-ready.${name}`,
        message: `Kubernetes reports that ${name} is not ready`,
        hint: `\`kubectl describe node ${name}\` and \`muster logs ${name} --k3s\` show the cause`,
      })
    }

    const desiredVersion = findRevision(plan, member.id)?.settings.version ?? null
    if (desiredVersion === null || version === null || version === desiredVersion) continue
    problems.push({
      code: `distribution.version.${name}`,
      message: `${name} runs ${version}, but the cluster’s settings specify ${desiredVersion}`,
      hint: 'see `muster status` on that machine; to change the version use `muster config apply FILE`',
    })
  }

  return problems
}

/**
 * Whether the node is in its step of a settings rollout: a server holds the lock, and an agent is listed in `under`.
 */
function isChanging(plan: Plan, id: NodeId): boolean {
  if (plan.act?.kind === 'upgrade' && plan.act.node === id) return true
  return rolloutOf(plan, 'settings')?.under.some(({ node }) => node === id) === true
}

const LOCK_TEXTS = {
  initialise: 'initialise the datastore',
  join: 'join the datastore',
  reset: 'rebuild the datastore from its data',
  upgrade: 'become healthy with the new settings',
  reboot: 'boot its new image and become healthy',
  run: 'finish its command and become healthy',
} as const

function lockText(state: NodeState, plan: Plan, lock: DisruptionLock, now: Millis): string {
  if (lock.kind === 'reset' && backupToRestore(plan) !== null) return 'rebuild the datastore from the backup'
  if (lock.kind !== 'remove') return LOCK_TEXTS[lock.kind]

  const groupsToLeave = plan.datastore.members.includes(lock.node)
    ? 'the datastore and the servers'
    : 'the servers'
  const remainingVoters = plan.voters.filter((id) => id !== lock.node)
  const unreachable = remainingVoters.filter((id) => !isAlive(state, id, now))
  if (isMajorityOf(remainingVoters.length - unreachable.length, remainingVoters.length)) {
    return `leave ${groupsToLeave}`
  }
  return `leave ${groupsToLeave}, which need it for a quorum while these are unreachable: ${unreachable.map((id) => nameOf(plan, id)).join(', ')}`
}

/** Lists what this node is waiting for until the datastore and Kubernetes run on it. */
export function waitingForDistribution(
  state: NodeState,
  plan: Plan,
  now: Millis,
): { readonly key: string; readonly text: string }[] {
  const { act: lock, datastore } = plan
  const servers = plan.members.filter((member) => member.role === 'server')
  const waits: { key: string; text: string }[] = []

  if (lock !== null) {
    waits.push({
      key: `act.${lock.attempt}`,
      text: `${nameOf(plan, lock.node)} to ${lockText(state, plan, lock, now)}`,
    })
  } else {
    const unjoinedServers = servers.filter((server) => !datastore.members.includes(server.id))
    if (unjoinedServers.length > 0) {
      const names = unjoinedServers.map((server) => server.name).join(', ')
      waits.push({ key: 'members', text: `${names} to be ready for the datastore` })
    }
  }

  const name = awaitedName(state, plan)
  if (name !== null) {
    waits.push({
      key: 'name',
      text: `the old Node ${name} to be deleted, so that this machine can take its name`,
    })
  }
  if (isMissingAgentSecret(state)) waits.push({ key: 'secret', text: 'a server to send the agents’ secret' })
  if (waits.length > 0 || isDistributionInDesiredState(state)) return waits

  const { distribution: kind } = plan.settings
  const text = isKubernetes(kind) ? `${kind} to be ready here` : 'the datastore to be healthy here'
  return [{ key: 'healthy', text }]
}
