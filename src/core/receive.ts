/** Dispatches each message from a peer to its handler. */
import { assertNever, type NodeId } from './base/ids.ts'
import { type Step, send } from './base/step.ts'
import { RECORDS_MAX } from './base/timing.ts'
import {
  handleAccepted,
  handlePrepare,
  handlePromise,
  handlePropose,
  handleRefused,
} from './bootstrap/bootstrap.ts'
import {
  considerGenesis,
  considerRecord,
  handleGenesisPull,
  handleGenesisShare,
} from './bootstrap/joining.ts'
import { handleCommand, handleCommandAnswer, handleLeave } from './command-routing.ts'
import { handleTransfer, handleVote, handleVoteRequest } from './consensus/election.ts'
import {
  handleHeartbeatAnswer,
  handleLeaderHeartbeat,
  handleMemberHeartbeat,
} from './consensus/heartbeats.ts'
import { handlePlanPatch, handlePlanPull, handlePlanShare, pullPlanIfNewer } from './consensus/plan-sync.ts'
import { handleAppend, handleAppended, handleCommit } from './consensus/replication.ts'
import { handleStaleDiskAnswer, handleStaleDiskQuery } from './consensus/stale-disk-check.ts'
import { checkTerm } from './consensus/terms.ts'
import { committedOf, generationOf } from './consensus/voters.ts'
import { handleProbeAnswer } from './failover/lost-machines.ts'
import { handleProbe } from './failover/witness.ts'
import { handleGenerationShare } from './generations/enter-generation.ts'
import { handleGenerationPull, handlePeerGeneration } from './generations/generations.ts'
import { handleScanAnswer, handleScanQuery } from './generations/recover.ts'
import { handleDigest, handleInventory, handleRecords, handleSummary } from './gossip/gossip.ts'
import { handlePermit, handlePermitRequest } from './locks/permits.ts'
import { handleJoin, handleJoinAnswer } from './membership/admission.ts'
import { handleSecret, handleSecretRequest } from './membership/secrets.ts'
import type { Message, MessageOf, NodeStatusReport } from './protocol.ts'
import { handleAddressAnswer, handleAddressRelease, handleAddressRequest } from './shared-address/lease.ts'
import { handleSharedProblem } from './status/shared-problems.ts'

/**
 * Records when a peer was last seen. The map is bounded by evicting non-members, because anyone with the token can
 * create any number of peer IDs.
 */
export function recordPeerSeen(step: Step, from: NodeId): void {
  const { lastSeen, links, durable } = step.state
  if (!lastSeen.has(from) && lastSeen.size >= RECORDS_MAX) {
    const memberIds = new Set(durable.certified?.plan.members.map((member) => member.id))
    for (const id of lastSeen.keys()) if (!memberIds.has(id) && !links.has(id)) lastSeen.delete(id)
  }

  lastSeen.set(from, step.now)
}

export function handleMessage(
  step: Step,
  from: NodeId,
  message: Message,
  buildLocalStatus: (step: Step) => NodeStatusReport,
): void {
  if (!checkTerm(step, from, message)) return

  switch (message.kind) {
    case 'digest':
      if (message.genesis !== null) considerGenesis(step, from, message.genesis)
      compareGeneration(step, from, message)
      handleDigest(step, from, message)
      return
    case 'inventory':
      handleInventory(step, from, message)
      return
    case 'summary':
      handleSummary(step, from, message)
      return
    case 'records':
      for (const record of handleRecords(step, from, message)) considerRecord(step, from, record)
      return
    case 'prepare':
      handlePrepare(step, from, message)
      return
    case 'promise':
      handlePromise(step, from, message)
      return
    case 'founding.refused':
      handleRefused(step, from, message)
      if (message.reason === 'formed') send(step, from, { kind: 'genesis.pull' })
      return
    case 'propose':
      handlePropose(step, from, message)
      return
    case 'accepted':
      handleAccepted(step, from, message)
      return
    case 'genesis.pull':
      handleGenesisPull(step, from)
      return
    case 'genesis.share':
      handleGenesisShare(step, from, message)
      return
    case 'poll':
      handleVoteRequest(step, from, message)
      return
    case 'poll.answer':
      handleVote(step, from, message)
      return
    case 'offer':
      handleAppend(step, from, message)
      return
    case 'signed':
      handleAppended(step, from, message)
      return
    case 'certify':
      handleCommit(step, from, message)
      return
    case 'resign':
      handleTransfer(step, from, message)
      return
    case 'plan.pull':
      handlePlanPull(step, from, message)
      return
    case 'plan.share':
      if (isOfAnotherGeneration(step, message)) handlePeerGeneration(step, from, message.certified.plan.era)
      else handlePlanShare(step, from, message)
      return
    case 'plan.patch':
      handlePlanPatch(step, from, message)
      return
    case 'era.pull':
      handleGenerationPull(step, from, message)
      return
    case 'era.share':
      handleGenerationShare(step, from, message)
      return
    case 'survey':
      handleScanQuery(step, from, message)
      return
    case 'survey.word':
      handleScanAnswer(step, from, message)
      return
    case 'lead':
      handleLeaderHeartbeat(step, from, message, buildLocalStatus(step))
      return
    case 'beat':
      handleMemberHeartbeat(step, from, message)
      return
    case 'beat.answer':
      handleHeartbeatAnswer(step, from, message)
      return
    case 'address.ask':
      handleAddressRequest(step, from, message)
      return
    case 'address.answer':
      handleAddressAnswer(step, from, message)
      return
    case 'address.release':
      handleAddressRelease(step, from, message)
      return
    case 'probe':
      handleProbe(step, from, message)
      return
    case 'probe.answer':
      handleProbeAnswer(step, from, message)
      return
    case 'join':
      handleJoin(step, from, message)
      return
    case 'join.answer':
      handleJoinAnswer(step, from, message)
      return
    case 'recall':
      handleStaleDiskQuery(step, from, message)
      return
    case 'recalled':
      handleStaleDiskAnswer(step, from, message)
      return
    case 'command':
      handleCommand(step, from, message)
      return
    case 'command.answer':
      handleCommandAnswer(step, from, message)
      return
    case 'trouble':
      handleSharedProblem(step, from, message)
      return
    case 'leave':
      handleLeave(step, from, message)
      return
    case 'permit.ask':
      handlePermitRequest(step, from, message)
      return
    case 'permit':
      handlePermit(step, from, message)
      return
    case 'secret.ask':
      handleSecretRequest(step, from, message)
      return
    case 'secret':
      handleSecret(step, from, message)
      return
    default:
      assertNever(message)
  }
}

const isOfAnotherGeneration = ({ state }: Step, { certified: committed }: MessageOf<'plan.share'>): boolean =>
  committedOf(state) !== null && committed.plan.era !== generationOf(state)

/**
 * Compares the cluster generation (`era`) in a peer's gossip digest with this node's, and pulls the peer's plan if it
 * is newer. The first generation has the ID of the genesis.
 */
function compareGeneration(
  step: Step,
  from: NodeId,
  { genesis, era: generationId, plan }: MessageOf<'digest'>,
): void {
  const { genesisId } = step.state
  const committed = committedOf(step.state)
  if (committed === null || genesis === null || genesis !== genesisId) return

  const peerGenerationId = generationId ?? genesis
  handlePeerGeneration(step, from, peerGenerationId)
  if (peerGenerationId === committed.plan.era && plan !== null) pullPlanIfNewer(step, from, plan.index)
}
