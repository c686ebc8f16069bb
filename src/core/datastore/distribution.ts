/**
 * Derives the desired state of this node's k3s, k0s or etcd from the plan. Four properties ensure that there is only
 * one datastore (rule 4 of docs/protocol.md). Each initialisation attempt (epoch) needs approval from a majority. Only
 * one epoch is ever recorded as complete. Servers join only that epoch's datastore, and they join one at a time.
 */

import { assertNever, type Digest, type NodeId } from '../base/ids.ts'
import { isError } from '../base/problem.ts'
import { isKubernetes } from '../base/settings.ts'
import type { Step } from '../base/step.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { hasStaleDisk, isLeader, planOf } from '../consensus/voters.ts'
import { manifestsOf, withManifests } from '../kubernetes/settings.ts'
import { isPermitted, localLock } from '../locks/permits.ts'
import { unsealAgentSecrets, unsealServerSecrets } from '../membership/secrets.ts'
import { safeRemovalLockId } from '../membership/server-replacement.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { fromOldKubernetes } from '../old-formats/settings.ts'
import { backupToRestore } from '../plan/backup.ts'
import { pendingName } from '../plan/changes/membership.ts'
import { isSpaceAlarm } from '../plan/datastore-alarms.ts'
import type { Member } from '../plan/genesis.ts'
import {
  datastoreCreationEpoch,
  departedOf,
  isLeaving,
  isServer,
  memberOf,
  nameOf,
  type Plan,
} from '../plan/plan.ts'
import {
  findRevision,
  hasRolloutReached,
  isRotationPending,
  newestSettings,
  revisionsInUse,
  settingsUnderWay,
} from '../plan/revisions.ts'
import { isDistributionHeldBack, snapshotBeingRestored } from '../plan/rollback-restore.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { Revision } from '../plan/settings-rollout.ts'
import { buildJoinSettings, type JoinSettings } from '../plan/settings-to-join.ts'
import type { DatastoreMember, DistributionSpec } from '../plan/specs.ts'
import type { NodeStatusReport } from '../protocol.ts'
import { awaitsBaseline, overdueServingFailure, servingFailure } from '../serving/state.ts'
import type { NodeState } from '../state.ts'

/**
 * Returns the desired state of k3s, k0s or etcd. Returns null if this node has not been admitted yet, or is still
 * checking that its disk is up to date. The caller must first check that it may configure the host.
 */
export function buildDistributionSpec(step: Step, mayRestart = false): DistributionSpec | null {
  const { state } = step
  const plan = planOf(state)
  if (plan === null || isCheckingForStaleDisk(state)) return null
  const member = memberOf(plan, state.id)
  const self = member ?? departedOf(plan, state.id)
  if (plan.settings.distribution === 'none') return { kind: 'none' }
  if (self === undefined || state.genesisId === null) return null

  const secrets = unsealServerSecrets(step, plan)
  const commonSpec = buildCommonSpec(plan, self, state.genesisId)
  const action = secrets === null || hasStaleDisk(state) ? 'stop' : datastoreAction(state, plan)
  const backup = action === 'reset' ? backupToRestore(plan) : null
  const backupField = backup === null ? {} : { backup }
  const removedNames = isLeader(state) && action === 'run' ? namesToDelete(state, plan) : []

  if (plan.settings.distribution === 'etcd') {
    const heartbeatMs = settingsOf(plan).etcdHeartbeatMs
    const heartbeatField = heartbeatMs === undefined ? {} : { heartbeatMs }
    const secret = secrets?.current ?? new Uint8Array()
    return {
      kind: 'etcd',
      ...commonSpec,
      ...backupField,
      ...heartbeatField,
      gone: removedNames,
      action,
      secret,
    }
  }

  const newestRevision = newestSettings(plan)
  const joinSettings = action === 'join' ? localJoinSettings(step, plan) : null
  const revision = joinSettings?.revision ?? localRevision(state, plan)
  if (newestRevision === null || revision === null) return { kind: 'none' }

  const prefersOldSecret =
    settingsUnderWay(plan)?.rotates === true && revision.revision !== newestRevision.revision
  const [secret, otherSecret] = activeSecretFirst(secrets, prefersOldSecret)
  const [agentSecret, otherAgentSecret] = activeSecretFirst(unsealAgentSecrets(step, plan), prefersOldSecret)

  const clusterId = clusterIdForAgents(plan)
  const mayRun =
    member !== undefined && clusterId !== null && agentSecret !== null && awaitedName(state, plan) === null
  const agentAction = mayRun ? 'run' : 'stop'

  const isServerRole = hasServerRole(plan, state.id)
  const manifests = member?.role === 'server' ? manifestsOf(newestRevision.settings) : []
  const buildHostSettings = ({ settings }: Revision) => withManifests(fromOldKubernetes(settings), manifests)
  const revisionToPrepare = rolloutOf(plan, 'settings')?.state === 'halted' ? revision : newestRevision
  // The current attempt is later than the one that created the datastore only after a rebuild or a restore.
  const checksNodes = isLeader(state) && action === 'run' && commonSpec.epoch > commonSpec.made

  return {
    kind: plan.settings.distribution,
    ...commonSpec,
    ...(joinSettings === null
      ? {}
      : { members: commonSpec.members.filter(({ id }) => joinSettings.compatibleServers.includes(id)) }),
    gone: removedNames,
    ...(checksNodes && { machines: plan.members.map(({ name }) => name) }),
    ...(isServerRole ? {} : { clusterId }),
    role: isServerRole ? 'server' : 'agent',
    action: isServerRole ? action : agentAction,
    servers: plan.members.filter(({ role }) => role === 'server').map(asDatastoreMember),
    ...(plan.settings.address === undefined ? {} : { address: plan.settings.address }),
    secret,
    otherSecret,
    agentSecret,
    otherAgentSecret,
    renews: !prefersOldSecret,
    ...(prefersOldSecret && isServerRole && isRotationPending(plan, state.id) && { isRotationPending: true }),
    ...(mayRestart && { mayRestart }),
    ...(isServerRole && rolloutOf(plan, 'settings') !== null && { isRolloutUnfinished: true }),
    settings: buildHostSettings(revision),
    revision: revision.revision,
    version: revision.settings.version,
    prepare: { revision: revisionToPrepare.revision, settings: buildHostSettings(revisionToPrepare) },
    snapshot: desiredSnapshot(state, plan),
    source: action === 'reset' ? snapshotBeingRestored(plan) : null,
    ...backupField,
  }
}

