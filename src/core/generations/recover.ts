/**
 * Implements `muster recover`: queries the remaining servers, and starts a new cluster generation (generation.ts) once
 * an operator confirms. The command also resets the limit on voter changes, in which case all servers are kept.
 *
 * In events and messages, the query is called `survey`, a peer's reply `survey.word`, and a cluster generation `era`.
 */

import { setBounded } from '../base/bounded-map.ts'
import { compareText, type Digest, type NodeId } from '../base/ids.ts'
import { type Explanation, isError } from '../base/problem.ts'
import { redactedAuthor } from '../base/redact.ts'
import { isKubernetes } from '../base/settings.ts'
import { type Deadline, deadlineAfter, log, type Step, send, wallNow } from '../base/step.ts'
import { RECOVERY_SCAN_TIMEOUT_MS } from '../base/timing.ts'
import { otherTokenProblem, startOverHint } from '../bootstrap/starting-over.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { committedOf, generationOf, isAfter, isChainFull, jointConfigOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import { acceptedAnswer, type CommandAnswer, refusedAnswer } from '../plan/commands.ts'
import { voteOutcome } from '../plan/joint-config.ts'
import {
  type CommittedPlan,
  datastoreExists,
  type GenerationRoot,
  isDatastoreInternal,
  memberOf,
  nameOf,
  type Plan,
} from '../plan/plan.ts'
import { isMajority } from '../plan/quorum.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { findDatastoreSources } from './datastore-sources.ts'
import { BLOCKS_CLEARED_BY_RECOVERY, confirmRecovery, enterGeneration } from './enter-generation.ts'
import {
  buildGenerationProof,
  buildGenerationRoot,
  type ClusterGeneration,
  GENERATIONS_MAX,
  type GenerationStart,
  generationStatement,
  keepsDatastore,
  maySurvive,
  withConfirmations,
} from './generation.ts'
import type { GenerationProposal, RecoveryScan, ScannedNode } from './recovery-scan.ts'
import type { NextGeneration, RecoverState, RecoveryDraft, ScanAnswer, ScanRequest } from './state.ts'

export const initialRecoverState = (): RecoverState => ({
  pendingScans: [],
  answers: new Map(),
  drafts: new Map(),
})

/** How many recovery proposals are kept. An operator may do several dry runs before confirming one. */
const RECOVERY_DRAFTS_MAX = 8

// --- querying the remaining servers ----------------------------------------------------------------------

export function startRecoveryScan(
  step: Step,
  { request, from, who, why: reason }: Extract<Event, { kind: 'survey' }>,
): void {
  const { state } = step
  const generationId = generationOf(state)
  const { recover } = state
  if (recover.pendingScans.length === 0) recover.answers.clear()

  const author = redactedAuthor({ who, why: reason })
  const by = { who: author.who.slice(0, 64), where: state.id, why: author.why?.slice(0, 256) ?? null }
  recover.pendingScans.push({
    request,
    from,
    by,
    until: deadlineAfter(step, generationId === null ? 0 : RECOVERY_SCAN_TIMEOUT_MS),
  })

  if (generationId !== null) {
    for (const id of state.links.keys()) send(step, id, { kind: 'survey', era: generationId })
  }
}

export function handleScanQuery(step: Step, from: NodeId, message: MessageOf<'survey'>): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null || message.era !== committed.plan.era) return
  send(step, from, { kind: 'survey.word', era: message.era, ...localAnswer(state, committed) })
}

function localAnswer(state: NodeState, { plan, term, index }: CommittedPlan): ScanAnswer {
  const { accepted } = state.durable.voting
  const { distribution: observed, replication, blocked } = state
  const hasClusterData = observed.dataBegun && observed.dataGenesis === state.genesisId
  return {
    plan: { term, index },
    signed: accepted === null ? null : { term: accepted.term, index: accepted.index },
    nextAddress: Math.max(plan.nextAddress, accepted?.plan.nextAddress ?? 0),
    blocked: blocked?.code ?? (isCheckingForStaleDisk(state) ? 'recalling' : null),
    leader: replication.leader,
    datastore:
      hasClusterData && observed.dataEpoch !== null
        ? {
            epoch: observed.dataEpoch,
            healthy: observed.healthy,
            voters: observed.members
              .filter(({ voter }) => voter)
              .map(({ name }) => name)
              .slice(0, 16),
            logIndex: observed.logIndex,
          }
        : null,
  }
}

