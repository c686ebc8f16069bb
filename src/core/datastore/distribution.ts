/**
 * Derives the desired state of this node's k3s, k0s or etcd from the plan. Four properties ensure that there is only
 * one datastore (rule 4 of docs/protocol.md). Each initialisation attempt (epoch) needs approval from a majority. Only
 * one epoch is ever recorded as complete. Servers join only that epoch's datastore, and they join one at a time.
 */

import { assertNever, type NodeId } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import type { Step } from '../base/step.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { isRecalling } from '../consensus/recall.ts'
import { isLeader, isOldCopy, planOf } from '../consensus/voters.ts'
import { manifestsOf, withManifests } from '../kubernetes/settings.ts'
import { isPermitted, ownLock } from '../locks/permits.ts'
import { agentSecretsOf, serverSecretsOf } from '../membership/secrets.ts'
import { removalUnderWay } from '../membership/server-replacement.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { fromOldKubernetes } from '../old-formats/settings.ts'
import { backupToTake } from '../plan/backup.ts'
import { pendingName } from '../plan/changes/membership.ts'
import { isSpaceAlarm } from '../plan/datastore-alarms.ts'
import type { Member } from '../plan/genesis.ts'
import type { DatastoreMember, DistributionOrder } from '../plan/orders.ts'
import { departedOf, isLeaving, isServer, madeIn, memberOf, nameOf, type Plan } from '../plan/plan.ts'
import { hasMoved, newestSettings, revisionFor, revisionsInUse, settingsUnderWay } from '../plan/revisions.ts'
import { isDistributionHeldBack, snapshotToTake } from '../plan/rollback-restore.ts'
import type { Revision } from '../plan/settings-rollout.ts'
import { type JoinSettings, joinSettingsOf } from '../plan/settings-to-join.ts'
import type { NodeFacts } from '../protocol.ts'
import { awaitsBaseline, overdueServingFailure, servingFailure } from '../serving/state.ts'
import type { NodeState } from '../state.ts'

/**
 * Returns the desired state of k3s, k0s or etcd, or null while a starting server is still checking that its disk is up
 * to date. The caller must check `mayGiveHostOrders` first.
 */
export function distributionOrder(step: Step, mayRestart = false): DistributionOrder | null {
  const { state } = step
  const plan = planOf(state)
  if (plan === null || isRecalling(state)) return null
  const member = memberOf(plan, state.id)
  const self = member ?? departedOf(plan, state.id)
  if (plan.settings.distribution === 'none') return { kind: 'none' }
  if (self === undefined || state.genesisId === null) return null
  const secrets = serverSecretsOf(step, plan)
  const members = plan.datastore.members
    .flatMap((id) => memberOf(plan, id) ?? [])
    .filter((m) => m.id !== self.id && !isLeaving(plan, m.id))
  const common = {
    epoch: plan.datastore.epoch,
    made: madeIn(plan),
    genesis: state.genesisId,
    self: asDatastoreMember(self),
    members: members.map(asDatastoreMember),
    clusterId: plan.datastore.clusterId,
    evict: failedJoinerNames(plan),
  }
  const action = secrets === null || isOldCopy(state) ? 'stop' : actionOf(state, plan)
  const backup = action === 'reset' ? backupToTake(plan) : null
  const from = backup === null ? {} : { backup }
  const gone = isLeader(state) && action === 'run' ? namesToDelete(state, plan) : []
  if (plan.settings.distribution === 'etcd') {
    const heartbeatMs = settingsOf(plan).etcdHeartbeatMs
    const pace = heartbeatMs === undefined ? {} : { heartbeatMs }
    const secret = secrets?.current ?? new Uint8Array()
    return { kind: 'etcd', ...common, ...from, ...pace, gone, action, secret }
  }
  const target = newestSettings(plan)
  const joining = action === 'join' ? ownJoinSettings(step, plan) : null
  const revision = joining?.revision ?? ownRevision(state, plan)
  if (target === null || revision === null) return { kind: 'none' }
  const isBefore = settingsUnderWay(plan)?.rotates === true && revision.revision !== target.revision
  const [secret, otherSecret] = activeSecretFirst(secrets, isBefore)
  const [agentSecret, otherAgentSecret] = activeSecretFirst(agentSecretsOf(step, plan), isBefore)
  // An agent stops Kubernetes if the datastore has no cluster ID. The ID is cleared while etcd is being rebuilt, so use
  // the previous ID meanwhile.
  const clusterId = plan.datastore.clusterId ?? plan.datastore.remains?.clusterId ?? null
  const mayRun =
    member !== undefined && clusterId !== null && agentSecret !== null && awaitedName(state, plan) === null
  const agentAction = mayRun ? 'run' : 'stop'
  const isServing =
    member === undefined ? departedOf(plan, state.id)?.server === true : member.role === 'server'
  const manifests = member?.role === 'server' ? manifestsOf(target.settings) : []
  const forHost = ({ settings }: Revision) => withManifests(fromOldKubernetes(settings), manifests)
  const next = settingsUnderWay(plan)?.state === 'halted' ? revision : target
  const checksNodes = isLeader(state) && action === 'run' && common.epoch > common.made
  return {
    kind: plan.settings.distribution,
    ...common,
    ...(joining === null ? {} : { members: common.members.filter(({ id }) => joining.through.includes(id)) }),
    gone,
    ...(checksNodes && { machines: plan.members.map(({ name }) => name) }),
    ...(isServing ? {} : { clusterId }),
    role: isServing ? 'server' : 'agent',
    action: isServing ? action : agentAction,
    servers: plan.members.filter(({ role }) => role === 'server').map(asDatastoreMember),
    ...(plan.settings.address === undefined ? {} : { address: plan.settings.address }),
    secret,
    otherSecret,
    agentSecret,
    otherAgentSecret,
    renews: !isBefore,
    ...(mayRestart && { mayRestart }),
    settings: forHost(revision),
    revision: revision.revision,
    version: revision.settings.version,
    prepare: { revision: next.revision, settings: forHost(next) },
    snapshot: snapshotWanted(state, plan),
    source: action === 'reset' ? snapshotToTake(plan) : null,
    ...from,
  }
}

