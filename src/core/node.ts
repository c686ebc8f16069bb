/**
 * The core's entry point: `step(state, event) → effects`. The daemon and the simulator run the same function.
 *
 * A node passes through these stages:
 *   discovering   looks for enough machines to form a cluster, or for an existing cluster
 *   founding      waits until a quorum of machines has accepted one genesis (bootstrap.ts)
 *   joining       has a genesis, and asks a server for admission (joining.ts, admission.ts)
 *   meshing       is a member, and sets up WireGuard paths to all live peers (mesh-spec.ts)
 *   distributing  on a server, waits until its datastore member is a healthy voter (distribution.ts, permits.ts)
 *   ready         has reached the state that the plan specifies
 *   leaving       on a server, leaves the datastore and then the voters (server-replacement.ts)
 *   blocked       needs an operator; reports its status, but does not bootstrap, vote or join
 *
 * The host fsyncs `persist` before it runs any other effect, so no message depends on state that is not on disk.
 */

import { sameItems } from './base/codec.ts'
import type { Crypto } from './base/crypto.ts'
import { assertNever, type Millis, term } from './base/ids.ts'
import { type Deadline, log, NEVER, persist, type Step, send } from './base/step.ts'
import { MESH_CONNECT_TIMEOUT_MS } from './base/timing.ts'
import { bootstrapDeadlines, initialBootstrapState, tickBootstrap } from './bootstrap/bootstrap.ts'
import { initialJoiningState } from './bootstrap/joining.ts'
import { blocksBootstrap } from './bootstrap/refusal.ts'
import { tickServerLatency } from './bootstrap/server-latency.ts'
import { commandDeadlines, initialCommandState, submitCommand, tickCommands } from './command-routing.ts'
import { handleLeaderRecords } from './consensus/dht.ts'
import { beginReplication, handleLeaderDisconnect } from './consensus/election.ts'
import {
  handleNodeDisconnect,
  handleVoterConnect,
  heartbeatDeadlines,
  type LocalStatusBuilder,
  tickHeartbeats,
} from './consensus/heartbeats.ts'
import { farServers } from './consensus/latencies.ts'
import { isAnyPeerMeshUnreachable } from './consensus/mesh-paths.ts'
import { blockIfRemoved } from './consensus/removed.ts'
import { replicationDeadlines, tickReplication } from './consensus/replication.ts'
import { becomeLeaderless } from './consensus/roles.ts'
import {
  beginStaleDiskCheck,
  rememberSignatures,
  requestStaleDiskProof,
  staleDiskCheckDeadlines,
  tickStaleDiskCheck,
} from './consensus/stale-disk-check.ts'
import { committedOf, isMember, planOf } from './consensus/voters.ts'
import { distributionStatus, localRole } from './datastore/distribution.ts'
import { initialManifestState, manifestDeadlines, tickManifests } from './datastore/manifest-lease.ts'
import type { Effect, Event, NodeStart } from './events.ts'
import {
  failoverDeadlines,
  initialFailoverState,
  recordLostDirectPaths,
  tickFailover,
} from './failover/lost-machines.ts'
import { handleProbe, handleProbeResult } from './failover/witness.ts'
import { adoptMachine, blockIfForeign, storeHardware, tickClone } from './foreign-state.ts'
import { generationDeadlines, tickGenerations } from './generations/enter-generation.ts'
import { initialStateOfGeneration } from './generations/fresh-state.ts'
import { rootOnDisk } from './generations/generations.ts'
import {
  handleRecoverConfirmation,
  initialRecoverState,
  recoverDeadlines,
  startRecoveryScan,
  tickRecover,
} from './generations/recover.ts'
import { handleCloneFound, initialCloneState } from './gossip/clones.ts'
import {
  announceState,
  gossipDeadlines,
  handleConnected,
  initialGossipState,
  mayTakePartInBootstrap,
  renewRecord,
  tickGossip,
} from './gossip/gossip.ts'
import { isCompatibleMessage } from './gossip/release-compatibility.ts'
import {
  beginGuardedCommand,
  cancelGuardedCommand,
  guardedCommandDeadlines,
  recordGuardedCommandExit,
  recordGuardedCommandVerdict,
  rememberBoot,
  resumeGuardedCommand,
  tickGuardedCommand,
} from './guarded-commands/guarded-command.ts'
import { initialGuardedCommandState } from './guarded-commands/phase.ts'
import { emitHostSpecs } from './host-specs.ts'
import { announceRecovery, interceptRecoveryMessage, restrictEffectsInRecovery } from './in-recovery.ts'
import { tickLevelRaise } from './level-raise.ts'
import { lockResultReport } from './locks/lock-result.ts'
import { admissionDeadlines, tickAdmission } from './membership/admission.ts'
import { acceptsMessageFrom, disconnectRevoked, notifyRemoved, requestLeave } from './membership/departure.ts'
import { restoreDowntime } from './membership/downtime.ts'
import { NO_HARDWARE_IDS } from './membership/hardware-ids.ts'
import { initialSecretsState, secretDeadlines, tickSecrets } from './membership/secrets.ts'
import {
  initialMembershipState,
  membershipDeadlines,
  tickMembership,
} from './membership/server-replacement.ts'
import { initialOsState } from './os/os-phase.ts'
import { buildOsReport, reportedDownloadProgress } from './os/os-report.ts'
import { handleObservedOsState, osDeadlines, tickOsRolloutStep } from './os/os-rollout-step.ts'
import { signedLockResult } from './plan/change-schema.ts'
import { hasDamagedData } from './plan/datastore-alarms.ts'
import { computeGenesisId } from './plan/genesis.ts'
import { genesisRoot } from './plan/plan.ts'
import type { NodeStatusReport } from './protocol.ts'
import { handleMessage, recordPeerSeen } from './receive.ts'
import { appsWaitDeadlines, handleAppsStatus, tickAppsWait } from './rollouts/apps-wait.ts'
import { declineDeadlines, tickDecline } from './rollouts/decline.ts'
import { heldLockDeadlines, tickHeldLock } from './rollouts/held-lock.ts'
import { computeStage } from './rollouts/node-stage.ts'
import { tickPriorities } from './rollouts/priorities.ts'
import { initialRolloutStepTimes } from './rollouts/rollout-steps.ts'
import { tickServingSpec } from './rollouts/serving-spec.ts'
import { tickSelfRestart } from './self-restart.ts'
import { handleServingEvent, initialServingState, servingReport } from './serving/state.ts'
import { addressDeadlines, initialAddressState, tickAddress } from './shared-address/lease.ts'
import { freshDurable, type NodeState } from './state.ts'
import { problemDeadlines, tickProblems } from './status/problems.ts'
import { trackRestore } from './status/restore-status.ts'
import { initialSharedProblems } from './status/shared-problems.ts'
import { tickRolloutProgress } from './status/stalled-rollouts.ts'

