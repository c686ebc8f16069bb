/** Checks that an operator's command is authorised (rule 9 of docs/protocol.md), and applies it to the plan. */

import type { Crypto } from '../../base/crypto.ts'
import { assertNever, type NodeId } from '../../base/ids.ts'
import { FIRST_LEVEL, has, levelOf } from '../../base/levels.ts'
import type { SignedRecord } from '../../base/record.ts'
import { PLAIN_SETTINGS, SETTINGS } from '../../base/setting-keys.ts'
import { isKubernetes, KEYS_MAX, writtenKeys } from '../../base/settings.ts'
import { heartbeatIn } from '../../kubernetes/etcd-heartbeat.ts'
import {
  type KubernetesSettings,
  kubernetesSettingsSchema,
  manifestsOf,
  sameKubernetes,
} from '../../kubernetes/settings.ts'
import { markInReason, settingsOf } from '../../old-formats/plan.ts'
import { fromOldChange, withOldFailoverOf } from '../../old-formats/settings.ts'
import {
  backupError,
  backupToTake,
  beginFromBackup,
  isReplaceable,
  settingsAfterCancelledRestore,
  withoutBackup,
} from '../backup.ts'
import type { Cause, CommandCause } from '../causes.ts'
import { authorityError } from '../command-authority.ts'
import { type CommandRollout, shownCommand } from '../command-rollout.ts'
import { COMMAND_WINDOW, type Command, changedSettings, levelOfCommand } from '../commands.ts'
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
  COMMANDS_MAX,
  departedOf,
  memberOf,
  type NextPlan,
  nameOf,
  type Plan,
  revokedWithSecrets,
} from '../plan.ts'
import { kubernetesChangeError, restartError } from '../revisions.ts'
import { snapshotToTake } from '../rollback-restore.ts'
import { lockWord } from '../vocabulary.ts'
import { admissionError, admitMember, isTooOld } from './admission.ts'
import { changeArchives } from './app-archives.ts'
import { beginGuardedCommands, runAllError } from './command-rollout.ts'
import { abortedWith } from './datastore.ts'
import { settingsWithHeartbeat } from './etcd-heartbeat.ts'
import {
  grantCommandLock,
  guardedCommandError,
  leaderError,
  withoutGuardedCommand,
} from './guarded-command.ts'
import { levelRefusal, raiseLevel } from './level.ts'
import { changeManifest, changeManifests } from './manifests.ts'
import { beginRemoval, isCounted, promote, removeMember, replaceMember, SERVERS_MAX } from './membership.ts'
import { beginOs, upgradeError } from './os.ts'
import { type CommandRefusal, isRefusal, refusal } from './refusal.ts'
import { changeRevokedKeys } from './revoked-keys.ts'
import { breakRolloutStep, haltedWithoutLock } from './rollout.ts'
import { changeSealedSetting, hasCurrentCopies } from './sealed-settings.ts'
import { changeKubernetes, rotateK3s } from './settings-rollout.ts'
import { steer } from './steer.ts'

interface CommandEffect {
  readonly changes: Partial<Plan>
  readonly node: NodeId | null
  readonly name: string
}

type Outcome = CommandEffect | CommandRefusal

export function applyCommand(
  crypto: Crypto,
  plan: Plan,
  what: CommandCause,
  proposed: Pick<Cause, 'by' | 'index'>,
  next: NextPlan,
): Plan | CommandRefusal {
  // Determine the current plan version, by which operator commands expire. Do not rely only on the version that the
  // leader states, because a malicious leader could state an old one to replay an expired command.
  const at = Math.max(proposed.index, plan.history.at(-1)?.index ?? 0)
  const { ordered } = what
  const unauthorised = authorityError(crypto, plan, ordered)
  if (unauthorised !== null) return refusal(unauthorised.message, unauthorised.hint)
  const untimely = timeError(plan, what, at) ?? levelRefusal(plan, levelOfCommand(ordered.command))
  if (untimely !== null) return untimely
  const done = execute(crypto, plan, what, proposed)
  if (isRefusal(done)) return done
  const commands = plan.commands.filter((known) => at <= known.index + COMMAND_WINDOW)
  commands.push({ id: ordered.id, index: ordered.index })
  return next({ ...done.changes, commands }, done.node, done.name)
}

