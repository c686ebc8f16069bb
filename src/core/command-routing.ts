/**
 * Routes operator commands to the leader, validates them there, and returns the answers.
 *
 * `ordered` is a command together with its ID, origin and author, `basis` lists the values that its sender read
 * (plan/basis.ts), and `era` is the ID of the cluster generation.
 */

import { statement } from './base/codec.ts'
import type { Statement } from './base/crypto.ts'
import { assertNever, type Digest, millis, type NodeId } from './base/ids.ts'
import { supportsField } from './base/levels.ts'
import { redactedText } from './base/redact.ts'
import { type Deadline, deadlineAfter, log, logRejectedMessage, type Step, send } from './base/step.ts'
import { COMMAND_ANSWER_TIMEOUT_MS, COMMAND_RETRY_INTERVAL_MS } from './base/timing.ts'
import { commandTargets, resolveHostNames } from './command-targets.ts'
import { isAlive, isReporting, reportedStatusOf } from './consensus/heartbeats.ts'
import { isProposed, propose } from './consensus/replication.ts'
import { committedOf, connectedServer, isGenerationFull, isLeader, planOf } from './consensus/voters.ts'
import type { Event } from './events.ts'
import { GENERATION_FULL } from './generations/generation-problems.ts'
import { recordOf } from './gossip/gossip.ts'
import { commandLockError } from './guarded-commands/queue.ts'
import { releasesWithMissingFeature } from './kubernetes/releases.ts'
import {
  olderMembersError,
  olderNewcomerError,
  olderSlotsError,
  raiseError,
} from './membership/level-checks.ts'
import { rotatedSecrets, sealServerSecret } from './membership/secrets.ts'
import { isCaughtUp, promotionError, removalObstacle } from './membership/server-replacement.ts'
import { type Basis, basisError } from './plan/basis.ts'
import type { CommandChange } from './plan/change-schema.ts'
import { firstIndexForCommand } from './plan/changes/commands.ts'
import { levelRefusal } from './plan/changes/level.ts'
import { countsTowardsQuorum, pendingName } from './plan/changes/membership.ts'
import { isRefusal } from './plan/changes/refusal.ts'
import { targetKind } from './plan/changes/rollout-control.ts'
import { applyChangeOrRefuse } from './plan/changes.ts'
import { authorityError } from './plan/command-authority.ts'
import { formatRedactedCommand } from './plan/command-rollout.ts'
import {
  acceptedAnswer,
  type Command,
  type CommandAnswer,
  type CommandRequest,
  commandStatement,
  LEADER_TIMEOUT_ANSWER,
  levelOfCommand,
  NO_LEADER_ANSWER,
  refusedAnswer,
} from './plan/commands.ts'
import { isDeferred } from './plan/deferral.ts'
import {
  type CommittedPlan,
  isServer,
  memberOf,
  nameOf,
  type Plan,
  RECENT_COMMANDS_MAX,
} from './plan/plan.ts'
import type { MessageOf } from './protocol.ts'
import { imageArchitectureError } from './rollouts/architecture-check.ts'
import { downgradeError } from './rollouts/downgrade-check.ts'
import { describeUpgradeObstacles } from './rollouts/os-rollout.ts'
import {
  imageKubernetesVersions,
  osRollbackError,
  snapshotRestorePreconditionError,
} from './rollouts/rollback.ts'
import { settingsError } from './rollouts/settings-check.ts'
import type { CommandState, NodeState, PendingCommand } from './state.ts'
import { commandConfirmationText } from './status/command-text.ts'
import { latencyText } from './status/latency-problems.ts'
import { buildRolloutStatuses, rolloutStatus } from './status/rollout-status.ts'

type CommandEvent = Extract<Event, { kind: 'command' }>

export const initialCommandState = (): CommandState => ({
  receivedCount: 0,
  waiting: new Map(),
  serverCursor: 0,
})

// --- on the node that receives the command ----------------------------------------------------------------

export function submitCommand(step: Step, event: CommandEvent): void {
  const refusal = queueCommand(step, event)
  if (refusal !== null) answerLocally(step, event.request, refusal)
}