/** Creates a node's state when the daemon starts, and returns it with the first effects. */
export function start(
  crypto: Crypto,
  now: Millis,
  startInfo: NodeStart,
): { state: NodeState; effects: Effect[] } {
  const state = initialNodeState(crypto, now, startInfo)
  const isNew = startInfo.durable === null && startInfo.damaged === null
  const step: Step = { now, crypto, state, effects: [], dirty: isNew }

  blockIfForeign(step, startInfo)
  blockIfRemoved(step)
  if (startInfo.damaged === null) rememberBoot(step)
  resumeGuardedCommand(step)

  log(step, 'info', 'node.started', { id: state.id, name: state.claim.name, version: state.version })
  if (state.durable.certified !== null) {
    becomeLeaderless(step, term(state.durable.certified.term))
    rememberSignatures(step, state.durable.certified)
    beginStaleDiskCheck(step)
    beginReplication(step, false)
  }
  return { state, effects: finishStep(step) }
}

function initialNodeState(crypto: Crypto, now: Millis, startInfo: NodeStart): NodeState {
  const durable = startInfo.durable ?? freshDurable(startInfo.fingerprint)
  const seed = crypto.hash(startInfo.entropy)

  return {
    id: startInfo.id,
    settings: startInfo.settings,
    session: seed.slice(0, 16),
    version: startInfo.version,
    architecture: startInfo.architecture ?? null,
    fingerprint: startInfo.fingerprint,
    hardwareIds: startInfo.hardwareIds ?? NO_HARDWARE_IDS,
    storedHardwareIds: durable.hardware ?? startInfo.storedHardwareIds ?? null,
    boot: startInfo.boot,
    wallOffsetMs: startInfo.wallMs - now,
    entropy: startInfo.entropy,
    derivedSecretCount: 0,
    jitter: Number.parseInt(seed.slice(16, 24), 16) || 1,
    claim: startInfo.claim,
    preference: startInfo.claim.serverPreference,
    addresses: [],
    endpoints: [],
    addressesText: '',
    durable,
    genesisId: durable.genesis === null ? null : computeGenesisId(crypto, durable.genesis.genesis),
    ...initialStateOfGeneration(now, rootOnDisk(crypto, durable)),
    blocked: null,
    shutdown: startInfo.shutdown ?? null,
    fallbackBoot: startInfo.fallbackBoot ?? null,
    links: new Map(),
    latencies: new Map(),
    lastSeen: new Map(),
    gossip: initialGossipState(now, durable.seq),
    bootstrap: {
      ...initialBootstrapState(now),
      problems: (startInfo.preflight ?? []).filter(blocksBootstrap),
    },
    recover: initialRecoverState(),
    joining: initialJoiningState(now),
    membership: initialMembershipState(now),
    downtime: restoreDowntime(now, startInfo.downtime ?? null, startInfo.wallMs),
    restoring: new Map(),
    commands: initialCommandState(),
    guardedCommand: initialGuardedCommandState(),
    lockQueue: new Map(),
    clones: initialCloneState(),
    sharedProblems: initialSharedProblems(now),
    secrets: initialSecretsState(now),
    rollouts: {
      settings: initialRolloutStepTimes(),
      image: initialRolloutStepTimes(),
      command: initialRolloutStepTimes(),
    },
    heartbeatChange: null,
    os: initialOsState(startInfo.reachedMembers ?? null),
    serving: initialServingState(startInfo.hasServingChecks === true),
    address: initialAddressState(now),
    manifests: initialManifestState(now),
    failover: initialFailoverState(),
    probing: null,
    appsWaits: new Map(),
    rolloutProgress: null,
    isDownloading: false,
    mesh: { up: false, peers: [], problems: [] },
    distribution: startInfo.distribution,
    meshUpAt: null,
    meshed: false,
    startedAt: now,
    lastSpecs: {
      meshBasis: [],
      mesh: '',
      distributionBasis: [],
      distribution: '',
      permittedRevision: null,
      os: '',
      guardedCommand: '',
      recordInputs: [],
      blockedPeers: '',
      network: '',
    },
    nextProblemCheckAt: now,
    problemSince: new Map(),
  }
}