export function handleScanAnswer(step: Step, from: NodeId, message: MessageOf<'survey.word'>): void {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null || message.era !== committed.plan.era || state.recover.pendingScans.length === 0) {
    return
  }

  const { kind: _, era: generationId, ...reply } = message
  state.recover.answers.set(from, reply)
  if (reply.plan.index > committed.index) {
    send(step, from, { kind: 'plan.pull', era: generationId, index: committed.index })
  }
}

export function tickRecover(step: Step): void {
  const { state, now } = step
  const { recover } = state
  if (recover.pendingScans.length === 0) return

  const isDone = hasAllAnswers(state)
  const dueRequests = recover.pendingScans.filter(({ until }) => isDone || now >= until)
  recover.pendingScans = recover.pendingScans.filter((scanRequest) => !dueRequests.includes(scanRequest))

  for (const scanRequest of dueRequests) {
    step.effects.push({
      kind: 'surveyed',
      request: scanRequest.request,
      survey: buildScanReport(step, scanRequest),
    })
  }
}

/** Whether every connected member has replied, and this node has caught up with the newest plan that they reported. */
function hasAllAnswers({ links, recover, durable }: NodeState): boolean {
  const { certified: committed } = durable
  if (committed === null) return true

  const connected = committed.plan.members.filter(({ id }) => links.has(id))
  const newestIndex = Math.max(-1, ...[...recover.answers.values()].map(({ plan }) => plan.index))
  return connected.every(({ id }) => recover.answers.has(id)) && newestIndex <= committed.index
}

function buildScanReport(step: Step, { from, by }: ScanRequest): RecoveryScan {
  const { state } = step
  const committed = committedOf(state)
  if (committed === null) {
    const refusal = {
      message: 'this node is not in a cluster yet',
      hint: '`muster status` shows what the node is waiting for',
    }
    return { era: null, nodes: [], proposal: null, refused: refusal }
  }

  const { plan } = committed
  // Ignore replies from non-members, because anyone with the token can reply.
  const memberReplies = [...state.recover.answers].filter(([id]) => memberOf(plan, id) !== undefined)
  const replies = new Map([...memberReplies, [state.id, localAnswer(state, committed)] as const])

  const existing = from === null ? existingProposal(state) : null
  const outcome = existing === null ? proposeRecovery(step, committed, replies, from, by) : existing
  const report = {
    era: plan.era,
    nodes: plan.members.map((member) => scannedNode(member, replies.get(member.id))),
  }
  return 'message' in outcome
    ? { ...report, proposal: null, refused: outcome }
    : { ...report, proposal: outcome, refused: null }
}

const scannedNode = (
  { id, name, role }: Plan['members'][number],
  reply: ScanAnswer | undefined,
): ScannedNode => ({
  id,
  name,
  role,
  answers: reply !== undefined,
  plan: reply?.plan ?? null,
  blocked: reply?.blocked ?? null,
  datastore: reply?.datastore ?? null,
})

/**
 * Returns a recovery that another server has proposed, so that this server does not start a competing one. Fully
 * authorised proposals are preferred.
 */
function existingProposal(state: NodeState): GenerationProposal | null {
  const localIndex = committedOf(state)?.index ?? 0
  // Skip a proposed disaster recovery that starts from an outdated plan, unless it is already fully authorised.
  const candidates = [...state.generations.announced.values()].filter(
    ({ generation, proof }) => proof !== 'proposed' || generation.start.base.index >= localIndex,
  )
  const nextGeneration = candidates.find(({ proof }) => proof !== 'proposed') ?? candidates[0]
  if (nextGeneration === undefined) return null
  return buildProposal(
    nextGeneration.id,
    nextGeneration.generation,
    nextGeneration.proof === 'proposed' ? 'confirm' : 'follow',
    [],
  )
}