/** Queues a command for the leader. Returns the rejection, or null if the command was queued. */
function queueCommand(step: Step, event: CommandEvent): CommandAnswer | null {
  const { state } = step
  const { commands } = state
  const { request, operator, basis } = event
  const committed = committedOf(state)

  if (committed === null) {
    return refusedAnswer(
      'this node is not in a cluster yet',
      '`muster status` shows what the node is waiting for',
    )
  }
  if (commands.waiting.size >= RECENT_COMMANDS_MAX) {
    return refusedAnswer(
      'too many commands are pending',
      'wait for earlier commands to finish, then try again',
    )
  }
  // A node that is excluded from the cluster (`blocked`) refuses commands, unless they are signed with an operator key.
  // A machine that has booted its recovery OS refuses signed commands too, because it must not send them to peers.
  if (state.blocked !== null && (operator === null || state.blocked.code === 'boot.recovery')) {
    return refusedAnswer(state.blocked.message, state.blocked.hint)
  }

  // Host names in a signed command are not resolved, because any change would invalidate the signature.
  const command = operator === null ? resolveHostNames(state, committed.plan, event.command) : event.command
  const index = operator?.index ?? event.once?.index ?? committed.index
  commands.receivedCount += 1
  const idData = idStatement(state, committed.plan, event, index)

  const ordered: CommandRequest = {
    id: step.crypto.hash(idData),
    command,
    origin: state.id,
    index,
    who: redactedText(event.who).slice(0, 64),
    why: historyReason(command, event),
    operator,
  }

  const authorityFailure = authorityError(step.crypto, committed.plan, ordered)
  if (authorityFailure !== null) return refusedAnswer(authorityFailure.message, authorityFailure.hint)
  const levelFailure = levelError(state, committed.plan, command)
  if (levelFailure !== null) return levelFailure
  if (commands.waiting.has(ordered.id)) {
    return refusedAnswer('the same command is already under way', 'wait for that command to finish')
  }

  const until = deadlineAfter(step, COMMAND_ANSWER_TIMEOUT_MS)
  commands.waiting.set(ordered.id, { request, ordered, basis, until, nextSendAt: step.now, sentTo: null })
  log(step, 'info', 'command.given', { verb: command.verb, who: ordered.who })
  return null
}

/**
 * Rejects a command that needs a newer data format than the cluster supports. The check runs before the command is
 * forwarded, because a leader with the previous release could not even parse the command.
 */
function levelError(state: NodeState, plan: Plan, command: Command): CommandAnswer | null {
  if (command.verb === 'raise') return olderMembersError(state, plan, command.level)
  const refusal = levelRefusal(plan, levelOfCommand(command))
  return refusal && refusedAnswer(refusal.refused, refusal.hint)
}

/** How many characters of a `muster run --all` command go into the cluster history, leaving room for the --why text. */
const HISTORY_COMMAND_LENGTH_MAX = 160

const truncateCommand = (text: string): string =>
  text.length <= HISTORY_COMMAND_LENGTH_MAX ? text : `${text.slice(0, HISTORY_COMMAND_LENGTH_MAX - 1)}…`

export const manifestAction = (name: string, isSet: boolean): string => `${isSet ? 'set' : 'removed'} ${name}`

function historyReason(command: Command, event: CommandEvent): string | null {
  const reason = event.why === null ? null : redactedText(event.why)
  const unlistedSettings =
    command.verb === 'config' && !event.listsSettings ? Object.keys(command.settings) : []
  const parts: string[] = []
  if (unlistedSettings.length > 0) parts.push(`changed: ${unlistedSettings.join(', ')}`)
  if (command.verb === 'run-all') parts.push(truncateCommand(formatRedactedCommand(command.words)))
  if (command.verb === 'manifest') parts.push(manifestAction(command.name, command.file !== null))
  if (reason !== null) parts.push(reason)

  return parts.length === 0 ? null : parts.join('; ').slice(0, 256)
}