/** Handles one event and returns the effects. `isBehind` is true if more events are already queued. */
export function step(
  crypto: Crypto,
  state: NodeState,
  now: Millis,
  event: Event,
  isBehind = false,
): Effect[] {
  const step: Step = { now, crypto, state, effects: [], isBehind, dirty: false }
  handleEvent(step, event)
  return finishStep(step)
}

function handleEvent(step: Step, event: Event): void {
  const { state, now } = step
  switch (event.kind) {
    case 'timer':
      return
    case 'message': {
      const { message } = event
      if (interceptRecoveryMessage(step, event.from, message)) return
      recordPeerSeen(step, event.from)
      if (isCompatibleMessage(state, event.from, message) && acceptsMessageFrom(step, event.from, message)) {
        handleMessage(step, event.from, message, buildLocalStatus)
      }
      return
    }
    case 'connected':
      state.links.set(event.peer, now)
      if (announceRecovery(step)) return
      recordPeerSeen(step, event.peer)
      // Forget the last status sent, so that the next heartbeat carries it in full.
      state.heartbeats.sentStatus = ''
      handleConnected(step, event.peer)
      handleVoterConnect(step, event.peer)
      requestStaleDiskProof(step, event.peer)
      notifyRemoved(step, event.peer)
      disconnectRevoked(step, event.peer)
      return
    case 'disconnected':
      handleNodeDisconnect(step, event.peer)
      state.links.delete(event.peer)
      handleLeaderDisconnect(step, event.peer)
      return
    case 'addresses':
      state.addresses = event.addresses
      state.endpoints = event.endpoints
      state.addressesText = `${event.addresses.join()} ${event.endpoints.join()}`
      state.claim = {
        ...state.claim,
        lanAddress: event.lanAddress,
        name: event.name ?? state.claim.name,
      }
      return
    case 'latencies':
      state.latencies = new Map(event.peers.map(({ id, ms }) => [id, ms]))
      return
    case 'probed':
      handleProbeResult(step, event)
      return
    case 'apps':
      handleAppsStatus(step, event)
      return
    case 'mesh':
      recordLostDirectPaths(step, event.observed)
      state.mesh = event.observed
      state.meshUpAt = event.observed.up ? (state.meshUpAt ?? now) : null
      return
    case 'distribution':
      state.distribution = event.observed
      return
    case 'address':
      state.address.observed = event.observed
      return
    case 'address.leave':
      state.address.isLeaving = true
      return
    case 'downloads':
      state.isDownloading = event.isAdvancing
      return
    case 'address.drain':
      state.address.isDraining = event.isDraining
      return
    case 'os':
      handleObservedOsState(step, event.observed)
      return
    case 'serving.baseline':
    case 'serving.drain':
    case 'serving.result':
    case 'serving.entry-point':
      handleServingEvent(state, event)
      return
    case 'preflight':
      state.bootstrap.problems = event.codes.filter(blocksBootstrap)
      return
    case 'leader-records':
      handleLeaderRecords(step, event.records)
      return
    case 'command':
      submitCommand(step, event)
      return
    case 'errand.begin':
      beginGuardedCommand(step, event)
      return
    case 'errand.wanted':
      state.guardedCommand.lastUse = { attempt: event.attempt, at: now }
      return
    case 'errand.cancel':
      cancelGuardedCommand(step, event)
      return
    case 'errand.verdict':
      recordGuardedCommandVerdict(step, event)
      return
    case 'errand.over':
      recordGuardedCommandExit(step, event)
      return
    case 'survey':
      startRecoveryScan(step, event)
      return
    case 'recover':
      handleRecoverConfirmation(step, event)
      return
    case 'shutdown':
      state.shutdown = event.hold
      return
    case 'leave':
      requestLeave(step)
      return
    case 'clone':
      handleCloneFound(step, event.address)
      return
    case 'adopt':
      adoptMachine(step)
      return
    default:
      assertNever(event)
  }
}