/**
 * Returns the lowest plan index at which the list of recent commands has room for another one. The leader skips ahead
 * to that index, because commands expire only as the index rises, and a refused command does not raise it.
 */
export function firstIndexForCommand({ commands }: Plan): number {
  if (commands.length < COMMANDS_MAX) return 0
  return Math.min(...commands.map(({ index }) => index)) + COMMAND_WINDOW + 1
}

function timeError(plan: Plan, { ordered }: CommandCause, at: number): CommandRefusal | null {
  if (plan.commands.some(({ id }) => id === ordered.id)) {
    return refusal('this command was already carried out', 'run `muster history` to see the result')
  }
  if (ordered.index > at || at > ordered.index + COMMAND_WINDOW) {
    return refusal(
      `the command has expired or does not match the cluster state: it was issued for revision ${ordered.index} of that state, but the current revision is ${at}`,
      'check `muster status`, then repeat the command',
    )
  }
  const lately = plan.commands.filter((known) => at <= known.index + COMMAND_WINDOW)
  if (lately.length < COMMANDS_MAX) return null
  return refusal(
    `too many commands: the cluster accepts at most ${COMMANDS_MAX} within ${COMMAND_WINDOW} revisions of its state`,
    'try again later: older commands stop counting towards the limit as the cluster commits other changes',
  )
}

function execute(
  crypto: Crypto,
  plan: Plan,
  what: CommandCause,
  { by, index }: Pick<Cause, 'by' | 'index'>,
): Outcome {
  const { command } = what.ordered
  switch (command.verb) {
    case 'approve':
    case 'revoke':
    case 'remove':
    case 'demote':
    case 'promote':
    case 'act-run':
    case 'restore':
      return executeOnNode(crypto, plan, what, command, by)
    case 'replace': {
      const old = targetOf(plan, what, command.old, 0)
      if (old === null) return unknown(command.old)
      const successor = targetOf(plan, what, command.new, 1)
      if (successor === null) return unknown(command.new)
      return replace(crypto, plan, old, successor, recordIn(what, successor))
    }
    case 'act-break':
      return breakLock(plan, command.attempt)
    case 'run-all':
      return runOnAll(plan, command, index)
    case 'config':
      return changeSettings(plan, what, command)
    case 'raise':
      return clusterWide('raised', raiseLevel(plan, command.level))
    case 'archives':
      return clusterWide('archives', changeArchives(plan, command))
    case 'sealed-setting': {
      const action = command.value === null ? 'removed' : 'set'
      return clusterWide(`${command.name}-${action}`, changeSealedSetting(plan, command))
    }
    case 'manifest': {
      const settings = changeManifest(plan, command)
      return isRefusal(settings) ? settings : clusterWide('manifest', { settings })
    }
    case 'upgrade':
      return upgrade(plan, what, command)
    case 'rollout':
      return clusterWide(ROLLOUT_CAUSES[command.to], steer(plan, command, what.shown))
    case 'rotate':
      return rotate(plan, what, command.acceptDowntime)
    default:
      return assertNever(command)
  }
}

/** Executes a command that names one node. */
function executeOnNode(
  crypto: Crypto,
  plan: Plan,
  what: CommandCause,
  command: Extract<Command, { node: string }>,
  leader: NodeId,
): Outcome {
  const id = targetOf(plan, what, command.node, 0)
  if (id === null) return unknown(command.node)
  switch (command.verb) {
    case 'approve':
      return approve(crypto, plan, id, recordIn(what, id), command.as)
    case 'revoke':
      return revoke(crypto, plan, id, recordIn(what, id))
    case 'remove':
      if (!has(plan, 'plan.departed.reset')) return remove(plan, id, null)
      return remove(plan, id, null, command.reset ?? markInReason(what.ordered.why))
    case 'demote':
      return demote(plan, id)
    case 'promote':
      return what.sealed?.node === id ? promoteAgent(plan, what.sealed) : unknown(command.node)
    case 'act-run': {
      const { acceptDowntime } = command
      const error =
        guardedCommandError(plan, { node: id, origin: what.ordered.origin, acceptDowntime }) ??
        leaderError(plan, id, leader)
      if (error !== null) return refusal(error.message, error.hint, error.later)
      return { changes: grantCommandLock(plan, id, acceptDowntime), node: id, name: 'run' }
    }
    case 'restore':
      return restore(plan, id, command)
    default:
      return assertNever(command)
  }
}