function proposeRecovery(
  step: Step,
  committed: CommittedPlan,
  replies: ReadonlyMap<NodeId, ScanAnswer>,
  from: string | null,
  by: GenerationStart['by'],
): GenerationProposal | Explanation {
  const { state, crypto } = step
  const { plan } = committed
  // A cluster with a leader may be recovered only to reset the limit on voter changes, or if its datastore is lost.
  const requiresNoLeader = !isChainFull(committed) && !isDatastoreLost(plan, replies)
  const refusal = recoverError(step, committed, replies, requiresNoLeader)
  if (refusal !== null) return refusal

  const isSurvivor = (id: NodeId): boolean => {
    const reply = replies.get(id)
    return (
      reply !== undefined &&
      (reply.blocked === null || RECOVERABLE_BLOCKS.has(reply.blocked)) &&
      maySurvive(plan, id)
    )
  }

  const unanswered = plan.voters.filter(
    (id) => state.links.has(id) && !replies.has(id) && maySurvive(plan, id),
  )
  if (unanswered.length > 0) {
    const names = unanswered.map((id) => nameOf(plan, id)).join(', ')
    return {
      message: `cannot recover yet: these servers are still connected, but did not report their state: ${names}`,
      hint: 'try again in a moment, when those servers have responded or their connections have timed out',
    }
  }

  const survivors = plan.voters.filter(isSurvivor).sort(compareText)
  const sources = chooseSources(committed, survivors, replies, from)
  if ('message' in sources) return sources

  const start: GenerationStart = {
    base: committed,
    survivors,
    sources,
    // Continue allocating mesh addresses after the highest one that any server knows of, so that none is reused.
    nextAddress: Math.max(...plan.voters.map((id) => replies.get(id)?.nextAddress ?? plan.nextAddress)),
    by,
    at: wallNow(step),
  }

  const root = buildGenerationRoot(crypto, start)
  if (root === null) {
    return {
      message: 'cannot recover: muster cannot build a valid cluster state without the lost servers',
      hint: 'form a new cluster, and restore a backup into it (docs/recovery.md)',
    }
  }

  const generation: ClusterGeneration = { start, operator: null, confirmations: [] }
  setBounded(state.recover.drafts, root.id, { generation, root, requiresNoLeader }, RECOVERY_DRAFTS_MAX)
  return buildProposal(root.id, generation, 'new', uncommittedWarnings(plan, committed, replies))
}

/**
 * Lists the servers whose data can rebuild the datastore, starting with the one that the operator chose (`from`). If an
 * operator aborts a rebuild, the next server in the list takes over. The list is empty if no rebuild is needed.
 */
function chooseSources(
  committed: CommittedPlan,
  survivors: readonly NodeId[],
  replies: ReadonlyMap<NodeId, ScanAnswer>,
  from: string | null,
): NodeId[] | Explanation {
  const { plan } = committed
  const isHealthy = datastoreSurvives(plan, survivors, replies)
  const sources = isHealthy ? [] : findDatastoreSources(plan, survivors, replies, committed)
  const chosenSource =
    from === null ? undefined : sources.find((id) => nameOf(plan, id) === from || id.startsWith(from))

  if (from !== null && isHealthy) {
    return {
      message:
        '--from selects the server to rebuild the datastore from, but the datastore works, and does not need to be rebuilt',
      hint: 'run the command without --from',
    }
  }
  if (from !== null && chosenSource === undefined) {
    const names = sources.map((id) => nameOf(plan, id)).join(', ') || 'none that answers'
    return {
      message: `${from} has no datastore data to recover from`,
      hint: `set --from to a server that has the data: ${names}`,
    }
  }
  if (datastoreExists(plan) && !isHealthy && sources.length === 0) {
    return {
      message: 'no server that answers has datastore data on its disk',
      hint: 'bring back a server that has the data, or restore its disk. If neither is possible, run `muster reset` on all machines to start a new cluster',
    }
  }

  const [source] = chosenSource === undefined ? sources : [chosenSource]
  return source === undefined ? [] : [source, ...sources.filter((id) => id !== source)]
}