/**
 * Runs the periodic logic after each event. The event is handled first, so that a process that was paused sees its
 * queued messages before any timeout fires. The order matters, because each stage reads what earlier stages wrote:
 *
 *     stage               reads                               writes
 *     participation       the event                           whether this node takes part, and in which cluster
 *     replication         whether this node takes part        the leader, the committed plan
 *     lock holder         the leader, the plan                permits, and the signed result that releases the lock
 *     heartbeats          the signed result                   for a leader: its view of the cluster
 *     proposals           the leader's view                   for a leader: the next changes of the plan
 *     missing data        the leader, the plan                requests for secrets and admission
 *     host specs          the plan, the permits               the desired state of this machine's services
 *     manifests           the plan, the leader's heartbeats   which manifests k3s or k0s may see
 *     shared address      the voters, the permits             who has the shared address
 *     failover            the plan, peer liveness             which machines to mark as failed
 *     publishing          everything                          gossip, recovery reports and problems
 */
function finishStep(step: Step): Effect[] {
  tickParticipation(step)
  tickReplication(step)
  tickLockHolder(step)

  if (committedOf(step.state) !== null) tickHeartbeats(step, LOCAL_STATUS)
  proposeChanges(step)
  requestMissing(step)

  // Schedule the pod and network checks again. A single server commits plan changes immediately, so it may just have
  // begun its own update, and those checks must run before the update does.
  tickServingSpec(step)
  emitHostSpecs(step)
  tickManifests(step)
  tickAddress(step)
  tickFailover(step, (request) => handleProbe(step, step.state.id, request))

  publishState(step)
  storeHardware(step)

  if (step.dirty) step.effects.unshift({ kind: 'persist', durable: step.state.durable })
  return restrictEffectsInRecovery(step.state, step.effects)
}

