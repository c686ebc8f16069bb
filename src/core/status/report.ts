import { isAlive } from '../consensus/heartbeats.ts'
import { pathTo as meshPathTo, relayTo as meshRelayTo, rttTo } from '../consensus/mesh-paths.ts'
import { certifiedOf, planOf } from '../consensus/voters.ts'
import { freshRecords, presentRecords, recordOf } from '../gossip/gossip.ts'
import { compareText, type Millis, type NodeId } from '../ground/ids.ts'
import { redactedAuthor } from '../ground/redact.ts'
import { actLine, actSince, turnAgeMs } from '../membership/membership-problems.ts'
import { type HostProblem, RENDEZVOUS } from '../plan/orders.ts'
import { departedOf, isServer, memberOf, nameOf, type Plan } from '../plan/plan.ts'
import { stageOf } from '../rollouts/node-stage.ts'
import { addressHolder } from '../shared-address/lease.ts'
import type { NodeState } from '../state.ts'
import { problemsOf, waitingFor } from './problems.ts'
import { rolloutsOf } from './rollout-status.ts'
import type { HistoryEntry, StatusDocument, StatusNode, StatusProblem } from './status.ts'

/** Others by the leader's view. */
function osSeen(state: NodeState, id: NodeId): StatusNode['os'] {
  const seen = id === state.id ? state.os.facts?.booted : state.heartbeats.view.nodes.get(id)?.os
  return seen == null ? NO_OS : { slot: seen.slot, version: seen.version, digest: seen.digest }
}

const NO_OS = { slot: null, version: null, digest: null } as const

/** @param hostProblems of store and network, not of mesh and distribution */
export function statusOf(
  state: NodeState,
  now: Millis,
  hostProblems: readonly HostProblem[] = [],
  hostSince: ReadonlyMap<string, Millis> = new Map(),
): StatusDocument {
  const plan = planOf(state)
  const certified = certifiedOf(state)
  const member = plan === null ? undefined : memberOf(plan, state.id)
  const since = (code: string): string => wallTime(state, state.since.get(code) ?? hostSince.get(code) ?? now)
  const problems: StatusProblem[] = [...problemsOf(state, now), ...hostProblems].map((problem) => ({
    code: problem.code,
    severity: problem.severity,
    since: since(problem.code),
    message: problem.message,
    hint: problem.hint,
  }))
  return {
    apiVersion: 'muster/v1',
    self: {
      id: state.id,
      name: member?.name ?? state.claim.name,
      stage: stageOf(state, now),
      address: member?.address ?? null,
      role: member?.role ?? 'pending',
    },
    cluster: {
      id: state.genesisId,
      network: state.settings.network,
      state: clusterState(state, now, problems),
      expect: state.settings.expect,
      era: plan?.era ?? null,
      term: state.replication.leaderTerm,
      leader: state.replication.leader,
      planIndex: certified?.index ?? null,
      ...sharedAddress(state, plan, now),
    },
    nodes: plan === null ? strangers(state, now) : members(state, plan, now),
    distribution: datastore(state, plan),
    act: actOf(state, plan, now),
    turns: plan === null ? [] : turnsOf(state, plan, now),
    ...(plan === null ? { rollout: null, beside: null } : rolloutsOf({ state, now }, plan)),
    waitingFor: waitingFor(state, now).map((item) => `${item.text} (since ${since(`waiting.${item.key}`)})`),
    problems,
  }
}

function sharedAddress(
  state: NodeState,
  plan: Plan | null,
  now: Millis,
): Pick<StatusDocument['cluster'], 'address'> {
  const address = plan?.settings.address
  if (plan === null || address === undefined) return {}
  const holder = addressHolder(state, now)
  return { address: { address, holder: holder === null ? null : nameOf(plan, holder) } }
}

const wallTime = (state: NodeState, at: number): string => new Date(at + state.wallOffsetMs).toISOString()

