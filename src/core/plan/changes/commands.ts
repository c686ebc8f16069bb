/**
 * Checks that an operator's command is authorised (rule 9 of docs/protocol.md), and applies it to the plan.
 *
 * In the plan, `act` is the disruption lock, `attempt` is its ID, and `errand` is the rollout of `muster run --all`.
 */

import type { Crypto } from '../../base/crypto.ts'
import { assertNever, type NodeId } from '../../base/ids.ts'
import { FIRST_LEVEL, levelOf, supportsField } from '../../base/levels.ts'
import type { SignedRecord } from '../../base/record.ts'
import { PLAIN_SETTINGS, SETTINGS } from '../../base/setting-keys.ts'
import { AUTHORIZED_KEYS_MAX, formatAuthorizedKeys, isKubernetes } from '../../base/settings.ts'
import { effectiveHeartbeatInterval } from '../../kubernetes/etcd-heartbeat.ts'
import {
  type KubernetesSettings,
  kubernetesSettingsSchema,
  manifestsOf,
  sameKubernetesSettings,
} from '../../kubernetes/settings.ts'
import { resetIdInReason, settingsOf } from '../../old-formats/plan.ts'
import { fromOldSettingsChange, withOldFailoverOf } from '../../old-formats/settings.ts'
import {
  backupRestoreError,
  backupToRestore,
  beginBackupRestore,
  isLockFreeForRestore,
  settingsAfterCancelledRestore,
  withoutBackup,
} from '../backup.ts'
import type { CommandChange, PlanChange } from '../change-schema.ts'
import { authorityError } from '../command-authority.ts'
import { type CommandRollout, formatRedactedCommand } from '../command-rollout.ts'
import { applySettingsChange, COMMAND_WINDOW_COMMITS, type Command, levelOfCommand } from '../commands.ts'
import {
  blockingCommand,
  blockingHint,
  isSettingsBlocking,
  isSettingsRunning,
  rolloutHint,
} from '../deferral.ts'
import type { SealedSecret } from '../genesis.ts'
import { labelsOfKeys } from '../key-labels.ts'
import { laggingAgentsError } from '../lagging-agents.ts'
import { countMissedRotation, missedRotationsError } from '../missed-rotations.ts'
import { isOsUnderWay } from '../os.ts'
import {
  departedOf,
  memberOf,
  type NextPlanBuilder,
  nameOf,
  type Plan,
  RECENT_COMMANDS_MAX,
  revokedWithSecrets,
} from '../plan.ts'
import { kubernetesChangeError, restartError } from '../revisions.ts'
import { snapshotBeingRestored } from '../rollback-restore.ts'
import { lockLabel } from '../vocabulary.ts'
import { admissionError, admitMember, isTooOldForLevel } from './admission.ts'
import { changeArchives } from './app-archives.ts'
import { beginCommandRollout, runAllError } from './command-rollout.ts'
import { withAbortedJoin } from './datastore.ts'
import { settingsWithHeartbeat } from './etcd-heartbeat.ts'
import {
  grantCommandLock,
  guardedCommandError,
  leaderLockError,
  withoutGuardedCommand,
} from './guarded-command.ts'
import { levelRefusal, raiseLevel } from './level.ts'
import { changeManifest, changeManifests } from './manifests.ts'
import {
  beginRemoval,
  countsTowardsQuorum,
  promoteToServer,
  removeMember,
  replaceMember,
  SERVERS_MAX,
} from './membership.ts'
import { beginOsRollout, osUpgradeError } from './os.ts'
import { type CommandRefusal, isRefusal, refusal } from './refusal.ts'
import { changeRevokedKeys } from './revoked-keys.ts'
import { breakRolloutStep, haltRolloutOfBrokenLock } from './rollout.ts'
import { controlRollout } from './rollout-control.ts'
import { changeSealedSetting, hasCurrentCopies } from './sealed-settings.ts'
import { beginKubernetesChange, beginTokenRotation } from './settings-rollout.ts'