function tickParticipation(step: Step): void {
  tickClone(step)
  // Update the server preference before bootstrap, so that peers know if this node's latency is too high.
  tickServerLatency(step)
  tickBootstrap(step)
  enterCluster(step)
  tickGenerations(step)
  // Start Raft once this server has finished checking that its disk was not restored from an old copy.
  if (tickStaleDiskCheck(step)) beginReplication(step, false)
}

function tickLockHolder(step: Step): void {
  tickSelfRestart(step)
  tickServingSpec(step)
  // Update the machine's health first, because the next calls use it to decide whether to release the disruption lock.
  tickOsRolloutStep(step)
  tickHeldLock(step)
  tickDecline(step)
  tickGuardedCommand(step)
}

/** Lets the leader propose plan changes. Rollouts come last, because they wait while another change is pending. */
function proposeChanges(step: Step): void {
  tickMembership(step)
  tickCommands(step)
  tickLevelRaise(step)
  tickAppsWait(step)
  tickPriorities(step)
  tickRolloutProgress(step)
}

function requestMissing(step: Step): void {
  tickSecrets(step)
  tickAdmission(step)
}

function publishState(step: Step): void {
  trackRestore(step)
  // Renew this node's gossip record first, so that the gossip round spreads the new version.
  publishRecordChanges(step)
  tickGossip(step)
  tickRecover(step)
  tickProblems(step)
}

/** Adopts the first plan once this node has a verified genesis, and starts Raft. */
function enterCluster(step: Step): void {
  const { state, crypto } = step
  const { genesis, certified: committed, founding: bootstrap } = state.durable
  const { hasAccepted } = state.bootstrap
  if (genesis === null || committed !== null || state.blocked !== null) return

  const genesisId = computeGenesisId(crypto, genesis.genesis)
  state.genesisId = genesisId
  state.root = genesisRoot(crypto, genesis.genesis, genesisId)
  persist(step, { certified: state.root.first })

  const isProposer = bootstrap.candidate === state.id && bootstrap.term === genesis.certificate.term
  log(step, 'info', isProposer ? 'cluster.founded' : 'cluster.joined', {
    genesis: genesisId,
    members: genesis.genesis.members.length,
    servers: genesis.genesis.voters.length,
  })
  if (isProposer) {
    for (const peer of state.links.keys()) send(step, peer, { kind: 'genesis.share', certified: genesis })
  }

  renewRecord(step)
  announceState(step)

  // The node that proposed the cluster starts the first election at once. If that node is an agent, the first server
  // does.
  const startsFirstElection = genesis.genesis.voters.includes(bootstrap.candidate ?? state.id)
    ? isProposer
    : genesis.genesis.voters[0] === state.id
  // Before voting, check with the peers that this node's disk was not restored from an old copy. That is unnecessary if
  // this daemon process has just helped to form the cluster.
  if (!hasAccepted) beginStaleDiskCheck(step)
  beginReplication(step, startsFirstElection)
}