const recordIn = ({ records }: CommandCause, id: NodeId): SignedRecord | undefined =>
  records.find(({ record }) => record.id === id)

/** Returns the node that the leader chose for a name or ID prefix in the command, or null if it does not match. */
function targetOf(plan: Plan, what: CommandCause, word: string, position: number): NodeId | null {
  const id = what.targets[position]
  if (id === undefined) return null
  const name = memberOf(plan, id)?.name ?? recordIn(what, id)?.record.claim.name
  return name === word || id.startsWith(word) ? id : null
}

/** Returns the outcome of a command that concerns no single node. `name` appears in the history. */
const clusterWide = (name: string, changes: Partial<Plan> | CommandRefusal): Outcome =>
  isRefusal(changes) ? changes : { changes, node: null, name }

function runOnAll(plan: Plan, command: Extract<Command, { verb: 'run-all' }>, index: number): Outcome {
  const error = runAllError(plan, command)
  if (error !== null) return refusal(error.message, error.hint, error.later)
  return clusterWide('run-all', { errand: beginGuardedCommands(plan, command, index) })
}

function upgrade(
  plan: Plan,
  { before }: CommandCause,
  command: Extract<Command, { verb: 'upgrade' }>,
): Outcome {
  const error = upgradeError(plan, command)
  const hint = isSettingsRunning(plan) ? blockingHint(plan, 'settings') : 'see `muster rollout status`'
  if (error !== null) return refusal(error, hint, isOsUnderWay(plan) || isSettingsRunning(plan))
  return clusterWide('upgrade-begun', { os: beginOs(plan, command, before) })
}