interface CommandEffect {
  readonly changes: Partial<Plan>
  readonly node: NodeId | null
  /** The name of the change in the cluster history. */
  readonly name: string
}

type CommandOutcome = CommandEffect | CommandRefusal

export function applyCommand(
  crypto: Crypto,
  plan: Plan,
  commandChange: CommandChange,
  proposed: Pick<PlanChange, 'by' | 'index'>,
  buildNextPlan: NextPlanBuilder,
): Plan | CommandRefusal {
  // Determine the current plan version, by which operator commands expire. Do not rely only on the version that the
  // leader states, because a malicious leader could state an old one to replay an expired command.
  const currentIndex = Math.max(proposed.index, plan.history.at(-1)?.index ?? 0)
  const { ordered: request } = commandChange

  const authorityRefusal = authorityError(crypto, plan, request)
  if (authorityRefusal !== null) return refusal(authorityRefusal.message, authorityRefusal.hint)
  const validityRefusal =
    replayOrExpiryError(plan, commandChange, currentIndex) ??
    levelRefusal(plan, levelOfCommand(request.command))
  if (validityRefusal !== null) return validityRefusal

  const outcome = executeCommand(crypto, plan, commandChange, proposed)
  if (isRefusal(outcome)) return outcome

  const commands = plan.commands.filter(
    (recentCommand) => currentIndex <= recentCommand.index + COMMAND_WINDOW_COMMITS,
  )
  commands.push({ id: request.id, index: request.index })
  return buildNextPlan({ ...outcome.changes, commands }, outcome.node, outcome.name)
}

/**
 * Returns the lowest plan index at which the list of recent commands can take another one. The leader skips ahead to
 * that index, because commands expire only as the index rises, and a refused command does not raise it.
 */
export function firstIndexForCommand({ commands }: Plan): number {
  if (commands.length < RECENT_COMMANDS_MAX) return 0
  return Math.min(...commands.map(({ index }) => index)) + COMMAND_WINDOW_COMMITS + 1
}

function replayOrExpiryError(
  plan: Plan,
  { ordered: request }: CommandChange,
  currentIndex: number,
): CommandRefusal | null {
  if (plan.commands.some(({ id }) => id === request.id)) {
    return refusal('this command was already carried out', 'run `muster history` to see the result')
  }

  if (request.index > currentIndex || currentIndex > request.index + COMMAND_WINDOW_COMMITS) {
    return refusal(
      `the command has expired or does not match the cluster state: it was issued for revision ${request.index} of that state, but the current revision is ${currentIndex}`,
      'check `muster status`, then repeat the command',
    )
  }

  const recentCommands = plan.commands.filter(
    (recentCommand) => currentIndex <= recentCommand.index + COMMAND_WINDOW_COMMITS,
  )
  if (recentCommands.length < RECENT_COMMANDS_MAX) return null
  return refusal(
    `too many commands: the cluster accepts at most ${RECENT_COMMANDS_MAX} within ${COMMAND_WINDOW_COMMITS} revisions of its state`,
    'try again later: older commands stop counting towards the limit as the cluster commits other changes',
  )
}

