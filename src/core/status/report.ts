/**
 * Builds the status document and the readable history from a node's state.
 *
 * The document keeps its released field names: `act` is the disruption lock and `attempt` its ID, `turns` lists the
 * agents in an OS rollout step, `beside` is an OS rollout that exists next to `rollout`, and `era` is the ID of the
 * cluster generation.
 */

import { compareText, type Millis, type NodeId } from '../base/ids.ts'
import { levelOf, MAX_FORMAT_LEVEL } from '../base/levels.ts'
import { type HostProblem, hasTrait, severityOf } from '../base/problem.ts'
import { redactedAuthor } from '../base/redact.ts'
import { isAlive, isInRecovery } from '../consensus/heartbeats.ts'
import { pathTo as meshPathTo, relayTo as meshRelayTo, rttTo } from '../consensus/mesh-paths.ts'
import { committedOf, planOf } from '../consensus/voters.ts'
import { distributionVersionOf } from '../datastore/member-versions.ts'
import { presentRecords, recordOf } from '../gossip/gossip.ts'
import { lockHistoryEntry, lockSince, rolloutStepAgeMs } from '../membership/membership-problems.ts'
import { fromOldPlan } from '../old-formats/plan.ts'
import { displayedCause } from '../plan/backup-entry.ts'
import { isSpaceAlarm } from '../plan/datastore-alarms.ts'
import type { Member } from '../plan/genesis.ts'
import { departedOf, isServer, memberOf, nameOf, type Plan } from '../plan/plan.ts'
import { isDistributionHeldBack, mustRollBackBeforeJoin } from '../plan/rollback-restore.ts'
import { rolloutOf } from '../plan/rollout.ts'
import { RENDEZVOUS } from '../plan/specs.ts'
import { computeStage } from '../rollouts/node-stage.ts'
import { servingReportOf } from '../serving/state.ts'
import { addressHolder } from '../shared-address/lease.ts'
import { addressRestartWait } from '../shared-address/restart-readiness.ts'
import type { NodeState } from '../state.ts'
import { guarded, type OnBug, rethrow } from './guard.ts'
import { withKnownCauses } from './known-causes.ts'
import { listPendingWaits, listProblems } from './problems.ts'
import { buildRestoreStatus } from './restore-status.ts'
import { buildRolloutStatuses } from './rollout-status.ts'
import { conditionStartTime } from './since.ts'
import type { HistoryEntry, NodeStage, StatusDocument, StatusNode, StatusProblem } from './status.ts'

/** Returns the OS image that a node runs. For other nodes, the data comes from the leader's heartbeats. */
function bootedOsOf(state: NodeState, id: NodeId): StatusNode['os'] {
  const { observed } = state.os
  const localOs = observed && { ...observed.booted, levels: observed.levels }
  const bootedOs = id === state.id ? localOs : state.heartbeats.view.nodes.get(id)?.os
  if (bootedOs == null) return NO_OS

  const { slot, version, digest, levels } = bootedOs
  return { slot, version, digest, ...(levels !== undefined && { levels }) }
}

const NO_OS = { slot: null, version: null, digest: null } as const

/** The data that the daemon's I/O layer (src/host) contributes to the status document. */
export interface HostReport {
  /** This machine's problems with storing its state and with networking, excluding the mesh and Kubernetes. */
  readonly problems: readonly HostProblem[]
  readonly onBug: OnBug
}

const NO_HOST: HostReport = { problems: [], onBug: rethrow }