/** The problem codes that do not exclude a server from `muster recover`, although they keep it from voting. */
const RECOVERABLE_BLOCKS: ReadonlySet<string> = new Set([...BLOCKS_CLEARED_BY_RECOVERY, 'recalling'])

/**
 * Whether etcd still works with only the servers that survive `muster recover`. This checks etcd's own member list,
 * because the plan's list may be incomplete.
 */
function datastoreSurvives(
  plan: Plan,
  survivors: readonly NodeId[],
  replies: ReadonlyMap<NodeId, ScanAnswer>,
): boolean {
  if (!keepsDatastore(plan, survivors)) return false
  if (plan.settings.k3s?.external === true) return true

  const names = new Set(survivors.map((id) => nameOf(plan, id)))
  return survivors.some((id) => {
    const data = replies.get(id)?.datastore
    if (data == null || !data.healthy || data.epoch !== plan.datastore.epoch) return false
    return isMajority(data.voters, names)
  })
}

/** Whether at most half of the datastore's members report that they still have its data. */
function isDatastoreLost(plan: Plan, replies: ReadonlyMap<NodeId, ScanAnswer>): boolean {
  const { clusterId, members } = plan.datastore
  if (clusterId === null || !isDatastoreInternal(plan)) return false
  const membersWithData = members.filter(
    (id) => (replies.get(id)?.datastore?.epoch ?? -1) >= plan.datastore.made,
  )
  return !isMajority(members, new Set(membersWithData))
}

/** Returns the reason why this node must not propose a recovery now, or null. */
function recoverError(
  { state, now }: Step,
  { plan, term, index }: CommittedPlan,
  replies: ReadonlyMap<NodeId, ScanAnswer>,
  requiresNoLeader: boolean,
): Explanation | null {
  const { blocked } = state
  if (blocked !== null && !BLOCKS_CLEARED_BY_RECOVERY.has(blocked.code)) {
    return { message: blocked.message, hint: blocked.hint }
  }

  const otherToken = otherTokenProblem(state)
  if (otherToken !== null && isError(otherToken))
    return { message: otherToken.message, hint: otherToken.hint }

  if (!maySurvive(plan, state.id)) {
    const names = plan.voters.map((id) => nameOf(plan, id)).join(', ')
    return {
      message: 'cannot recover the cluster from here, because this node is not a server',
      hint: `run the command on one of these servers that still works: ${names}. If all of them were wiped or are permanently lost, ${startOverHint(state, now)}`,
    }
  }

  if (state.durable.eras.length >= GENERATIONS_MAX) {
    return {
      message: `this cluster has already been recovered ${GENERATIONS_MAX} times, which is the maximum`,
      hint: `copy your backups to a safe place, and ${startOverHint(state, now)}`,
    }
  }

  // Refuse to recover from this node's plan if another server has a newer one, because that server would reject the
  // recovery. Agents are ignored, because the reported version cannot be verified.
  const newerServer = [...replies].find(
    ([id, reply]) => maySurvive(plan, id) && isAfter(reply.plan, { term, index }),
  )
  if (newerServer !== undefined) {
    const [id, reply] = newerServer
    const hint = `run the command on ${nameOf(plan, id)}, or try again in a moment`
    return {
      message: `${nameOf(plan, id)} has a newer cluster state (revision ${reply.plan.index}) than this node (revision ${index})`,
      hint,
    }
  }

  if (!requiresNoLeader) return null
  for (const [id, { leader, blocked: blockedCode }] of replies) {
    if (leader === null || blockedCode !== null) continue
    const reporterText = id === leader ? '' : `, says ${nameOf(plan, id)}`
    return {
      message: `there is nothing to recover: the cluster still has a quorum, and ${nameOf(plan, leader)} is the leader${reporterText}`,
      hint: 'run `muster status` to see which servers are unreachable; remove lost servers with `muster node remove`',
    }
  }

  // A server that has just started (`recalling`) will be able to vote within seconds, so count it towards the quorum.
  const canVote = ({ blocked: blockedCode }: ScanAnswer): boolean =>
    blockedCode === null || blockedCode === 'recalling'

  const ableVoters = new Set([...replies].filter(([, reply]) => canVote(reply)).map(([id]) => id))
  // After signing a change of the voters, this server also needs a majority of the new voters.
  if (voteOutcome(jointConfigOf(state), ableVoters) !== 'won') return null

  const names = plan.voters.filter((id) => ableVoters.has(id)).map((id) => nameOf(plan, id))
  return {
    message: `there is nothing to recover: a majority of the servers answers (${names.join(', ')})`,
    hint: 'the servers will elect a leader in a moment: see `muster status`',
  }
}