function executeCommand(
  crypto: Crypto,
  plan: Plan,
  commandChange: CommandChange,
  { by: leader, index }: Pick<PlanChange, 'by' | 'index'>,
): CommandOutcome {
  const { command } = commandChange.ordered
  switch (command.verb) {
    case 'approve':
    case 'revoke':
    case 'remove':
    case 'demote':
    case 'promote':
    case 'act-run':
    case 'restore':
      return executeOnNode(crypto, plan, commandChange, command, leader)
    case 'replace': {
      const oldNode = resolveTarget(plan, commandChange, command.old, 0)
      if (oldNode === null) return unknownNode(command.old)
      const successor = resolveTarget(plan, commandChange, command.new, 1)
      if (successor === null) return unknownNode(command.new)
      return replaceNode(crypto, plan, oldNode, successor, findRecord(commandChange, successor))
    }
    case 'act-break':
      return breakLock(plan, command.attempt)
    case 'run-all':
      return runOnAll(plan, command, index)
    case 'config':
      return changeSettings(plan, commandChange, command)
    case 'raise':
      return clusterWideOutcome('raised', raiseLevel(plan, command.level))
    case 'archives':
      return clusterWideOutcome('archives', changeArchives(plan, command))
    case 'sealed-setting': {
      const action = command.value === null ? 'removed' : 'set'
      return clusterWideOutcome(`${command.name}-${action}`, changeSealedSetting(plan, command))
    }
    case 'manifest': {
      const settings = changeManifest(plan, command)
      return isRefusal(settings) ? settings : clusterWideOutcome('manifest', { settings })
    }
    case 'upgrade':
      return beginUpgrade(plan, commandChange, command)
    case 'rollout':
      return clusterWideOutcome(
        ROLLOUT_HISTORY_NAMES[command.to],
        controlRollout(plan, command, commandChange.shown),
      )
    case 'rotate':
      return rotateSecrets(plan, commandChange, command.acceptDowntime)
    default:
      return assertNever(command)
  }
}

/** Executes a command that names one node. */
function executeOnNode(
  crypto: Crypto,
  plan: Plan,
  commandChange: CommandChange,
  command: Extract<Command, { node: string }>,
  leader: NodeId,
): CommandOutcome {
  const id = resolveTarget(plan, commandChange, command.node, 0)
  if (id === null) return unknownNode(command.node)

  switch (command.verb) {
    case 'approve':
      return approveNode(crypto, plan, id, findRecord(commandChange, id), command.as)
    case 'revoke':
      return revokeNode(crypto, plan, id, findRecord(commandChange, id))
    case 'remove':
      if (!supportsField(plan, 'plan.departed.reset')) return removeNode(plan, id, null)
      return removeNode(plan, id, null, command.reset ?? resetIdInReason(commandChange.ordered.why))
    case 'demote':
      return demoteServer(plan, id)
    case 'promote':
      return commandChange.sealed?.node === id
        ? promoteAgent(plan, commandChange.sealed)
        : unknownNode(command.node)
    case 'act-run': {
      const { acceptDowntime } = command
      const error =
        guardedCommandError(plan, { node: id, origin: commandChange.ordered.origin, acceptDowntime }) ??
        leaderLockError(plan, id, leader)
      if (error !== null) return refusal(error.message, error.hint, error.isTemporary)
      return { changes: grantCommandLock(plan, id, acceptDowntime), node: id, name: 'run' }
    }
    case 'restore':
      return restoreBackup(plan, id, command)
    default:
      return assertNever(command)
  }
}

const findRecord = ({ records }: CommandChange, id: NodeId): SignedRecord | undefined =>
  records.find(({ record }) => record.id === id)

/** Returns the node that the leader chose for a name or ID prefix in the command, or null if it does not match. */
function resolveTarget(
  plan: Plan,
  commandChange: CommandChange,
  nameOrIdPrefix: string,
  position: number,
): NodeId | null {
  const id = commandChange.targets[position]
  if (id === undefined) return null
  const name = memberOf(plan, id)?.name ?? findRecord(commandChange, id)?.record.claim.name
  return name === nameOrIdPrefix || id.startsWith(nameOrIdPrefix) ? id : null
}

/** Returns the outcome of a command that concerns no single node. */
const clusterWideOutcome = (historyName: string, changes: Partial<Plan> | CommandRefusal): CommandOutcome =>
  isRefusal(changes) ? changes : { changes, node: null, name: historyName }

function runOnAll(plan: Plan, command: Extract<Command, { verb: 'run-all' }>, index: number): CommandOutcome {
  const error = runAllError(plan, command)
  if (error !== null) return refusal(error.message, error.hint, error.isTemporary)
  return clusterWideOutcome('run-all', { errand: beginCommandRollout(plan, command, index) })
}