/** Builds the status document. If computing a field throws, the field gets a pessimistic value such as degraded. */
export function statusOf(state: NodeState, now: Millis, host = NO_HOST): StatusDocument {
  const computePart = <T>(name: string, compute: () => T, fallback: T): T =>
    guarded(host.onBug, `status.${name}`, compute, fallback)

  const plan = planOf(state)
  const committed = committedOf(state)
  const member = plan === null ? undefined : memberOf(plan, state.id)
  const problems = withKnownCauses([...listProblems(state, now, host.onBug), ...host.problems]).map(
    (problem) => toStatusProblem(state, problem, now, host.onBug),
  )
  const kind = plan?.settings.distribution ?? state.settings.cluster.distribution

  return {
    apiVersion: 'muster/v1',
    self: {
      id: state.id,
      name: member?.name ?? state.claim.name,
      stage: computePart('stage', () => displayedStage(state, state.id, computeStage(state, now)), 'blocked'),
      ...buildUnreadyField(state, state.id),
      address: member?.address ?? null,
      role: member?.role ?? 'pending',
    },
    cluster: {
      id: state.genesisId,
      network: state.settings.network,
      networkId: state.settings.networkId,
      state: computePart('cluster', () => clusterState(state, now, problems), 'degraded'),
      expect: state.settings.expect,
      era: plan?.era ?? null,
      term: state.replication.leaderTerm,
      leader: state.replication.leader,
      planIndex: committed?.index ?? null,
      ...(plan !== null && { level: levelOf(plan) }),
      ...computePart('address', () => sharedAddressStatus(state, plan, now), {}),
    },
    nodes:
      computePart(
        'nodes',
        () => (plan === null ? pendingNodes(state, now) : memberStatuses(state, plan, now)),
        null,
      ) ?? minimalMembers(state, plan),
    distribution: computePart('datastore', () => datastoreStatus(state, plan, kind, problems), {
      kind,
      ...NO_DATASTORE,
    }),
    act: computePart('act', () => buildLockStatus(state, plan, now), null),
    turns: computePart('turns', () => (plan === null ? [] : buildAgentStepStatuses(state, plan, now)), []),
    ...computePart(
      'rollout',
      () => (plan === null ? NO_ROLLOUT : buildRolloutStatuses({ state, now }, plan)),
      NO_ROLLOUT,
    ),
    ...computePart('restore', () => (plan === null ? {} : buildRestoreStatus(state, plan, now)), {}),
    ...computePart('address-wait', () => addressWait(state, plan, now), {}),
    waitingFor: computePart('waiting', () => listPendingWaits(state, now), []).map(
      (item) => `${item.text} (since ${sinceText(state, `waiting.${item.key}`, now, host.onBug)})`,
    ),
    problems,
  }
}

export const toStatusProblem = (
  state: NodeState,
  { code, severity, message, hint, machines, isSpaceAlarm: isAlarm }: HostProblem,
  now: Millis,
  onBug: OnBug,
): StatusProblem => ({
  code,
  severity: severityOf({ code, severity }),
  since: sinceText(state, code, now, onBug),
  message,
  hint,
  ...(machines && { machines }),
  ...(isAlarm && { isSpaceAlarm: true }),
})

const sinceText = (state: NodeState, key: string, now: Millis, onBug: OnBug): string =>
  guarded(
    onBug,
    'status.since',
    () => wallTime(state, conditionStartTime(state.problemSince, key, now)),
    NO_TIME,
  )

const NO_TIME = '1970-01-01T00:00:00.000Z'
const NO_DATASTORE = { version: null, healthy: false, members: [] } as const
const NO_ROLLOUT = { rollout: null, beside: null } as const

/**
 * Builds a minimal member list for the status, in case building the full list throws. An empty list would not do,
 * because backups and pod DNS names are derived from it.
 */
const minimalMembers = (state: NodeState, plan: Plan | null): StatusNode[] =>
  (plan?.members ?? [])
    .map(
      ({ id, name, address, role }): StatusNode => ({
        id,
        name,
        address,
        role,
        stage: null,
        lastSeenMs: null,
        os: NO_OS,
        alive: id === state.id || state.links.has(id),
        path: id === state.id ? 'self' : 'none',
      }),
    )
    .sort(byName)

function sharedAddressStatus(
  state: NodeState,
  plan: Plan | null,
  now: Millis,
): Pick<StatusDocument['cluster'], 'address'> {
  const address = plan?.settings.address
  if (plan === null || address === undefined) return {}
  const holder = addressHolder(state, now)
  return { address: { address, holder: holder === null ? null : nameOf(plan, holder) } }
}