function publishRecordChanges(step: Step): void {
  const { state } = step
  const { lastSpecs: lastSent } = state
  if (!state.meshed && isMeshedNow(step)) {
    state.meshed = true
    log(step, 'info', 'mesh.up', { peers: state.mesh.peers.length })
  }

  const { lanAddress, name } = state.claim
  const { dataPresent } = state.distribution
  const recordInputs = [
    state.genesisId,
    dataPresent,
    mayTakePartInBootstrap(state),
    state.addressesText,
    lanAddress,
    name,
  ]
  if (sameItems(lastSent.recordInputs, recordInputs)) return

  lastSent.recordInputs = recordInputs
  renewRecord(step)
}

function isMeshedNow(step: Step): boolean {
  const { state, now } = step
  if (!isMember(state) || state.meshUpAt === null) return false
  return now >= state.meshUpAt + MESH_CONNECT_TIMEOUT_MS || !isAnyPeerMeshUnreachable(state, now)
}

function buildLocalStatus(step: Step): NodeStatusReport {
  const { state, now } = step
  const { outcome, decline, landing, ran } = lockResultReport(state)
  const farServerLatencies = farServers(state)
  const osStatus = buildOsReport(state, now)
  const serving = servingReport(state)
  const { unready } = state.distribution

  return {
    stage: computeStage(state, now),
    ...(unready && { unready }),
    mesh: state.mesh.up,
    ...(state.architecture !== null && { architecture: state.architecture }),
    datastore: localRole(state) === 'server' ? localDatastoreStatus(state) : null,
    distribution: distributionStatus(state),
    ...(state.isDownloading && { downloading: true }),
    outcome,
    decline,
    os: osStatus && { ...osStatus, fetched: reportedDownloadProgress(osStatus, planOf(state)), landing },
    slotless: state.os.hasNoSlots,
    ran,
    unguarded: state.durable.boot?.unguarded ?? null,
    ...(farServerLatencies.length === 0 ? {} : { far: farServerLatencies }),
    ...(serving && { serving }),
  }
}

function localDatastoreStatus({ distribution }: NodeState): NodeStatusReport['datastore'] {
  const { running, version, healthy, members, problems } = distribution
  if (!healthy && hasDamagedData(problems)) return { version: null, healthy, members: [], damaged: true }
  return running ? { version, healthy, members: members.slice(0, 16).map((member) => ({ ...member })) } : null
}

const LOCAL_STATUS: LocalStatusBuilder = {
  buildFull: buildLocalStatus,
  buildUrgent: (step) => {
    const { result } = step.state.locks
    const stage = computeStage(step.state, step.now)
    return result === null ? stage : `${stage} ${result.kind} ${signedLockResult(result).attempt}`
  },
}

/** Returns the earliest time at which the core needs a `timer` event. */
export function nextDeadline(state: NodeState, now: Millis): Deadline {
  let earliest: Deadline = { at: NEVER, why: 'nothing' }
  for (const deadlinesOf of DEADLINE_SOURCES) {
    for (const deadline of deadlinesOf(state, now)) if (deadline.at < earliest.at) earliest = deadline
  }
  return earliest
}

const DEADLINE_SOURCES: readonly ((state: NodeState, now: Millis) => readonly Deadline[])[] = [
  gossipDeadlines,
  bootstrapDeadlines,
  replicationDeadlines,
  heartbeatDeadlines,
  heldLockDeadlines,
  declineDeadlines,
  staleDiskCheckDeadlines,
  secretDeadlines,
  admissionDeadlines,
  membershipDeadlines,
  commandDeadlines,
  generationDeadlines,
  recoverDeadlines,
  osDeadlines,
  guardedCommandDeadlines,
  manifestDeadlines,
  addressDeadlines,
  failoverDeadlines,
  appsWaitDeadlines,
  problemDeadlines,
]