function beginUpgrade(
  plan: Plan,
  { before: kubernetesVersionBefore }: CommandChange,
  command: Extract<Command, { verb: 'upgrade' }>,
): CommandOutcome {
  const error = osUpgradeError(plan, command)
  const hint = isSettingsRunning(plan) ? blockingHint(plan, 'settings') : 'see `muster rollout status`'
  if (error !== null) return refusal(error, hint, isOsUnderWay(plan) || isSettingsRunning(plan))

  return clusterWideOutcome('upgrade-begun', { os: beginOsRollout(plan, command, kubernetesVersionBefore) })
}

function restoreBackup(
  plan: Plan,
  id: NodeId,
  command: Extract<Command, { verb: 'restore' }>,
): CommandOutcome {
  if (!isLockFreeForRestore(plan)) return lockHeldRefusal(plan)
  const error = backupRestoreError(plan, id)
  if (error !== null) return refusal(error.message, error.hint)

  const changes = beginBackupRestore(plan, id, command)
  if (
    command.manifests !== undefined &&
    !kubernetesSettingsSchema.nullable().safeParse(changes.settings.k3s).success
  ) {
    return refusal(
      'the names and URLs of the backup’s manifests would exceed the size limit of the cluster’s settings',
      'make room in the settings by shortening distribution.args or distribution.rules with `muster config edit`, then restore again',
    )
  }

  return { changes, node: id, name: 'restore' }
}

const unknownNode = (nameOrIdPrefix: string): CommandRefusal =>
  refusal(`no node is called ${nameOrIdPrefix}`, 'see `muster node list` for names and IDs')

const lockHeldRefusal = (plan: Plan): CommandRefusal => {
  const { act: lock } = plan
  const holder = lock === null ? '' : (memberOf(plan, lock.node)?.name ?? lock.node)
  return refusal(
    `only one disruptive operation may run at a time, and lock ${lock?.attempt} is held: another operation (${lockLabel(lock?.kind ?? '')}) is in progress on ${holder}`,
    `wait until the lock is released; if the lock holder is stuck, run \`muster lock break ${lock?.attempt}\``,
    true,
  )
}

const TOO_MANY_REVOKED = refusal(
  'too many nodes have been revoked',
  'the revocation list is full: from format level 18 on, `muster token rotate` makes room in it',
)

function approveNode(
  crypto: Crypto,
  plan: Plan,
  id: NodeId,
  record: SignedRecord | undefined,
  role: 'agent' | 'server',
): CommandOutcome {
  const member = memberOf(plan, id)
  const historyName = role === 'server' ? 'approved-server' : 'approved'
  if (member !== undefined) {
    if (role === 'agent' || member.mayServe) {
      return refusal(`${member.name} is already a member`, 'nothing needs to be done')
    }
    return {
      changes: { members: replaceMember(plan, { ...member, mayServe: true }) },
      node: id,
      name: historyName,
    }
  }

  if (record === undefined) return unknownNode(id)
  const error = admissionError(crypto, plan, record)
  if (error !== null) return notAdmitted(plan, record, error)
  return { changes: admitMember(plan, record, role === 'server'), node: id, name: historyName }
}

const notAdmitted = (plan: Plan, signedRecord: SignedRecord, error: string): CommandRefusal =>
  refusal(
    `${signedRecord.record.claim.name} cannot be admitted: ${error}`,
    isTooOldForLevel(plan, signedRecord)
      ? 'update muster on that machine first'
      : 'if the machine was in the cluster before, run `muster reset` on the machine so that it joins as a new node',
  )

/**
 * Revokes a node, and makes admission require approval so that the node cannot rejoin with a new key (rule 10 of
 * docs/protocol.md).
 */