const addressWait = (
  state: NodeState,
  plan: Plan | null,
  now: Millis,
): Pick<StatusDocument, 'addressWaitsFor'> =>
  plan?.settings.address === undefined ? {} : { addressWaitsFor: addressRestartWait(state, plan, now) }

const wallTime = (state: NodeState, at: number): string => new Date(at + state.wallOffsetMs).toISOString()

function clusterState(
  state: NodeState,
  now: Millis,
  problems: readonly StatusProblem[],
): StatusDocument['cluster']['state'] {
  if (problems.some((problem) => hasTrait(problem, 'conflict'))) return 'conflict'
  const plan = planOf(state)
  if (state.genesisId === null || plan === null) {
    return computeStage(state, now) === 'founding' ? 'founding' : 'discovering'
  }

  const servers = plan.members.filter((member) => member.role === 'server')
  const isMember = memberOf(plan, state.id) !== undefined
  // Determine whether the cluster lacks a leader. On a node that has not joined yet, `replication.leader` is always
  // null, so such a node checks whether its status reports the problem `leader.none`.
  const isLeaderless = isMember
    ? state.replication.leader === null
    : problems.some(({ code }) => code === 'leader.none')

  const isDegraded =
    isLeaderless ||
    servers.some((server) => !isAlive(state, server.id, now)) ||
    (isMember && problems.some(({ code, severity }) => severity === 'error' || code === 'datastore-lost'))
  return isDegraded ? 'degraded' : 'formed'
}

/** A cluster member's identity and role, together with its liveness according to heartbeats. */
export interface ClusterMember
  extends Pick<Member, 'id' | 'name' | 'address' | 'role'>,
    Pick<StatusNode, 'stage' | 'alive' | 'lastSeenMs' | 'rttMs'> {}

/** Returns the plan's members, including this machine, sorted by name. */
export const clusterMembers = (state: NodeState, now: Millis): ClusterMember[] =>
  (planOf(state)?.members ?? [])
    .map(({ id, name, address, role }) => ({
      id,
      name,
      address,
      role,
      stage:
        id === state.id ? computeStage(state, now) : (state.heartbeats.view.nodes.get(id)?.stage ?? null),
      alive: isAlive(state, id, now),
      rttMs: rttTo(state.mesh, id) ?? undefined,
      lastSeenMs: lastSeen(state, id, now),
    }))
    .sort(byName)

/**
 * A server whose Kubernetes is stopped for an OS rollback reports `ready` to the leader, so that the rollback can
 * continue. The status must not show that server as ready.
 */
function displayedStage(state: NodeState, id: NodeId, stage: NodeStage): NodeStage {
  const plan = planOf(state)
  if (stage !== 'ready' || plan === null) return stage
  const isStopped = id === state.id ? isDistributionHeldBack(state, plan) : mustRollBackBeforeJoin(plan, id)
  return isStopped ? 'distributing' : stage
}

function buildUnreadyField(state: NodeState, id: NodeId): Pick<StatusNode, 'unready'> {
  const unready = id === state.id ? state.distribution.unready : state.heartbeats.view.nodes.get(id)?.unready
  return unready === undefined ? {} : { unready }
}

function buildLanAddressField(state: NodeState, id: NodeId): Pick<StatusNode, 'lanAddress'> {
  const lanAddress = recordOf(state, id)?.claim.lanAddress
  return lanAddress == null ? {} : { lanAddress }
}

function buildKubernetesVersionField(
  state: NodeState,
  plan: Plan,
  id: NodeId,
): Pick<StatusNode, 'distributionVersion'> {
  const distributionVersion = distributionVersionOf(state, plan, id)
  return distributionVersion === null ? {} : { distributionVersion }
}