function clusterState(
  state: NodeState,
  now: Millis,
  problems: readonly StatusProblem[],
): StatusDocument['cluster']['state'] {
  if (problems.some((problem) => CONFLICTS.has(problem.code))) return 'conflict'
  const plan = planOf(state)
  if (state.genesisId === null || plan === null) {
    return stageOf(state, now) === 'founding' ? 'founding' : 'discovering'
  }
  const servers = plan.members.filter((member) => member.role === 'server')
  const isIn = memberOf(plan, state.id) !== undefined
  // The leader talks to members only.
  const isLeaderless = isIn
    ? state.replication.leader === null
    : problems.some(({ code }) => code === 'leader.none')
  const hurt =
    isLeaderless ||
    servers.some((server) => !isAlive(state, server.id, now)) ||
    (isIn && problems.some(({ severity }) => severity === 'error'))
  return hurt ? 'degraded' : 'formed'
}

const CONFLICTS: ReadonlySet<string> = new Set(['genesis.conflict', 'plan.conflict', 'era.conflict'])

function members(state: NodeState, plan: Plan, now: Millis): StatusNode[] {
  const listed = plan.members.map(
    (member): StatusNode => ({
      id: member.id,
      name: member.name,
      address: member.address,
      role: member.role,
      stage:
        member.id === state.id
          ? stageOf(state, now)
          : (state.heartbeats.view.nodes.get(member.id)?.stage ?? null),
      alive: isAlive(state, member.id, now),
      lastSeenMs: lastSeen(state, member.id, now),
      path: pathTo(state, plan, member.id, now),
      rttMs: rttTo(state.mesh, member.id) ?? undefined,
      ...relayTo(state, plan, member.id),
      ...versionOf(state, member.id),
      os: osSeen(state, member.id),
    }),
  )
  const pending = presentRecords(state, now)
    .filter(({ genesis }) => genesis === null || genesis === state.genesisId)
    .filter(({ id }) => memberOf(plan, id) === undefined && departedOf(plan, id) === undefined)
    .map((record) => stranger(state, record.id, now))
  return [...listed, ...pending].sort(byName)
}

export function otherMembers(
  state: NodeState,
  now: Millis,
): { readonly id: NodeId; readonly alive: boolean; readonly isFar: boolean }[] {
  const others = planOf(state)?.members.filter(({ id }) => id !== state.id) ?? []
  const isFar = (id: NodeId): boolean => (state.latencies.get(id) ?? 0) > 0
  return others.map(({ id }) => ({ id, alive: isAlive(state, id, now), isFar: isFar(id) }))
}

const byName = (a: StatusNode, b: StatusNode): number =>
  compareText(a.name, b.name) || compareText(a.id, b.id)

function strangers(state: NodeState, now: Millis): StatusNode[] {
  const nodes = freshRecords(state, now).map((record) => stranger(state, record.id, now))
  return nodes.sort(byName)
}

function stranger(state: NodeState, id: NodeId, now: Millis): StatusNode {
  return {
    id,
    name: recordOf(state, id)?.claim.name ?? id,
    address: null,
    role: 'pending',
    stage: id === state.id ? stageOf(state, now) : null,
    alive: id === state.id || state.links.has(id),
    lastSeenMs: lastSeen(state, id, now),
    path: id === state.id ? 'self' : 'none',
    ...versionOf(state, id),
    os: NO_OS,
  }
}

function versionOf(state: NodeState, id: NodeId): Pick<StatusNode, 'version'> {
  const version = id === state.id ? state.version : recordOf(state, id)?.version
  return version === undefined ? {} : { version }
}

function lastSeen(state: NodeState, id: NodeId, now: Millis): number | null {
  if (id === state.id) return 0
  const heard = state.heard.get(id)
  return heard === undefined ? null : Math.max(0, now - heard)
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
  // No machine's name has two words.
  return {
    relay: { ...relay, via: via === RENDEZVOUS ? 'a rendezvous' : via === null ? null : nameOf(plan, via) },
  }
}

/** An agent has the leader's facts. */
function datastore(state: NodeState, plan: Plan | null): StatusDocument['distribution'] {
  const kind = plan?.settings.distribution ?? state.settings.cluster.distribution
  const facts = state.distribution
  const isOwn = facts.running && (plan === null || isServer(plan, state.id))
  const own = isOwn ? facts : state.heartbeats.view.datastore
  if (kind === 'none') return { kind, version: null, healthy: plan !== null, members: [] }
  return {
    kind,
    version: facts.version ?? own?.version ?? null,
    healthy: own?.healthy ?? false,
    members: own?.members ?? [],
  }
}