/** Builds the part of the desired state that etcd, k3s and k0s have in common. */
function buildCommonSpec(plan: Plan, self: DatastoreMember, genesis: Digest) {
  const members = plan.datastore.members
    .flatMap((id) => memberOf(plan, id) ?? [])
    .filter((peer) => peer.id !== self.id && !isLeaving(plan, peer.id))

  return {
    epoch: plan.datastore.epoch,
    made: datastoreCreationEpoch(plan),
    genesis,
    self: asDatastoreMember(self),
    members: members.map(asDatastoreMember),
    clusterId: plan.datastore.clusterId,
    evict: failedJoinerNames(plan),
  }
}

/**
 * An agent stops Kubernetes if the datastore has no cluster ID. The ID is cleared while etcd is being rebuilt, so
 * agents get the previous ID meanwhile.
 */
const clusterIdForAgents = ({ datastore }: Plan): string | null =>
  datastore.clusterId ?? datastore.remains?.clusterId ?? null

/** Whether a node is a server, or was one when it left the cluster. */
function hasServerRole(plan: Plan, id: NodeId): boolean {
  const member = memberOf(plan, id)
  return member === undefined ? departedOf(plan, id)?.server === true : member.role === 'server'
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

/** Orders the old and new secret of a token rotation as [preferred, fallback]. */
function activeSecretFirst(
  secrets: { readonly current: Uint8Array | null; readonly former: Uint8Array | null } | null,
  prefersOldSecret: boolean,
): [Uint8Array | null, Uint8Array | null] {
  const { current, former } = secrets ?? { current: null, former: null }
  const orderedSecrets = prefersOldSecret ? [former, current] : [current, former]
  const [preferred = null, fallback = null] = orderedSecrets.filter((secret) => secret !== null)
  return [preferred, fallback]
}

/** Returns the settings revision to run: the newest once the rollout reaches this node, else the one on disk. */
function localRevision(state: NodeState, plan: Plan): Revision | null {
  if (hasRolloutReached(plan, state.id) && !awaitsBaseline(state)) return newestSettings(plan)
  const isUpgrading = localLock(state)?.kind === 'upgrade'
  if (isUpgrading && isPermitted(state)) return newestSettings(plan)

  // New settings cancel the permit. The permitted revision may already run, although the host has not reported it yet.
  const startedRevision =
    (isUpgrading ? state.lastSpecs.permittedRevision : null) ?? state.distribution.revision
  return (
    revisionsInUse(plan).find(({ revision }) => revision === startedRevision) ?? findRevision(plan, state.id)
  )
}

/**
 * During a settings rollout, k3s servers with different settings may reject each other. Returns the settings with which
 * this server can join, and the servers that accept them. Returns null if this server has already joined, if every
 * server accepts the newest settings, or if the settings for the join would undo a version change on this server.
 */
function localJoinSettings({ state, now }: Step, plan: Plan): JoinSettings | null {
  const { voter, dataBegun, revision } = state.distribution
  // Return null if this server has already joined etcd. A restarting etcd cannot confirm that, so also assume it if the
  // server has etcd data and runs the newest settings.
  if (voter || (dataBegun && revision === newestSettings(plan)?.revision)) return null

  const joinSettings = buildJoinSettings(plan, (id) => isAlive(state, id, now))
  if (
    joinSettings === null ||
    !dataBegun ||
    revision === null ||
    revision <= joinSettings.revision.revision
  ) {
    return joinSettings
  }

  // The k3s version of a later revision may have migrated the etcd data, so keep the server off an earlier version.
  const startedRevision = revisionsInUse(plan).find((inUse) => inUse.revision === revision)
  return startedRevision?.settings.version === joinSettings.revision.settings.version ? joinSettings : null
}

/** Returns the name of the datastore snapshot that this lock holder must take before its upgrade, or null. */
function desiredSnapshot(state: NodeState, plan: Plan): string | null {
  const kind = localLock(state)?.kind
  if (kind === undefined) return null
  switch (kind) {
    case 'reboot':
      return plan.os?.snapshot?.node === null && !plan.os.isBack ? plan.os.snapshot.name : null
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

/** Decides what a server does with its datastore. A server that is not a member yet needs the lock and its permits. */
function datastoreAction(state: NodeState, plan: Plan): 'initialise' | 'join' | 'run' | 'reset' | 'stop' {
  const { datastore } = plan
  if (isDistributionHeldBack(state, plan)) return 'stop'
  if (datastore.members.includes(state.id)) return 'run'

  const lock = localLock(state)
  if (lock === null || !isPermitted(state)) return 'stop'

  switch (lock.kind) {
    case 'reboot':
    case 'run':
      return 'stop'
    case 'upgrade':
      return 'run'
    case 'initialise':
    case 'join':
    case 'reset':
      return lock.kind
    default:
      return assertNever(lock)
  }
}

/** Returns the names of the servers whose etcd join was aborted. etcd may still list them as non-voting members. */
function failedJoinerNames(plan: Plan): string[] {
  const { act: lock, datastore, members } = plan

  const isNameOfOtherMember = (id: NodeId, name: string): boolean =>
    members.some((member) => member.name === name && member.id !== id)

  return datastore.aborted
    .filter(
      (id) => !(lock?.kind === 'join' && lock.node === id) && !isNameOfOtherMember(id, nameOf(plan, id)),
    )
    .map((id) => nameOf(plan, id))
}

/**
 * Returns the names of the removed machines whose etcd members and Kubernetes Nodes must be deleted. Only the leader
 * may delete them, because another node may not know yet that a name now belongs to a new machine.
 */
function namesToDelete(state: NodeState, plan: Plan): string[] {
  const { act: lock } = plan
  const leavingName =
    lock?.kind === 'remove' && lock.attempt === safeRemovalLockId(state) ? nameOf(plan, lock.node) : null

  const hasAgents = isKubernetes(plan.settings.distribution)
  const departedMembers = plan.departed.filter(({ server }) => server || hasAgents)
  // A replacement machine takes over its predecessor's name. Delete the Node that it had under its own former name.
  const freedNames = hasAgents ? plan.departed.flatMap((departed) => departed.freed ?? []) : []

  const names = [...departedMembers.map(({ name }) => name), ...freedNames]
  const unusedNames = names.filter((name) => !plan.members.some((member) => member.name === name))
  return [...new Set([...(leavingName === null ? [] : [leavingName]), ...unusedNames])]
}

const asDatastoreMember = ({ id, name, address }: DatastoreMember): DatastoreMember => ({ id, name, address })

/** Whether the distribution is in its desired state: it is ready, or an OS rollback keeps it stopped on purpose. */
export function isDistributionInDesiredState(state: NodeState): boolean {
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

/** Builds the k3s or k0s part of this node's status report, which the leader uses for settings rollouts. */
export function distributionStatus(state: NodeState): NodeStatusReport['distribution'] {
  const plan = planOf(state)
  if (plan === null || !isKubernetes(plan.settings.distribution)) return null

  const { version, revision, prepared, ready, problems } = state.distribution

  // Find an error that should halt a settings rollout. A full etcd does not, as the rollout may raise etcd's quota.
  const error = problems.find((problem) => isError(problem) && !isSpaceAlarm(problem))
  const problem = error?.message.slice(0, 400) ?? overdueServingFailure(state)
  return { version, revision, prepared, ready: ready && servingFailure(state) === null, problem }
}

export const localRole = (state: NodeState): Member['role'] | null => {
  const plan = planOf(state)
  return plan === null ? null : (memberOf(plan, state.id)?.role ?? null)
}