function revokeNode(
  crypto: Crypto,
  plan: Plan,
  id: NodeId,
  record: SignedRecord | undefined,
): CommandOutcome {
  const departure = departedOf(plan, id)
  if (departure?.why === 'revoked') {
    return refusal(`${departure.name} is already revoked`, 'nothing needs to be done')
  }

  const member = memberOf(plan, id)
  const hasValidRecord = record !== undefined && hasValidSignature(crypto, plan, record)
  if (member === undefined && departure === undefined && !hasValidRecord) return unknownNode(id)

  const revokedMember = member ?? {
    id,
    name: departure?.name ?? record?.record.claim.name ?? id,
    address: departure?.address ?? '',
    role: departure?.server === true ? ('server' as const) : ('agent' as const),
  }

  const removal = revokedRemoval(plan, id)
  if (isRefusal(removal)) return removal

  const planWithoutDeparture = { ...plan, departed: plan.departed.filter((other) => other.id !== id) }
  const departed = removeMember(planWithoutDeparture, revokedMember, 'revoked', departure?.successor ?? null)
  if (departed === null) return TOO_MANY_REVOKED

  const settings = { ...plan.settings, admission: 'approve' as const }
  const lockRelease = countsTowardsQuorum(plan, id) ? {} : withoutGuardedCommand(plan, id)
  return { changes: { ...lockRelease, ...removal, ...departed, settings }, node: id, name: 'revoked' }
}

/** Starts removing a revoked server. A removal that is already in progress continues with the reason `revoked`. */
function revokedRemoval(plan: Plan, id: NodeId): Partial<Pick<Plan, 'acts' | 'act'>> | CommandRefusal {
  const { act: lock } = plan
  if (lock?.kind === 'remove' && lock.node === id) return { act: { ...lock, why: 'revoked' } }
  return countsTowardsQuorum(plan, id) ? serverRemoval(plan, id, 'revoked', null) : {}
}

/** Checks only the record's signature. The member list is emptied so that the admission checks get that far. */
const hasValidSignature = (crypto: Crypto, plan: Plan, record: SignedRecord): boolean =>
  admissionError(crypto, { ...plan, members: [] }, record) !== 'its record is not signed by it'

function serverRemoval(
  plan: Plan,
  id: NodeId,
  reason: 'removed' | 'replaced' | 'revoked' | 'demoted',
  successor: NodeId | null,
  resetId?: string,
): Pick<Plan, 'acts' | 'act'> | CommandRefusal {
  if (plan.act !== null) return lockHeldRefusal(plan)
  const lockChanges = beginRemoval(plan, id, reason, successor, resetId)
  return (
    lockChanges ??
    refusal('cannot remove or demote the only server', 'approve and promote another node first')
  )
}

function removeNode(plan: Plan, id: NodeId, successor: NodeId | null, resetId?: string): CommandOutcome {
  const member = memberOf(plan, id)
  if (member === undefined) {
    return refusal('the node is not a member of the cluster', 'nothing needs to be done')
  }

  const reason = successor === null ? 'removed' : 'replaced'
  if (member.role === 'server') {
    const changes = serverRemoval(plan, id, reason, successor, resetId)
    return isRefusal(changes) ? changes : { changes, node: id, name: 'remove' }
  }

  const changes = removeMember(plan, member, reason, successor, resetId)
  if (changes === null) return TOO_MANY_REVOKED
  return { changes: { ...changes, ...withoutGuardedCommand(plan, id) }, node: id, name: reason }
}

function demoteServer(plan: Plan, id: NodeId): CommandOutcome {
  const member = memberOf(plan, id)
  if (member?.role !== 'server') return refusal('the node is not a server', 'nothing needs to be done')
  const changes = serverRemoval(plan, id, 'demoted', null)
  return isRefusal(changes) ? changes : { changes, node: id, name: 'demote' }
}