function actOf(state: NodeState, plan: Plan | null, now: Millis): StatusDocument['act'] {
  const act = plan?.act ?? null
  if (plan === null || act === null) return null
  const ageMs = Math.max(0, Math.round(now - (actSince(state, plan) ?? now)))
  const by = actLine(plan)?.by ?? null
  return {
    kind: act.kind,
    node: nameOf(plan, act.node),
    attempt: act.attempt,
    ageMs,
    by: by === null ? null : redactedAuthor({ who: by.who, why: by.why }),
  }
}

function turnsOf(state: NodeState, plan: Plan, now: Millis): StatusDocument['turns'] {
  return (plan.os?.under ?? []).map(({ node, attempt }) => {
    const ageMs = turnAgeMs(state, plan, node, now)
    return { kind: 'reboot', node: nameOf(plan, node), attempt, ageMs, by: null }
  })
}

const TEXTS: Readonly<Record<string, string>> = {
  lead: 'leads',
  admitted: 'was admitted',
  readmitted: 'is back, as an agent',
  initialise: 'was asked to initialise the datastore',
  initialised: 'initialised the datastore',
  join: 'was asked to join the datastore',
  reset: 'was asked to rebuild the datastore from its data',
  restore: 'was asked to restore the datastore',
  restored: 'rebuilt the datastore from its data',
  recovered: 'began a new era',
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
  declined: 'could not go down in its turn, and gave it back',
  'fell-back': 'fell back to its previous image: the rollout is halted',
  'os-turn': 'was asked to boot its new image',
  'os-moved': 'is healthy with its new image',
  'os-failed': 'fell back to its previous image: the rollout is halted',
  'os-halt': 'failed in its turn: the rollout is halted',
  run: 'was given the act for a command',
  ran: 'is healthy after its command',
  returned: 'gave its act back: the command never began',
  'run-all': 'runs a command on every machine',
  'run-failed': 'failed at the command: no other machine runs it',
  'errand-halt': 'did not finish the command in time: no other machine runs it',
  'errand-done': 'has run the command on every machine',
  unguarded: 'was rebooted without an act',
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
  stay: 'stays a server: too few others are there',
  rename: 'has its old name back',
  'act-broken': 'lost its act: a person ended it',
  configured: 'has new settings',
  paused: 'paused the rollout',
  resumed: 'resumed the rollout',
}

const byText = ({ who, why }: NonNullable<Plan['history'][number]['by']>): string =>
  `, by ${who}${why === null ? '' : `: ${why}`}`

/** A removed machine's name may be another's now. */
function tellingName(plan: Plan, id: NodeId): string {
  const name = nameOf(plan, id)
  const isShared = [...plan.members, ...plan.departed].some((other) => other.name === name && other.id !== id)
  return isShared && memberOf(plan, id) === undefined ? `${name} (the former, …${id.slice(-6)})` : name
}

/** Oldest first, as far back as the plan goes. */
export function historyOf(state: NodeState): HistoryEntry[] {
  const plan = planOf(state)
  if (plan === null) return []
  const nameOfNode = (id: NodeId | null): string => (id === null ? 'the cluster' : tellingName(plan, id))
  const founded: HistoryEntry = {
    index: 0,
    term: 0,
    at: null,
    cause: 'founded',
    node: null,
    text: `founded as ${state.genesisId?.slice(0, 12)}`,
    by: null,
  }
  const rest = plan.history.map(({ index, term, at, cause, node, by: given }) => {
    const by = given === null ? null : redactedAuthor(given)
    return {
      index,
      term,
      at: new Date(at).toISOString(),
      cause,
      node,
      text: `${nameOfNode(node)} ${TEXTS[cause] ?? cause}${by === null ? '' : byText(by)}`,
      by: by === null ? null : { ...by, where: nameOf(plan, by.where) },
    }
  })
  return [founded, ...rest]
}