/** Returns the data that is hashed into a command's ID. Retries with the same idempotency key get the same ID. */
function idStatement(
  { id, session, commands }: NodeState,
  { era: generationId }: Plan,
  { command, operator, once }: CommandEvent,
  index: number,
): Statement {
  if (operator !== null) return commandStatement(generationId, command, index)
  if (once !== undefined) return statement('command once', generationId, once.name, index)
  return statement('command number', id, session, commands.receivedCount)
}

export function tickCommands(step: Step): void {
  const { state, now } = step
  for (const [id, pendingCommand] of state.commands.waiting) {
    if (now >= pendingCommand.until) timeOutCommand(step, id, pendingCommand)
    else forwardToLeader(step, pendingCommand)
  }
  if (state.proposals.size > 0) answerProposals(step)
}

function forwardToLeader(step: Step, pendingCommand: PendingCommand): void {
  const { state, now } = step
  const { leader, role } = state.replication
  const isNewLeader = leader !== null && leader !== pendingCommand.sentTo
  if (now < pendingCommand.nextSendAt && !isNewLeader) return

  pendingCommand.nextSendAt = deadlineAfter(step, COMMAND_RETRY_INTERVAL_MS)

  // If no leader is known, a server waits for the election, but an agent sends the command to each server in turn.
  if (leader === null) state.commands.serverCursor += 1
  const recipient =
    leader ?? (role === 'idle' ? connectedServer(state, state.commands.serverCursor) : undefined)
  const generationId = planOf(state)?.era
  if (recipient === undefined || generationId === undefined) return

  pendingCommand.sentTo = recipient
  const { ordered, basis } = pendingCommand
  if (recipient === state.id) executeCommand(step, recipient, ordered, basis)
  else send(step, recipient, { kind: 'command', era: generationId, ordered, ...(basis && { basis }) })
}

function timeOutCommand(step: Step, id: Digest, pendingCommand: PendingCommand): void {
  step.state.commands.waiting.delete(id)
  answerLocally(
    step,
    pendingCommand.request,
    pendingCommand.sentTo === null ? NO_LEADER_ANSWER : LEADER_TIMEOUT_ANSWER,
  )
}

export function handleCommandAnswer(step: Step, from: NodeId, message: MessageOf<'command.answer'>): void {
  const { state } = step
  const plan = planOf(state)
  const pendingCommand = state.commands.waiting.get(message.id)
  // Accept the answer only from the server to which the command was sent.
  if (
    plan === null ||
    pendingCommand === undefined ||
    pendingCommand.sentTo !== from ||
    message.era !== plan.era
  ) {
    return
  }

  state.commands.waiting.delete(message.id)
  const { ok, message: text, hint, later, outdated } = message
  answerLocally(step, pendingCommand.request, {
    ok,
    message: text,
    hint,
    later,
    ...(outdated && { outdated }),
  })
}

function answerLocally(step: Step, request: string, commandAnswer: CommandAnswer): void {
  step.effects.push({ kind: 'answer', request, ...commandAnswer })
}

// --- handling operator commands on the leader ------------------------------------------------------------

export function handleCommand(step: Step, from: NodeId, message: MessageOf<'command'>): void {
  const { state } = step
  const plan = planOf(state)
  const { ordered } = message
  if (plan === null || message.era !== plan.era || !isLeader(state)) return

  if (ordered.operator === null && (ordered.origin !== from || !isServer(plan, from))) {
    logRejectedMessage(
      step,
      from,
      'command',
      'the command was neither run on a server nor signed by an operator',
    )
    return
  }
  executeCommand(step, from, ordered, message.basis)
}

/** Handles the leave request of an agent that is being reset, like an operator's `muster node remove`. */
export function handleLeave(step: Step, from: NodeId, message: MessageOf<'leave'>): void {
  const { state, crypto } = step
  const committed = committedOf(state)
  if (committed === null || message.era !== committed.plan.era || !isLeader(state)) return

  const member = memberOf(committed.plan, from)
  if (member?.role !== 'agent') return

  const id = crypto.hash(statement('leave', message.era, from))
  const command = { verb: 'remove', node: from } as const
  const who = `muster reset on ${member.name}`.slice(0, 64)
  executeCommand(step, state.id, {
    id,
    command,
    origin: state.id,
    index: committed.index,
    who,
    why: null,
    operator: null,
  })
}