/**
 * Returns this agent's future name if it must be renamed before it first starts Kubernetes, and null otherwise. Waiting
 * avoids a Node with a temporary name. An agent that holds the disruption lock does not wait, because the lock blocks
 * the rename.
 */
export function awaitedName(state: NodeState, plan: Plan): string | null {
  const isFirstStart = isKubernetes(plan.settings.distribution) && state.distribution.revision === null
  return isFirstStart && plan.act?.node !== state.id ? pendingName(plan, state.id) : null
}

/** Orders the old and new secret of a token rotation as [preferred, fallback]. `isBefore` prefers the old secret. */
function activeSecretFirst(
  secrets: { readonly current: Uint8Array | null; readonly former: Uint8Array | null } | null,
  isBefore: boolean,
): [Uint8Array | null, Uint8Array | null] {
  const { current, former } = secrets ?? { current: null, former: null }
  const both = isBefore ? [former, current] : [current, former]
  const [first = null, second = null] = both.filter((secret) => secret !== null)
  return [first, second]
}

/** Returns the settings revision to run: the newest once the rollout reaches this node, else the one on disk. */
function ownRevision(state: NodeState, plan: Plan): Revision | null {
  if (hasMoved(plan, state.id) && !awaitsBaseline(state)) return newestSettings(plan)
  const isUpgrading = ownLock(state)?.kind === 'upgrade'
  if (isUpgrading && isPermitted(state)) return newestSettings(plan)
  // New settings cancel the permit. The permitted revision may already run, although the host has not reported it yet.
  const started = (isUpgrading ? state.lastOrders.permittedRevision : null) ?? state.distribution.revision
  return revisionsInUse(plan).find(({ revision }) => revision === started) ?? revisionFor(plan, state.id)
}

/**
 * During a settings rollout, k3s servers with different settings may reject each other. Returns the settings with which
 * this server can join, and the servers that accept them. Returns null if this server has already joined, if every
 * server accepts the newest settings, or if the settings for the join would undo a version change on this server.
 */
function ownJoinSettings({ state, now }: Step, plan: Plan): JoinSettings | null {
  const { voter, dataBegun, revision } = state.distribution
  // Return null if this server has already joined etcd. A restarting etcd cannot confirm that, so also assume it if the
  // server has etcd data and runs the newest settings.
  if (voter || (dataBegun && revision === newestSettings(plan)?.revision)) return null
  const joining = joinSettingsOf(plan, (id) => isAlive(state, id, now))
  if (joining === null || !dataBegun || revision === null || revision <= joining.revision.revision) {
    return joining
  }
  // The k3s version of a later revision may have migrated the etcd data, so keep the server off an earlier version.
  const started = revisionsInUse(plan).find((one) => one.revision === revision)
  return started?.settings.version === joining.revision.settings.version ? joining : null
}