function memberStatuses(state: NodeState, plan: Plan, now: Millis): StatusNode[] {
  const memberNodes = clusterMembers(state, now).map(
    (member): StatusNode => ({
      ...member,
      stage: member.stage && displayedStage(state, member.id, member.stage),
      ...buildUnreadyField(state, member.id),
      ...buildLanAddressField(state, member.id),
      ...(isInRecovery(state, member.id, now) ? { inRecovery: true } : {}),
      ...(servingReportOf(state, member.id) && { serving: servingReportOf(state, member.id) }),
      path: pathTo(state, plan, member.id, now),
      ...relayTo(state, plan, member.id),
      ...buildVersionFields(state, member.id),
      ...buildKubernetesVersionField(state, plan, member.id),
      os: bootedOsOf(state, member.id),
    }),
  )

  const pendingMembers = presentRecords(state, now)
    .filter(({ genesis }) => genesis === null || genesis === state.genesisId)
    .filter(({ id }) => memberOf(plan, id) === undefined && departedOf(plan, id) === undefined)
    .map((record) => pendingNode(state, record.id, now))
  return [...memberNodes, ...pendingMembers].sort(byName)
}

export function otherMembers(
  state: NodeState,
  now: Millis,
): { readonly id: NodeId; readonly alive: boolean; readonly isFar: boolean }[] {
  const otherNodes = planOf(state)?.members.filter(({ id }) => id !== state.id) ?? []
  const isFar = (id: NodeId): boolean => (state.latencies.get(id) ?? 0) > 0
  return otherNodes.map(({ id }) => ({ id, alive: isAlive(state, id, now), isFar: isFar(id) }))
}

const byName = <Node extends Pick<StatusNode, 'id' | 'name'>>(a: Node, b: Node): number =>
  compareText(a.name, b.name) || compareText(a.id, b.id)

function pendingNodes(state: NodeState, now: Millis): StatusNode[] {
  const nodes = presentRecords(state, now).map((record) => pendingNode(state, record.id, now))
  return nodes.sort(byName)
}

function pendingNode(state: NodeState, id: NodeId, now: Millis): StatusNode {
  return {
    id,
    name: recordOf(state, id)?.claim.name ?? id,
    address: null,
    role: 'pending',
    stage: id === state.id ? computeStage(state, now) : null,
    alive: id === state.id || state.links.has(id),
    lastSeenMs: lastSeen(state, id, now),
    path: id === state.id ? 'self' : 'none',
    ...buildVersionFields(state, id),
    os: NO_OS,
  }
}

function buildVersionFields(state: NodeState, id: NodeId): Pick<StatusNode, 'version' | 'level'> {
  if (id === state.id) return { version: state.version, level: MAX_FORMAT_LEVEL }

  const record = recordOf(state, id)
  return record === undefined ? {} : { version: record.version, level: record.rules }
}

function lastSeen(state: NodeState, id: NodeId, now: Millis): number | null {
  if (id === state.id) return 0
  const lastSeenAt = state.lastSeen.get(id)
  return lastSeenAt === undefined ? null : Math.max(0, now - lastSeenAt)
}

function pathTo(state: NodeState, plan: Plan, id: NodeId, now: Millis): StatusNode['path'] {
  if (id === state.id) return 'self'
  if (plan.settings.vpnMode === 'none' && !isAlive(state, id, now)) return 'none'
  return meshPathTo(state.mesh, id)
}

function relayTo(state: NodeState, plan: Plan, id: NodeId): Pick<StatusNode, 'relay'> {
  const relay = meshRelayTo(state.mesh, id)
  if (relay === null) return {}
  const { via } = relay
  if (via === null) return { relay }
  // Show the relay by name. The label "a rendezvous" contains a space, so it cannot clash with a machine name.
  return { relay: { ...relay, via: via === RENDEZVOUS ? 'a rendezvous' : nameOf(plan, via) } }
}