/** Validates a command on the leader and proposes it, or answers at once if it is invalid or already applied. */
export function executeCommand(step: Step, replyTo: NodeId, ordered: CommandRequest, basis?: Basis): void {
  const { state } = step
  const { proposals } = state
  const committed = committedOf(state)
  if (committed === null) return

  const { plan } = committed
  const existingProposal = proposals.get(ordered.id)
  if (existingProposal !== undefined) {
    existingProposal.to = replyTo
    return
  }

  if (plan.commands.some(({ id }) => id === ordered.id)) {
    sendAnswer(step, replyTo, ordered.id, acceptedAnswer('this command was already carried out'))
    return
  }

  if (isTooEarly(step, plan, ordered.command)) return
  // Do not raise the format level while a change is pending, because that change may admit a node that is too old.
  if (ordered.command.verb === 'raise' && isProposed(state, () => true)) return
  // A pending change may end the rollout, which a pause must not reopen.
  if (ordered.command.verb === 'rollout' && ordered.command.to === 'pause' && isProposed(state, () => true))
    return
  // A pending change may record the new datastore, and the settings must then be checked against its running version.
  const mayCreateDatastore = plan.act?.kind === 'initialise' && isProposed(state, () => true)
  if (ordered.command.verb === 'config' && mayCreateDatastore) return

  const resolved =
    basisError(plan, basis) ??
    renameRefusal(plan, ordered.command) ??
    commandTargets(state, plan, ordered.command)
  if ('ok' in resolved) {
    sendAnswer(step, replyTo, ordered.id, resolved)
    return
  }

  const liveError = liveStateError(step, plan, ordered.command, resolved.targets)
  if (liveError !== null) {
    sendAnswer(step, replyTo, ordered.id, liveError)
    return
  }

  const planChange = buildCommandChange(step, plan, ordered, resolved)
  const immediateAnswer =
    trialRefusal(step, committed, planChange) ?? dryRunAnswer(step, plan, ordered.command)
  if (immediateAnswer !== null) {
    sendAnswer(step, replyTo, ordered.id, immediateAnswer)
    return
  }

  const [firstTarget] = resolved.targets
  const latencyWarning =
    ordered.command.verb === 'promote' && firstTarget !== undefined
      ? latencyText(state, plan, firstTarget)
      : ''
  const successText = `${commandConfirmationText(plan, ordered.command, planChange)}${latencyWarning}`
  proposals.set(ordered.id, {
    what: planChange,
    basis,
    done: successText,
    to: replyTo,
    term: state.replication.leaderTerm,
  })
  propose(step, planChange)
}

/** Adds the values that only the leader can supply, so that every voter computes the same plan from the command. */
function buildCommandChange(
  step: Step,
  plan: Plan,
  ordered: CommandRequest,
  resolved: Pick<CommandChange, 'targets' | 'records'>,
): CommandChange {
  const { verb } = ordered.command
  const baseChange: CommandChange = {
    kind: 'command',
    ordered,
    ...resolved,
    sealed: null,
    rotated: [],
    before: null,
  }

  if (verb === 'rollout') return { ...baseChange, ...displayedRollout(step, plan, ordered.command) }
  if (verb === 'config') return { ...baseChange, manifestsAtOnce: true }
  if (verb === 'upgrade') return { ...baseChange, before: imageKubernetesVersions(step, plan)[0] ?? null }
  if (verb === 'rotate') {
    return { ...baseChange, rotated: rotatedSecrets(step, plan) ?? [], ...absentMembers(step, plan) }
  }

  const member = plan.members.find(({ id }) => id === resolved.targets[0])
  if (verb === 'promote' && member !== undefined) {
    return { ...baseChange, sealed: sealServerSecret(step, plan, member) }
  }
  return baseChange
}