function restore(plan: Plan, id: NodeId, command: Extract<Command, { verb: 'restore' }>): Outcome {
  if (!isReplaceable(plan)) return lockHeld(plan)
  const error = backupError(plan, id)
  if (error !== null) return refusal(error.message, error.hint)
  const changes = beginFromBackup(plan, id, command)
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

const unknown = (word: string): CommandRefusal =>
  refusal(`no node is called ${word}`, 'see `muster node list` for names and IDs')

const lockHeld = (plan: Plan): CommandRefusal => {
  const { act } = plan
  const holder = act === null ? '' : (memberOf(plan, act.node)?.name ?? act.node)
  return refusal(
    `only one disruptive operation may run at a time, and lock ${act?.attempt} is held: another operation (${lockWord(act?.kind ?? '')}) is in progress on ${holder}`,
    `wait until the lock is released; if the lock holder is stuck, run \`muster lock break ${act?.attempt}\``,
    true,
  )
}

const tooManyRevoked = refusal(
  'too many nodes have been revoked',
  'the revocation list is full: from format level 18 on, `muster token rotate` makes room in it',
)

function approve(
  crypto: Crypto,
  plan: Plan,
  id: NodeId,
  record: SignedRecord | undefined,
  as: 'agent' | 'server',
): Outcome {
  const member = memberOf(plan, id)
  const name = as === 'server' ? 'approved-server' : 'approved'
  if (member !== undefined) {
    if (as === 'agent' || member.mayServe) {
      return refusal(`${member.name} is already a member`, 'nothing needs to be done')
    }
    return { changes: { members: replaceMember(plan, { ...member, mayServe: true }) }, node: id, name }
  }
  if (record === undefined) return unknown(id)
  const error = admissionError(crypto, plan, record)
  if (error !== null) return notAdmitted(plan, record, error)
  return { changes: admitMember(plan, record, as === 'server'), node: id, name }
}

const notAdmitted = (plan: Plan, signed: SignedRecord, error: string): CommandRefusal =>
  refusal(
    `${signed.record.claim.name} cannot be admitted: ${error}`,
    isTooOld(plan, signed)
      ? 'update muster on that machine first'
      : 'if the machine was in the cluster before, run `muster reset` on the machine so that it joins as a new node',
  )

/**
 * Revokes a node, and makes admission require approval so that the node cannot rejoin with a new key (rule 10 of
 * docs/protocol.md).
 */
function revoke(crypto: Crypto, plan: Plan, id: NodeId, record: SignedRecord | undefined): Outcome {
  const left = departedOf(plan, id)
  if (left?.why === 'revoked') return refusal(`${left.name} is already revoked`, 'nothing needs to be done')
  const member = memberOf(plan, id)
  const isOwnRecord = record !== undefined && verifiedBy(crypto, plan, record)
  if (member === undefined && left === undefined && !isOwnRecord) return unknown(id)
  const whom = member ?? {
    id,
    name: left?.name ?? record?.record.claim.name ?? id,
    address: left?.address ?? '',
    role: left?.server === true ? ('server' as const) : ('agent' as const),
  }
  const removal = revokedRemoval(plan, id)
  if (isRefusal(removal)) return removal
  const known = { ...plan, departed: plan.departed.filter((one) => one.id !== id) }
  const departed = removeMember(known, whom, 'revoked', left?.successor ?? null)
  if (departed === null) return tooManyRevoked
  const settings = { ...plan.settings, admission: 'approve' as const }
  const freed = isCounted(plan, id) ? {} : withoutGuardedCommand(plan, id)
  return { changes: { ...freed, ...removal, ...departed, settings }, node: id, name: 'revoked' }
}

/** Starts removing a revoked server. A removal that is already in progress continues with the reason `revoked`. */
function revokedRemoval(plan: Plan, id: NodeId): Partial<Pick<Plan, 'acts' | 'act'>> | CommandRefusal {
  const { act } = plan
  if (act?.kind === 'remove' && act.node === id) return { act: { ...act, why: 'revoked' } }
  return isCounted(plan, id) ? serverRemoval(plan, id, 'revoked', null) : {}
}

const verifiedBy = (crypto: Crypto, plan: Plan, record: SignedRecord): boolean =>
  admissionError(crypto, { ...plan, members: [] }, record) !== 'its record is not signed by it'

function serverRemoval(
  plan: Plan,
  id: NodeId,
  why: 'removed' | 'replaced' | 'revoked' | 'demoted',
  successor: NodeId | null,
  reset?: string,
): Pick<Plan, 'acts' | 'act'> | CommandRefusal {
  if (plan.act !== null) return lockHeld(plan)
  const begun = beginRemoval(plan, id, why, successor, reset)
  return begun ?? refusal('cannot remove or demote the only server', 'approve and promote another node first')
}

function remove(plan: Plan, id: NodeId, successor: NodeId | null, reset?: string): Outcome {
  const member = memberOf(plan, id)
  if (member === undefined) {
    return refusal('the node is not a member of the cluster', 'nothing needs to be done')
  }
  const why = successor === null ? 'removed' : 'replaced'
  if (member.role === 'server') {
    const changes = serverRemoval(plan, id, why, successor, reset)
    return isRefusal(changes) ? changes : { changes, node: id, name: 'remove' }
  }
  const changes = removeMember(plan, member, why, successor, reset)
  if (changes === null) return tooManyRevoked
  return { changes: { ...changes, ...withoutGuardedCommand(plan, id) }, node: id, name: why }
}

function demote(plan: Plan, id: NodeId): Outcome {
  const member = memberOf(plan, id)
  if (member?.role !== 'server') return refusal('the node is not a server', 'nothing needs to be done')
  const changes = serverRemoval(plan, id, 'demoted', null)
  return isRefusal(changes) ? changes : { changes, node: id, name: 'demote' }
}

function replace(
  crypto: Crypto,
  plan: Plan,
  old: NodeId,
  by: NodeId,
  record: SignedRecord | undefined,
): Outcome {
  const before = memberOf(plan, old)
  if (before === undefined) {
    return refusal(
      'the node to be replaced is not a member of the cluster',
      'check the node’s name with `muster node list`',
    )
  }
  const member = memberOf(plan, by)
  if (old === by || member?.role === 'server') {
    return refusal(
      'only an agent can replace another node',
      'specify a replacement node that is not a server yet',
    )
  }
  let prepared: Plan = plan
  if (member === undefined) {
    if (record === undefined) return unknown(by)
    const error = admissionError(crypto, plan, record)
    if (error !== null) return notAdmitted(plan, record, error)
    prepared = { ...plan, ...admitMember(plan, record, before.mayServe) }
  } else if (before.mayServe) {
    prepared = { ...plan, members: replaceMember(plan, { ...member, mayServe: true }) }
  }
  const done = remove(prepared, old, by)
  if (isRefusal(done)) return done
  const { members, nextAddress } = prepared
  return { ...done, changes: { members, nextAddress, ...done.changes } }
}

function promoteAgent(plan: Plan, sealed: SealedSecret): Outcome {
  if (!hasCurrentCopies(plan, sealed)) {
    return refusal('the bucket or the webhook changed during the promotion', 'repeat the command', true)
  }
  const changes = promote(plan, sealed)
  return changes === null ? notPromoted(plan, sealed.node) : { changes, node: sealed.node, name: 'promoted' }
}

function notPromoted(plan: Plan, id: NodeId): CommandRefusal {
  if (plan.act !== null) return lockHeld(plan)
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
function breakLock(plan: Plan, attempt: number): Outcome {
  const { act, datastore } = plan
  const rolloutStep = breakRolloutStep(plan, attempt)
  if (rolloutStep !== null) {
    return { changes: rolloutStep.changes, node: rolloutStep.node, name: 'act-broken' }
  }
  if (act === null || act.attempt !== attempt) {
    return refusal(
      `lock ${attempt} is not held by any machine, so there is nothing to release`,
      'run `muster lock list` to see the current locks',
    )
  }
  const aborted = act.kind === 'join' ? abortedWith(plan, act.node) : datastore.aborted
  // `muster lock break` cancels a running restore from backup, except with k0s, where the restore is retried. The
  // exception matches older muster releases, because servers of all releases must compute the same plan.
  const isKept = plan.settings.distribution === 'k0s' && backupToTake(plan) !== null
  const isElsewhere = act.kind === 'reset' && snapshotToTake(plan) === null && !isKept
  const remains = isElsewhere ? otherSources(datastore.remains) : datastore.remains
  const from = isKept ? datastore : withoutBackup(datastore)
  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  const halted = haltedWithoutLock(plan, `a person ended the act of ${nameOf(plan, act.node)}`)
  const settings = isKept ? plan.settings : settingsAfterCancelledRestore(plan)
  const changes = { ...halted, settings, act: null, datastore: { ...from, aborted, remains } }
  return { changes, node: act.node, name: 'act-broken' }
}

/** After a failed etcd rebuild, moves on to the next server that has a copy of the data, if there is one. */
function otherSources(remains: Plan['datastore']['remains']): Plan['datastore']['remains'] {
  const others = remains?.nodes.slice(1) ?? []
  return remains === null || others.length === 0 ? remains : { ...remains, nodes: others }
}

type ConfigCommand = Extract<Command, { verb: 'config' }>

const FIXED = PLAIN_SETTINGS.filter((name) => SETTINGS[name].isFixed)

function changeSettings(
  plan: Plan,
  { manifestsAtOnce, ordered }: CommandCause,
  given: ConfigCommand,
): Outcome {
  const command = levelOf(plan) > FIRST_LEVEL ? { ...given, settings: fromOldChange(given.settings) } : given
  return manifestsAtOnce ? configureAtOnce(plan, command, ordered.index) : configure(plan, command)
}

/** Updates the plan's manifests without a rollout, then passes the other changed settings to `configure`. */
function configureAtOnce(plan: Plan, command: ConfigCommand, seen: number): Outcome {
  const { k3s } = command.settings
  const settings = k3s == null ? plan.settings : changeManifests(plan, manifestsOf(k3s), seen)
  if (isRefusal(settings)) return settings
  const shared = k3s == null ? settings.k3s : settings.k3s && withOldFailoverOf(settings.k3s, k3s)
  return configure({ ...plan, settings: { ...settings, k3s: shared } }, command)
}

function configure(plan: Plan, command: ConfigCommand): Outcome {
  const { settings: changed, acceptDowntime, labels: given = [] } = command
  const fixed = FIXED.filter((key) => changed[key] !== undefined && changed[key] !== plan.settings[key])
  if (fixed.length > 0) {
    return refusal(
      `${fixed.join(' and ')} cannot change after the cluster has formed`,
      'create a new cluster with the new value, and migrate your apps',
    )
  }
  const written = changedSettings(plan.settings, changed)
  // Keep the current etcd heartbeat interval, which settings from an operator do not include.
  const settings = settingsWithHeartbeat(plan, written, heartbeatIn(settingsOf(plan))) ?? written
  if ((settings.k3s !== null) !== isKubernetes(settings.distribution)) {
    return refusal(
      'the new settings do not match the cluster’s distribution: a k3s or k0s cluster must have Kubernetes settings, and any other cluster must have none',
      'run `muster config edit` to start from the cluster’s current settings, and make your change there',
    )
  }
  if (writtenKeys(settings).length > KEYS_MAX) {
    return refusal(
      `a cluster can have at most ${KEYS_MAX} operator and read-only keys in total`,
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
  const revoked = changeRevokedKeys(plan, settings, command)
  if (isRefusal(revoked)) return revoked
  const rolled = rollOut(plan, settings.k3s, acceptDowntime)
  if (isRefusal(rolled)) return rolled
  const known = [...(plan.labels ?? []), ...given]
  const labels = known.length === 0 ? {} : { labels: labelsOfKeys(settings, known) }
  return { changes: { ...rolled, ...labels, ...revoked, settings }, node: null, name: 'configured' }
}

function rollOut(
  plan: Plan,
  k3s: KubernetesSettings | null,
  acceptDowntime: boolean,
): Partial<Plan> | CommandRefusal {
  const current = plan.settings.k3s
  if (k3s === null || current === null || sameKubernetes(k3s, current)) return {}
  const change = { settings: k3s, acceptDowntime }
  const command = blockingCommand(plan)
  if (command !== undefined) return guardedCommandFirst(plan, command)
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
  const lagging = laggingAgentsError(plan, k3s.version)
  if (lagging !== null) return refusal(lagging.message, lagging.hint)
  return changeKubernetes(plan, change) ?? {}
}

const guardedCommandFirst = (plan: Plan, { words }: CommandRollout): CommandRefusal =>
  refusal(
    `a command that runs on all machines has not finished yet: ${shownCommand(words)}`,
    blockingHint(plan, 'command'),
    true,
  )

/** Rotates the cluster's secrets. Each server gets the new secret encrypted, and k3s adopts it in a rolling restart. */
function rotate(plan: Plan, { rotated, absent = [] }: CommandCause, acceptDowntime: boolean): Outcome {
  const stranded = missedRotationsError(plan, absent)
  if (stranded !== null) return refusal(stranded.message, stranded.hint)

  const { distribution } = plan.settings
  const counters = { agentGeneration: plan.agentGeneration + 1, ...countMissedRotation(plan, absent) }
  // Do not rotate the servers' secret in an etcd-only cluster, because etcd's CA is derived from that secret.
  if (distribution === 'etcd') return clusterWide('rotated', counters)
  const servers = plan.members.filter(({ role }) => role === 'server').map(({ id }) => id)
  if (rotated.map(({ node }) => node).join() !== servers.join()) {
    return refusal(
      'servers were added or removed after the token rotation was requested',
      'repeat the command',
    )
  }
  // Each server keeps its copies of the bucket and the webhook, which do not depend on the rotated secret.
  const withCopies = rotated.map((secret) => ({
    ...plan.secrets.find(({ node }) => node === secret.node),
    ...secret,
  }))
  const secrets = { ...counters, secrets: withCopies }
  if (distribution === 'none') return clusterWide('rotated', secrets)
  if (plan.act !== null) return lockHeld(plan)
  const command = blockingCommand(plan)
  if (command !== undefined) return guardedCommandFirst(plan, command)
  if (isSettingsBlocking(plan) || isOsUnderWay(plan)) {
    return refusal('cannot rotate the tokens while a rollout is under way', rolloutHint(plan))
  }
  const lagging = laggingAgentsError(plan, null)
  if (lagging !== null) return refusal(lagging.message, lagging.hint)
  const tooFew = restartError(plan)
  if (plan.datastore.clusterId !== null && tooFew !== null && !acceptDowntime) {
    return refusal(tooFew, 'accept the downtime with --accept-downtime, or add servers first')
  }
  return clusterWide('rotated', { ...secrets, ...rotateK3s(plan, acceptDowntime) })
}

const ROLLOUT_CAUSES = {
  pause: 'paused',
  resume: 'resumed',
  abort: 'aborted',
  rollback: 'rollback-begun',
  limit: 'limited',
} as const