function replaceNode(
  crypto: Crypto,
  plan: Plan,
  oldNode: NodeId,
  successor: NodeId,
  record: SignedRecord | undefined,
): CommandOutcome {
  const oldMember = memberOf(plan, oldNode)
  if (oldMember === undefined) {
    return refusal(
      'the node to be replaced is not a member of the cluster',
      'check the node’s name with `muster node list`',
    )
  }

  const member = memberOf(plan, successor)
  if (oldNode === successor || member?.role === 'server') {
    return refusal(
      'only an agent can replace another node',
      'specify a replacement node that is not a server yet',
    )
  }

  let planWithSuccessor: Plan = plan
  if (member === undefined) {
    if (record === undefined) return unknownNode(successor)
    const error = admissionError(crypto, plan, record)
    if (error !== null) return notAdmitted(plan, record, error)
    planWithSuccessor = { ...plan, ...admitMember(plan, record, oldMember.mayServe) }
  } else if (oldMember.mayServe) {
    planWithSuccessor = { ...plan, members: replaceMember(plan, { ...member, mayServe: true }) }
  }

  const outcome = removeNode(planWithSuccessor, oldNode, successor)
  if (isRefusal(outcome)) return outcome
  const { members, nextAddress } = planWithSuccessor
  return { ...outcome, changes: { members, nextAddress, ...outcome.changes } }
}

function promoteAgent(plan: Plan, sealed: SealedSecret): CommandOutcome {
  if (!hasCurrentCopies(plan, sealed)) {
    return refusal('the bucket or the webhook changed during the promotion', 'repeat the command', true)
  }

  const changes = promoteToServer(plan, sealed)
  return changes === null ? notPromoted(plan, sealed.node) : { changes, node: sealed.node, name: 'promoted' }
}

function notPromoted(plan: Plan, id: NodeId): CommandRefusal {
  if (plan.act !== null) return lockHeldRefusal(plan)
  if (plan.voters.length >= SERVERS_MAX) {
    return refusal(`the cluster already has the maximum of ${SERVERS_MAX} servers`, 'demote a server first')
  }
  return memberOf(plan, id) === undefined
    ? refusal(
        'the node is not a member of the cluster',
        'admit the node first: `muster node approve NODE --server`',
      )
    : refusal('the node is already a server', 'nothing needs to be done')
}

/** Forcibly releases a disruption lock or ends an agent's rollout step. This does not stop the holder's work. */
function breakLock(plan: Plan, lockId: number): CommandOutcome {
  const { act: lock, datastore } = plan
  const rolloutStep = breakRolloutStep(plan, lockId)
  if (rolloutStep !== null) {
    return { changes: rolloutStep.changes, node: rolloutStep.node, name: 'act-broken' }
  }

  if (lock === null || lock.attempt !== lockId) {
    return refusal(
      `lock ${lockId} is not held by any machine, so there is nothing to release`,
      'run `muster lock list` to see the current locks',
    )
  }

  const aborted = lock.kind === 'join' ? withAbortedJoin(plan, lock.node) : datastore.aborted
  // `muster lock break` cancels a running restore from backup, except with k0s, where the restore is retried. The
  // exception matches older muster releases, because servers of all releases must compute the same plan.
  const keepsRestore = plan.settings.distribution === 'k0s' && backupToRestore(plan) !== null
  const shouldTryNextSource = lock.kind === 'reset' && snapshotBeingRestored(plan) === null && !keepsRestore
  const remains = shouldTryNextSource ? withoutFirstSource(datastore.remains) : datastore.remains
  const baseDatastore = keepsRestore ? datastore : withoutBackup(datastore)

  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  const haltedRollout = haltRolloutOfBrokenLock(plan, `a person ended the act of ${nameOf(plan, lock.node)}`)
  const settings = keepsRestore ? plan.settings : settingsAfterCancelledRestore(plan)
  const changes = { ...haltedRollout, settings, act: null, datastore: { ...baseDatastore, aborted, remains } }
  return { changes, node: lock.node, name: 'act-broken' }
}

/** After a failed etcd rebuild, moves on to the next server that has a copy of the data, if there is one. */
function withoutFirstSource(remains: Plan['datastore']['remains']): Plan['datastore']['remains'] {
  const otherNodes = remains?.nodes.slice(1) ?? []
  return remains === null || otherNodes.length === 0 ? remains : { ...remains, nodes: otherNodes }
}