/** Returns the datastore's status. An agent has no datastore member, and shows what the leader reports. */
function datastoreStatus(
  state: NodeState,
  plan: Plan | null,
  kind: string,
  problems: readonly StatusProblem[],
): StatusDocument['distribution'] {
  const observed = state.distribution
  const hasLocalMember = observed.running && (plan === null || isServer(plan, state.id))
  const isReportStale =
    state.replication.leader === null && problems.some(({ code }) => code === 'datastore-lost')
  const reported = isReportStale ? null : state.heartbeats.view.datastore
  const source = hasLocalMember ? observed : reported

  if (kind === 'none') return { kind, version: null, healthy: plan !== null, members: [] }
  const members = source?.members ?? []
  // The datastore exists if it has an ID, or if it is being rebuilt from the data that `remains` on some servers.
  const isFormed = plan !== null && (plan.datastore.clusterId ?? plan.datastore.remains) !== null
  return {
    kind,
    version: observed.version ?? source?.version ?? null,
    healthy: source?.healthy === true && !problems.some(isSpaceAlarm),
    members,
    ...(isFormed && members.length === 0 && source?.healthy !== true ? { silent: true } : {}),
  }
}

function buildLockStatus(state: NodeState, plan: Plan | null, now: Millis): StatusDocument['act'] {
  const lock = plan?.act ?? null
  if (plan === null || lock === null) return null

  const ageMs = Math.max(0, Math.round(now - (lockSince(state, plan) ?? now)))
  const by = lockHistoryEntry(plan)?.by ?? null
  return {
    kind: lock.kind,
    node: nameOf(plan, lock.node),
    attempt: lock.attempt,
    ageMs,
    by: by === null ? null : redactedAuthor({ who: by.who, why: by.why }),
  }
}

function buildAgentStepStatuses(state: NodeState, plan: Plan, now: Millis): StatusDocument['turns'] {
  return (rolloutOf(plan, 'image')?.under ?? []).map(({ node, attempt: stepId }) => {
    const ageMs = rolloutStepAgeMs(state, plan, node, now)
    return { kind: 'reboot', node: nameOf(plan, node), attempt: stepId, ageMs, by: null }
  })
}

/** The text for each type of history entry (`cause`). It follows the name of the entry's machine, or "the cluster". */
const HISTORY_TEXTS: Readonly<Record<string, string>> = {
  founded: 'has formed',
  lead: 'leads',
  admitted: 'was admitted',
  readmitted: 'is back, as an agent',
  'volume-failover': 'was unreachable, and a volume failed over to its standby',
  initialise: 'was asked to initialise the datastore',
  initialised: 'initialised the datastore',
  join: 'was asked to join the datastore',
  reset: 'was asked to rebuild the datastore from its data',
  restore: 'was asked to restore the datastore',
  restored: 'rebuilt the datastore from its data',
  recovered: 'began a new cluster generation',
  joined: 'joined the datastore',
  abort: 'gave up joining the datastore',
  pace: 'adapts etcd to the latency between its servers',
  upgrade: 'was asked to change to the new settings',
  upgraded: 'is healthy with the new settings',
  turn: 'was asked to change to the new settings',
  turned: 'is healthy with the new settings',
  halt: 'failed with the new settings: the rollout is halted',
  rolled: 'has the new settings everywhere',
  'upgrade-begun': 'began an upgrade to another image',
  'rollback-begun': 'began to roll back to the previous image',
  reboot: 'was asked to boot its new image',
  rebooted: 'is healthy with its new image',
  declined: 'could not go down, and postponed its rollout step',
  'fell-back': 'fell back to its previous image: the rollout is halted',
  'os-turn': 'was asked to boot its new image',
  'os-moved': 'is healthy with its new image',
  'os-failed': 'fell back to its previous image: the rollout is halted',
  'os-halt': 'failed in its rollout step: the rollout is halted',
  run: 'took the lock to run a command',
  ran: 'is healthy after its command',
  returned: 'released the lock: the command never began',
  'run-all': 'runs a command on every machine',
  'run-failed': 'reported that the command failed: no other machine runs it',
  'errand-halt': 'did not finish the command in time: no other machine runs it',
  'errand-done': 'has run the command on every machine',
  'errand-switch': 'continues with another unfinished command',
  'errand-caught-up': 'has run an earlier command on every machine',
  defer: 'is unreachable, and catches up when it returns: the rollout blocks no other work',
  'turn-postponed': 'is unreachable: the rollout continues without it',
  unguarded: 'has booted unannounced: after a power cut, a crash, or a reboot by hand',
  aborted: 'aborted the rollout',
  limited: 'has new limits for its rollout',
  promote: 'is a server now',
  promoted: 'is a server now',
  approved: 'was approved',
  'approved-server': 'was approved, and may become a server',
  remove: 'is leaving the cluster',
  'replace-dead': 'is dead: another node takes its place',
  demote: 'is becoming an agent',
  revoked: 'was revoked',
  removed: 'has left the cluster',
  replaced: 'was replaced by its successor',
  'datastore-left': 'has left the datastore',
  left: 'is no longer a server',
  stay: 'stays a server: too few other servers are available',
  rename: 'has its old name back',
  'act-broken': 'lost its lock: an operator broke it',
  configured: 'has new settings',
  'backed-up': 'has a new datastore backup',
  manifest: 'changed a manifest',
  archives: 'changed the images of an app',
  'bucket-set': 'has a new bucket setting',
  'bucket-removed': 'no longer has a bucket',
  'webhook-set': 'has a new webhook setting',
  'webhook-removed': 'no longer has a webhook',
  'heartbeat-set': 'has a new heartbeat URL',
  'heartbeat-removed': 'no longer has a heartbeat URL',
  raised: 'has a higher format level',
  paused: 'paused the rollout',
  resumed: 'resumed the rollout',
}