function snapshotWanted(state: NodeState, plan: Plan): string | null {
  const kind = ownLock(state)?.kind
  if (kind === undefined) return null
  switch (kind) {
    case 'reboot':
      return plan.os?.snapshot?.node === null ? plan.os.snapshot.name : null
    case 'upgrade':
      return plan.rollout?.snapshot?.taken === false ? plan.rollout.snapshot.name : null
    case 'initialise':
    case 'join':
    case 'run':
    case 'reset':
      return null
    default:
      return assertNever(kind)
  }
}

function actionOf(state: NodeState, plan: Plan): 'initialise' | 'join' | 'run' | 'reset' | 'stop' {
  const { datastore } = plan
  if (isDistributionHeldBack(state, plan)) return 'stop'
  if (datastore.members.includes(state.id)) return 'run'
  const act = ownLock(state)
  if (act === null || !isPermitted(state)) return 'stop'
  switch (act.kind) {
    case 'reboot':
    case 'run':
      return 'stop'
    case 'upgrade':
      return 'run'
    case 'initialise':
    case 'join':
    case 'reset':
      return act.kind
    default:
      return assertNever(act)
  }
}

/** Returns the names of the servers whose etcd join was aborted. etcd may still list them as non-voting members. */
function failedJoinerNames(plan: Plan): string[] {
  const { act, datastore, members } = plan

  const isOthers = (id: NodeId, name: string): boolean =>
    members.some((member) => member.name === name && member.id !== id)

  return datastore.aborted
    .filter((id) => !(act?.kind === 'join' && act.node === id) && !isOthers(id, nameOf(plan, id)))
    .map((id) => nameOf(plan, id))
}

/**
 * Returns the names of the removed machines whose etcd members and Kubernetes Nodes must be deleted. Only the leader
 * may delete them, because another node may not know yet that a name now belongs to a new machine.
 */
function namesToDelete(state: NodeState, plan: Plan): string[] {
  const { act } = plan
  const target =
    act?.kind === 'remove' && act.attempt === removalUnderWay(state) ? nameOf(plan, act.node) : null
  const hasAgents = isKubernetes(plan.settings.distribution)
  const left = plan.departed.filter(({ server }) => server || hasAgents)
  // A replacement machine takes over its predecessor's name. Delete the Node that it had under its own former name.
  const freed = hasAgents ? plan.departed.flatMap((one) => one.freed ?? []) : []
  const names = [...left.map(({ name }) => name), ...freed]
  const unused = names.filter((name) => !plan.members.some((member) => member.name === name))
  return [...new Set([...(target === null ? [] : [target]), ...unused])]
}

const asDatastoreMember = ({ id, name, address }: DatastoreMember): DatastoreMember => ({ id, name, address })

/** Whether the distribution is in its desired state: it is ready, or an OS rollback keeps it stopped on purpose. */
export function isDistributed(state: NodeState): boolean {
  const plan = planOf(state)
  return plan !== null && (isDistributionHeldBack(state, plan) || isDistributionReady(state))
}

/** Whether k3s, k0s or etcd can serve clients on this machine, as far as its role requires. */
export function isDistributionReady(state: NodeState): boolean {
  const plan = planOf(state)
  if (plan === null || isDistributionHeldBack(state, plan)) return false
  const { healthy, running, ready } = state.distribution
  const isMember = plan.datastore.members.includes(state.id)
  switch (plan.settings.distribution) {
    case 'none':
      return true
    case 'etcd':
      return !isServer(plan, state.id) || (healthy && isMember)
    case 'k3s':
    case 'k0s':
      return running && ready && (!isServer(plan, state.id) || (healthy && isMember))
    default:
      return assertNever(plan.settings.distribution)
  }
}

export function rolloutFacts(state: NodeState): NodeFacts['distribution'] {
  const plan = planOf(state)
  if (plan === null || !isKubernetes(plan.settings.distribution)) return null
  const { version, revision, prepared, ready, problems } = state.distribution
  // Find an error that should halt a settings rollout. A full etcd does not, as the rollout may raise etcd's quota.
  const error = problems.find((problem) => problem.severity === 'error' && !isSpaceAlarm(problem))
  const problem = error?.message.slice(0, 400) ?? overdueServingFailure(state)
  return { version, revision, prepared, ready: ready && servingFailure(state) === null, problem }
}

export const ownRole = (state: NodeState): Member['role'] | null => {
  const plan = planOf(state)
  return plan === null ? null : (memberOf(plan, state.id)?.role ?? null)
}