type ConfigCommand = Extract<Command, { verb: 'config' }>

const IMMUTABLE_SETTINGS = PLAIN_SETTINGS.filter((name) => SETTINGS[name].isFixed)

function changeSettings(
  plan: Plan,
  { manifestsAtOnce, ordered: request }: CommandChange,
  providedCommand: ConfigCommand,
): CommandOutcome {
  const command =
    levelOf(plan) > FIRST_LEVEL
      ? { ...providedCommand, settings: fromOldSettingsChange(providedCommand.settings) }
      : providedCommand
  return manifestsAtOnce ? configureAtOnce(plan, command, request.index) : configure(plan, command)
}

/** Updates the plan's manifests without a rollout, then passes the other changed settings to `configure`. */
function configureAtOnce(plan: Plan, command: ConfigCommand, seenIndex: number): CommandOutcome {
  const { k3s } = command.settings
  const settings = k3s == null ? plan.settings : changeManifests(plan, manifestsOf(k3s), seenIndex)
  if (isRefusal(settings)) return settings

  const k3sWithManifests = k3s == null ? settings.k3s : settings.k3s && withOldFailoverOf(settings.k3s, k3s)
  return configure({ ...plan, settings: { ...settings, k3s: k3sWithManifests } }, command)
}

function configure(plan: Plan, command: ConfigCommand): CommandOutcome {
  const { settings: settingsChange, acceptDowntime, labels: providedLabels = [] } = command
  const changedImmutableKeys = IMMUTABLE_SETTINGS.filter(
    (key) => settingsChange[key] !== undefined && settingsChange[key] !== plan.settings[key],
  )
  if (changedImmutableKeys.length > 0) {
    return refusal(
      `${changedImmutableKeys.join(' and ')} cannot change after the cluster has formed`,
      'create a new cluster with the new value, and migrate your apps',
    )
  }

  const requestedSettings = applySettingsChange(plan.settings, settingsChange)
  // Keep the current etcd heartbeat interval, which settings from an operator do not include.
  const settings =
    settingsWithHeartbeat(plan, requestedSettings, effectiveHeartbeatInterval(settingsOf(plan))) ??
    requestedSettings

  if ((settings.k3s !== null) !== isKubernetes(settings.distribution)) {
    return refusal(
      'the new settings do not match the cluster’s distribution: a k3s or k0s cluster must have Kubernetes settings, and any other cluster must have none',
      'run `muster config edit` to start from the cluster’s current settings, and make your change there',
    )
  }

  if (formatAuthorizedKeys(settings).length > AUTHORIZED_KEYS_MAX) {
    return refusal(
      `a cluster can have at most ${AUTHORIZED_KEYS_MAX} operator and read-only keys in total`,
      'remove an existing key first',
    )
  }

  if (settings.maxNodes < plan.members.length) {
    return refusal(
      `max_nodes is too low: the cluster already has ${plan.members.length} nodes`,
      'remove some nodes, or set a larger max_nodes',
    )
  }

  if (settings.admission === 'open' && revokedWithSecrets(plan).length > 0) {
    return refusal(
      'cannot admit nodes without approval: a revoked node still has the token, and could rejoin with a new identity',
      'run `muster token rotate` first; until then, approve new nodes one by one',
    )
  }

  const revocationChanges = changeRevokedKeys(plan, settings, command)
  if (isRefusal(revocationChanges)) return revocationChanges
  const rolloutChanges = beginSettingsRollout(plan, settings.k3s, acceptDowntime)
  if (isRefusal(rolloutChanges)) return rolloutChanges

  const allLabels = [...(plan.labels ?? []), ...providedLabels]
  const labels = allLabels.length === 0 ? {} : { labels: labelsOfKeys(settings, allLabels) }
  return {
    changes: { ...rolloutChanges, ...labels, ...revocationChanges, settings },
    node: null,
    name: 'configured',
  }
}