export const historyEntryText = (cause: string): string => HISTORY_TEXTS[cause] ?? cause

const authorText = ({ who, why: reason }: NonNullable<Plan['history'][number]['by']>): string =>
  `, by ${who}${reason === null ? '' : `: ${reason}`}`

/** Returns a machine's name, with an ID suffix if the machine was removed and another machine has the same name. */
function unambiguousName(plan: Plan, id: NodeId): string {
  const name = nameOf(plan, id)
  const isShared = [...plan.members, ...plan.departed].some((other) => other.name === name && other.id !== id)
  return isShared && memberOf(plan, id) === undefined ? `${name} (the former, …${id.slice(-6)})` : name
}

/** Returns the history that the plan still retains, oldest entry first. */
export function buildHistory(state: NodeState, onBug = rethrow): HistoryEntry[] {
  const plan = planOf(state)
  if (plan === null) return []

  const nameOfNode = (id: NodeId | null): string => (id === null ? 'the cluster' : unambiguousName(plan, id))
  const formedEntry: HistoryEntry = {
    index: 0,
    term: 0,
    at: null,
    cause: 'founded',
    node: null,
    text: `formed as ${state.genesisId?.slice(0, 12)}`,
    by: null,
  }
  // The k3s or k0s version of the latest settings change so far. Later entries show it instead of "new settings".
  let version: string | null = null

  const toHistoryEntry = (entry: Plan['history'][number]): HistoryEntry => {
    const { index, term, at, node, by: author } = entry
    const cause = displayedCause(entry)
    const by = author === null ? null : redactedAuthor(author)
    if (cause === 'configured' || cause === 'rotated') version = entry.version ?? null

    const baseText = historyEntryText(cause)
    const text =
      version === null
        ? baseText
        : baseText.replace(/(the )?new settings/, `${plan.settings.distribution} ${version}`)

    return {
      index,
      term,
      at: new Date(at).toISOString(),
      cause,
      node,
      ...(node !== null && { name: nameOfNode(node) }),
      text: `${nameOfNode(node)} ${text}${by === null ? '' : authorText(by)}`,
      by: by === null ? null : { ...by, where: nameOf(plan, by.where) },
    }
  }

  const entries = fromOldPlan(plan).history.map((entry) => {
    const { index, term, cause, node } = entry
    const fallbackEntry = { index, term, cause, node, at: null, text: cause, by: null }
    return guarded(onBug, 'history', () => toHistoryEntry(entry), fallbackEntry)
  })
  return [formedEntry, ...entries]
}