/**
 * Returns a warning if `muster recover` may discard a change: a surviving server has signed a log entry that the lost
 * servers may have committed.
 */
function uncommittedWarnings(
  plan: Plan,
  committed: CommittedPlan,
  replies: ReadonlyMap<NodeId, ScanAnswer>,
): string[] {
  const signers = [...replies].filter(
    ([, reply]) => reply.signed !== null && isAfter(reply.signed, committed),
  )
  if (signers.length === 0) return []
  const names = signers.map(([id]) => nameOf(plan, id)).join(', ')
  return [`${names} signed a change that may already have been committed: it is lost`]
}

function buildProposal(
  id: Digest,
  generation: ClusterGeneration,
  kind: GenerationProposal['kind'],
  extraConsequences: readonly string[],
): GenerationProposal {
  const { base, survivors, sources } = generation.start
  const { plan } = base
  const nameOfNode = (node: NodeId): string => nameOf(plan, node)
  const dropped = plan.members
    .filter((member) => member.role === 'server' && !survivors.includes(member.id))
    .map((member) => member.name)

  const [firstSource, ...otherSources] = sources
  const consequences = [
    `changes after plan ${base.index} that only the lost servers know, such as a revocation, are lost`,
    ...extraConsequences,
  ]
  if (dropped.length > 0) {
    consequences.push(
      `${dropped.join(', ')} will leave the cluster: after \`muster reset\`, dropped servers can join again as new nodes${plan.agentGeneration > 0 ? ', once their configuration has the token that `muster token pin` prints here: theirs was replaced' : ''}`,
    )
  }
  if (dropped.length > 0 && isKubernetes(plan.settings.distribution)) {
    consequences.push(
      `any local volumes on ${dropped.join(', ')} lose the writes since their last backup, and backups that only the dropped servers have are lost: see \`muster volume list\` afterwards`,
    )
  }
  if (firstSource !== undefined) {
    consequences.push(
      `the datastore continues from the data of ${nameOfNode(firstSource)}: what that server had not received is lost`,
    )
  }
  if (firstSource !== undefined && isKubernetes(plan.settings.distribution)) {
    consequences.push('all pods restart')
  }
  if (firstSource === undefined && plan.settings.distribution !== 'none' && !datastoreExists(plan)) {
    consequences.push('no datastore is known: if only the lost servers have one, it is lost')
  }
  if (otherSources.length > 0) {
    consequences.push(
      `the datastore’s data on ${otherSources.map(nameOfNode).join(', ')} is moved aside; ${otherSources.length === 1 ? 'that server then rejoins' : 'those servers then rejoin'} the datastore`,
    )
  }

  return {
    id,
    kind,
    survivors: survivors.map(nameOfNode),
    dropped,
    source: firstSource === undefined ? null : nameOfNode(firstSource),
    plan: { term: base.term, index: base.index },
    waitsFor:
      kind === 'follow'
        ? []
        : survivors
            .filter((node) => !generation.confirmations.some((confirmation) => confirmation.node === node))
            .map(nameOfNode),
    consequences,
  }
}

// --- handling the operator's confirmation of `muster recover` --------------------------------------------

export function handleRecoverConfirmation(step: Step, event: Extract<Event, { kind: 'recover' }>): void {
  step.effects.push({ kind: 'answer', request: event.request, ...applyRecovery(step, event) })
}