/** Makes an abort apply to the rollout that the status displays, unless that rollout is the deferred command. */
function displayedRollout(step: Step, plan: Plan, command: Command): Pick<CommandChange, 'shown'> {
  const isBareAbort = command.verb === 'rollout' && command.to === 'abort' && command.kind === undefined
  if (!isBareAbort || !isDeferred(plan, 'command')) return {}

  const { rollout } = buildRolloutStatuses(step, plan)
  if (rollout === null || rollout.command !== undefined) return {}
  return { shown: rollout.kind === 'os' ? 'image' : 'settings' }
}

/** Lists the members that would miss a token rotation. A member counts as present only once it has reported. */
function absentMembers({ state, now }: Step, plan: Plan): Pick<CommandChange, 'absent'> {
  if (!supportsField(plan, 'cause.command.absent')) return {}

  const isPresent = (id: NodeId): boolean =>
    id === state.id || (isAlive(state, id, now) && reportedStatusOf(state, id) !== undefined)

  return { absent: plan.members.map(({ id }) => id).filter((id) => !isPresent(id)) }
}

/** Returns the answer to a valid dry run, or null if the command is not a dry run. */
function dryRunAnswer(step: Step, plan: Plan, command: Command): CommandAnswer | null {
  if (!('dryRun' in command) || command.dryRun !== true) return null
  if (command.verb === 'upgrade') return acceptedAnswer(describeUpgradeObstacles(step, plan, command.policy))
  return acceptedAnswer('the cluster would accept the command')
}

/** Applies the command to the committed plan on trial. Returns the refusal, or null if the command would succeed. */
function trialRefusal(step: Step, committed: CommittedPlan, planChange: CommandChange): CommandAnswer | null {
  const { state, crypto } = step
  const { plan } = committed
  const index = Math.max(committed.index + 1, firstIndexForCommand(plan))

  const result = applyChangeOrRefuse(crypto, plan, {
    what: planChange,
    by: state.id,
    term: state.durable.voting.term,
    index,
    at: 0,
  })
  if (result === null) {
    return refusedAnswer(
      'the command cannot be applied in the cluster’s current state',
      'check `muster status`, then repeat the command',
    )
  }
  return isRefusal(result) ? refusedAnswer(result.refused, result.hint, result.later) : null
}

/**
 * Answers the commands that were committed or rejected. If this node has lost leadership, it drops its pending
 * commands, because their senders resend them to the new leader.
 */
function answerProposals(step: Step): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null) return

  for (const [id, { what: planChange, basis, done: successText, to: replyTo, term }] of state.proposals) {
    if (committed.plan.commands.some((applied) => applied.id === id)) {
      state.proposals.delete(id)
      sendAnswer(step, replyTo, id, acceptedAnswer(successText))
    } else if (!isLeader(state) || state.replication.leaderTerm !== term) {
      state.proposals.delete(id)
    } else if (!isProposed(state, (queued) => queued.kind === 'command' && queued.ordered.id === id)) {
      state.proposals.delete(id)
      const refusal = basisError(committed.plan, basis) ?? trialRefusal(step, committed, planChange)
      sendAnswer(
        step,
        replyTo,
        id,
        refusal ??
          refusedAnswer(
            'the command was not applied, because a concurrent change was committed first',
            'check `muster status`, then repeat the command',
            true,
          ),
      )
    }
  }
}

function sendAnswer(step: Step, replyTo: NodeId, id: Digest, commandAnswer: CommandAnswer): void {
  const { state } = step
  if (replyTo !== state.id) {
    const generationId = planOf(state)?.era
    if (generationId !== undefined) {
      send(step, replyTo, { kind: 'command.answer', era: generationId, id, ...commandAnswer })
    }
    return
  }

  const pendingCommand = state.commands.waiting.get(id)
  if (pendingCommand === undefined) return
  state.commands.waiting.delete(id)
  answerLocally(step, pendingCommand.request, commandAnswer)
}

/** Whether a command must wait because checking it needs status reports that this new leader has not received yet. */
const isTooEarly = ({ state, now }: Step, plan: Plan, { verb }: Command): boolean =>
  (verb === 'config' || verb === 'upgrade' || verb === 'rollout' || verb === 'run-all' || verb === 'raise') &&
  plan.members.some(({ id }) => isReporting(state, id, now) && reportedStatusOf(state, id) === undefined)