function beginSettingsRollout(
  plan: Plan,
  k3s: KubernetesSettings | null,
  acceptDowntime: boolean,
): Partial<Plan> | CommandRefusal {
  const current = plan.settings.k3s
  if (k3s === null || current === null || sameKubernetesSettings(k3s, current)) return {}

  const change = { settings: k3s, acceptDowntime }
  const command = blockingCommand(plan)
  if (command !== undefined) return commandRolloutRefusal(plan, command)
  if (isOsUnderWay(plan)) {
    return refusal(
      'cannot change the Kubernetes settings while a node is rebooting into a different OS image',
      rolloutHint(plan),
    )
  }

  const error = kubernetesChangeError(plan, change)
  if (error !== null) {
    return refusal(error, isSettingsBlocking(plan) ? rolloutHint(plan) : 'nothing was changed')
  }

  const laggingError = laggingAgentsError(plan, k3s.version)
  if (laggingError !== null) return refusal(laggingError.message, laggingError.hint)
  return beginKubernetesChange(plan, change) ?? {}
}

const commandRolloutRefusal = (plan: Plan, { words: args }: CommandRollout): CommandRefusal =>
  refusal(
    `a command that runs on all machines has not finished yet: ${formatRedactedCommand(args)}`,
    blockingHint(plan, 'command'),
    true,
  )

/** Refuses a rotation of the k3s or k0s tokens during other work. */
export function rotationBlockedRefusal(plan: Plan): CommandRefusal | null {
  if (plan.act !== null) return lockHeldRefusal(plan)
  const command = blockingCommand(plan)
  if (command !== undefined) return commandRolloutRefusal(plan, command)
  if (isSettingsBlocking(plan) || isOsUnderWay(plan)) {
    return refusal('cannot rotate the tokens while a rollout is under way', rolloutHint(plan))
  }
  return null
}

/** Rotates the cluster's secrets. Each server gets the new secret encrypted, and k3s adopts it in a rolling restart. */
function rotateSecrets(
  plan: Plan,
  { rotated, absent = [] }: CommandChange,
  acceptDowntime: boolean,
): CommandOutcome {
  const rotationsError = missedRotationsError(plan, absent)
  if (rotationsError !== null) return refusal(rotationsError.message, rotationsError.hint)

  const { distribution } = plan.settings
  const counters = { agentGeneration: plan.agentGeneration + 1, ...countMissedRotation(plan, absent) }
  // Do not rotate the servers' secret in an etcd-only cluster, because etcd's CA is derived from that secret.
  if (distribution === 'etcd') return clusterWideOutcome('rotated', counters)

  const servers = plan.members.filter(({ role }) => role === 'server').map(({ id }) => id)
  if (rotated.map(({ node }) => node).join() !== servers.join()) {
    return refusal(
      'servers were added or removed after the token rotation was requested',
      'repeat the command',
    )
  }

  // Each server keeps its copies of the sealed settings, which do not depend on the rotated secret.
  const withCopies = rotated.map((secret) => ({
    ...plan.secrets.find(({ node }) => node === secret.node),
    ...secret,
  }))
  const secrets = { ...counters, secrets: withCopies }
  if (distribution === 'none') return clusterWideOutcome('rotated', secrets)

  const blockedRefusal = rotationBlockedRefusal(plan)
  if (blockedRefusal !== null) return blockedRefusal

  const laggingError = laggingAgentsError(plan, null)
  if (laggingError !== null) return refusal(laggingError.message, laggingError.hint)
  const tooFewServersError = restartError(plan)
  if (plan.datastore.clusterId !== null && tooFewServersError !== null && !acceptDowntime) {
    return refusal(tooFewServersError, 'accept the downtime with --accept-downtime, or add servers first')
  }

  return clusterWideOutcome('rotated', { ...secrets, ...beginTokenRotation(plan, acceptDowntime) })
}

const ROLLOUT_HISTORY_NAMES = {
  pause: 'paused',
  resume: 'resumed',
  abort: 'aborted',
  rollback: 'rollback-begun',
  limit: 'limited',
} as const