function applyRecovery(
  step: Step,
  { era: id, operator }: Extract<Event, { kind: 'recover' }>,
): CommandAnswer {
  const { state, crypto } = step
  const { blocked } = state
  const draft = state.recover.drafts.get(id)
  const nextGeneration = state.generations.announced.get(id)
  const isBegun = nextGeneration !== undefined && nextGeneration.proof !== 'proposed'

  const mayRecover =
    blocked === null ||
    BLOCKS_CLEARED_BY_RECOVERY.has(blocked.code) ||
    (isBegun && blocked.code === 'node.removed')
  if (!mayRecover) return refusedAnswer(blocked.message, blocked.hint)

  const target = draft ?? draftFromPeer(step, nextGeneration)
  if (target === null || target.generation.start.base.plan.era !== generationOf(state)) {
    return refusedAnswer(
      'this node does not know the recovery proposal that you confirmed',
      'run `muster recover --dry-run` again to get a current proposal, then confirm it with `muster recover`',
    )
  }

  const localIndex = committedOf(state)?.index ?? 0
  if (localIndex > target.generation.start.base.index && !isBegun) {
    return refusedAnswer(
      `the recovery proposal is outdated, because the cluster state has changed (it is now at revision ${localIndex})`,
      'run `muster recover --dry-run` again to get a current proposal',
    )
  }

  if (target.requiresNoLeader && state.replication.leader !== null && nextGeneration?.proof !== 'operator') {
    return refusedAnswer(
      'the servers have elected a leader in the meantime: there is nothing to recover',
      'run `muster status` to check the cluster’s health',
    )
  }

  const proposed: ClusterGeneration = {
    ...target.generation,
    operator: operator ?? target.generation.operator,
  }
  const proof = buildGenerationProof(crypto, id, proposed)
  if (operator !== null && proof !== 'operator') {
    return refusedAnswer(
      'no operator of this cluster signed this recovery',
      'sign the command with a key listed in the cluster’s `operators`',
    )
  }
  if (proof === 'operator') return beginGeneration(step, proposed, target.root)

  const { survivors } = proposed.start
  const localConfirmation = { node: state.id, signature: crypto.sign(generationStatement(id)) }
  const confirmed = withConfirmations(crypto, id, proposed, {
    ...proposed,
    confirmations: [localConfirmation],
  })
  if (buildGenerationProof(crypto, id, confirmed) === 'confirmed') {
    return beginGeneration(step, confirmed, target.root)
  }

  confirmRecovery(step, confirmed)
  const names = survivors
    .filter((node) => !confirmed.confirmations.some((confirmation) => confirmation.node === node))
    .map((node) => nameOf(proposed.start.base.plan, node))
  return acceptedAnswer(
    `this server has confirmed the recovery, and waits for ${names.join(', ')} to confirm it too`,
    `run \`muster recover\` on ${names.join(' and on ')}`,
  )
}

function draftFromPeer({ crypto }: Step, nextGeneration: NextGeneration | undefined): RecoveryDraft | null {
  const root =
    nextGeneration === undefined ? null : buildGenerationRoot(crypto, nextGeneration.generation.start)
  return nextGeneration === undefined || root === null
    ? null
    : {
        generation: nextGeneration.generation,
        root,
        requiresNoLeader:
          nextGeneration.proof === 'proposed' && !isChainFull(nextGeneration.generation.start.base),
      }
}

function beginGeneration(step: Step, generation: ClusterGeneration, root: GenerationRoot): CommandAnswer {
  const { state } = step
  state.recover.drafts.clear()
  enterGeneration(step, generation, root)
  log(step, 'warn', 'era.begun', { era: root.id })

  const isStillMember = memberOf(root.first.plan, state.id) !== undefined
  const message = isStillMember
    ? `the cluster is recovered: cluster generation ${root.id.slice(0, 12)} has begun with plan ${root.first.index}`
    : `the cluster was recovered as generation ${root.id.slice(0, 12)}, but this node is not a member of it`
  return acceptedAnswer(
    message,
    isStillMember ? 'see `muster status`' : 'run `muster reset` here to let this machine join as a new node',
  )
}

export const recoverDeadlines = ({ recover }: NodeState): Deadline[] =>
  recover.pendingScans.map(({ until }) => ({ at: until, why: 'surveying who is left' }))