// --- checks against the live cluster state -----------------------------------------------------------------

/** Refuses to promote an agent that is about to be renamed, because a node cannot be renamed once it is a server. */
function renameRefusal(plan: Plan, command: Command): CommandAnswer | null {
  if (command.verb !== 'promote') return null

  for (const { id, name } of plan.members) {
    const newName = pendingName(plan, id)
    if (newName !== null && ([name, newName].includes(command.node) || id.startsWith(command.node))) {
      return refusedAnswer(
        `${name} is about to be renamed to ${newName}, and cannot be promoted until then`,
        `another node still uses the name ${newName}. Repeat the command when that node has left the cluster and \`kubectl get nodes\` no longer lists it`,
        true,
      )
    }
  }
  return null
}

/** Validates a command against state that is not in the plan, such as which nodes are alive and healthy. */
function liveStateError(
  step: Step,
  plan: Plan,
  command: Command,
  targets: readonly NodeId[],
): CommandAnswer | null {
  const [id] = targets
  switch (command.verb) {
    case 'upgrade':
      return upgradeErrorNow(step, plan, command)
    case 'config':
      return configError(step, plan, command)
    case 'rollout':
      return command.to === 'rollback'
        ? rollbackErrorNow(step, plan, command)
        : endedRolloutError(step, plan, command)
    case 'rotate':
      return rotationError(step, plan)
    case 'raise':
      return raiseError(step, plan, command.level)
    case 'remove':
    case 'revoke':
    case 'demote':
      return id === undefined ? null : removalErrorNow(step, plan, command, id)
    case 'replace':
      if (id === undefined) return null
      return olderNewcomerError(step.state, plan, targets) ?? removalErrorNow(step, plan, command, id)
    case 'approve':
      return olderNewcomerError(step.state, plan, targets)
    case 'promote':
      return id === undefined ? null : promotionErrorNow(step, plan, id)
    case 'act-run':
      return id === undefined ? null : guardedCommandErrorNow(step, plan, command, id)
    case 'restore':
    case 'manifest':
    case 'archives':
    case 'sealed-setting':
    case 'act-break':
    case 'run-all':
      return null
    default:
      return assertNever(command)
  }
}

/**
 * Refuses to pause or resume an OS rollout that every machine has finished. The plan keeps such a rollout `running` for
 * machines that join later, so `abort` and `limit` still apply to it.
 */
function endedRolloutError(
  step: Step,
  plan: Plan,
  { to, kind }: Extract<Command, { verb: 'rollout' }>,
): CommandAnswer | null {
  if ((to !== 'pause' && to !== 'resume') || targetKind(plan, kind, to) !== 'image') return null
  if (rolloutStatus(step, plan, 'image')?.state !== 'done') return null
  return refusedAnswer('the rollout has already ended, so nothing was changed', 'see `muster rollout status`')
}

function upgradeErrorNow(
  { state }: Step,
  plan: Plan,
  { target }: Extract<Command, { verb: 'upgrade' }>,
): CommandAnswer | null {
  const mismatch = imageArchitectureError(state, plan, target)
  if (mismatch !== null) return refusedAnswer(mismatch.message, mismatch.hint)

  if (plan.members.some(({ id }) => reportedStatusOf(state, id)?.os != null)) return null
  return refusedAnswer(
    'no machine in this cluster has A/B slots to upgrade',
    'set `os.slots` in each machine’s configuration; if it is set already, the machine’s log shows why muster cannot read the slots',
  )
}

function configError(
  step: Step,
  plan: Plan,
  command: Extract<Command, { verb: 'config' }>,
): CommandAnswer | null {
  const { k3s } = command.settings
  if (k3s == null) return null

  const settingsFailure = settingsError(step, plan, k3s)
  if (settingsFailure !== null) return refusedAnswer(settingsFailure.message, settingsFailure.hint)

  if (command.allowDowngrade === true) return null
  const downgrade = downgradeError(step, plan, k3s)
  return downgrade === null ? null : refusedAnswer(downgrade.message, downgrade.hint)
}

function rollbackErrorNow(
  step: Step,
  plan: Plan,
  command: Extract<Command, { verb: 'rollout' }>,
): CommandAnswer | null {
  const slotsError = olderSlotsError(step.state, plan)
  if (slotsError !== null) return slotsError
  if (command.keepDatastore === true) return null

  const error = command.restoreSnapshot
    ? snapshotRestorePreconditionError(step, plan)
    : osRollbackError(step, plan)
  return error === null ? null : refusedAnswer(error.message, error.hint)
}

/** Checks a command that takes a node out of the cluster, or out of the set of servers. */
export function removalErrorNow(
  { state, now }: Step,
  plan: Plan,
  { verb }: Command,
  id: NodeId,
): CommandAnswer | null {
  const name = nameOf(plan, id)
  const isVoter = plan.voters.includes(id)

  if (isVoter && isGenerationFull(state)) return refusedAnswer(GENERATION_FULL.message, GENERATION_FULL.hint)
  // A revoked server can no longer sign. With two servers, the remaining one could never commit the removal.
  if (verb === 'revoke' && isVoter && plan.voters.length === 2) {
    return refusedAnswer(
      `${name} is one of two servers, and the remaining server would lose its majority without it`,
      `first run \`muster node demote ${name}\`; if that server is permanently lost, run \`muster recover\``,
    )
  }

  const isUnderWay = plan.act?.kind === 'remove' && plan.act.node === id
  if (isUnderWay || !countsTowardsQuorum(plan, id)) return null

  const obstacle = removalObstacle(state, plan, id, now)
  if (obstacle === null) return null
  return refusedAnswer(
    `${name} cannot be taken out of service now: ${obstacle.message}`,
    'bring the other servers back online, then repeat the command',
    obstacle.isLearnerPending === true || obstacle.isRecovering === true || plan.act !== null,
  )
}

function promotionErrorNow({ state, now }: Step, plan: Plan, id: NodeId): CommandAnswer | null {
  if (isGenerationFull(state)) return refusedAnswer(GENERATION_FULL.message, GENERATION_FULL.hint)

  const error = promotionError(state, plan, now)
  if (error !== null) {
    return refusedAnswer(
      `no node can be promoted now: ${error}`,
      'resolve that problem or wait until it clears, then repeat the command',
      plan.act !== null,
    )
  }

  if (recordOf(state, id)?.claim.serverPreference === 'never') {
    return refusedAnswer(
      `${nameOf(plan, id)} is configured never to be a server`,
      'change `role` in that machine’s configuration first',
    )
  }

  if (memberOf(plan, id)?.role !== 'agent' || isCaughtUp(state, id, now)) return null
  return refusedAnswer(
    `${nameOf(plan, id)} is not ready, or has not received the latest cluster state yet`,
    'check `muster status`, and repeat the command in a moment',
    isAlive(state, id, now),
  )
}

function rotationError({ state }: Step, plan: Plan): CommandAnswer | null {
  for (const { id, name } of plan.members.filter(({ role }) => role === 'server')) {
    const version = reportedStatusOf(state, id)?.distribution?.version ?? null
    const releases = releasesWithMissingFeature('token-rotation', version)
    if (releases !== null) {
      return refusedAnswer(
        `${name} runs k3s ${version}, which cannot change its tokens`,
        `upgrade k3s first: ${releases} can rotate tokens`,
      )
    }
  }

  return null
}

function guardedCommandErrorNow(
  step: Step,
  plan: Plan,
  command: Extract<Command, { verb: 'act-run' }>,
  node: NodeId,
): CommandAnswer | null {
  const error = commandLockError(step, plan, command, node)
  return error === null ? null : refusedAnswer(error.message, error.hint, error.isTemporary)
}

export function commandDeadlines({ commands }: NodeState): Deadline[] {
  return [...commands.waiting.values()].map(({ nextSendAt, until }) => ({
    at: millis(Math.min(nextSendAt, until)),
    why: 'waiting for a command’s answer',
  }))
}
