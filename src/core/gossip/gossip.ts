/**
 * Spreads each node's self-description (record) by push-pull gossip. Peers first compare one hash of all records.
 *
 * The exchange narrows down the difference in steps: `digest` carries that hash, `summary` one hash per bucket,
 * `inventory` the sequence number of each record, and `records` the records. `parts` lists buckets or their hashes, and
 * `pull` asks the receiver to answer with its own state if that is needed.
 */

import { setBounded } from '../base/bounded-map.ts'
import { sameItems, sortedBy } from '../base/codec.ts'
import { compareText, type Millis, millis, type NodeId, term } from '../base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../base/levels.ts'
import { type NodeRecord, type SignedRecord, signRecord, verifyRecord } from '../base/record.ts'
import {
  type Deadline,
  deadlineAfter,
  jitter,
  log,
  logRejectedMessage,
  persist,
  type Step,
  send,
  sendAll,
} from '../base/step.ts'
import {
  BOOTSTRAP_GOSSIP_INTERVAL_MS,
  FORMED_GOSSIP_INTERVAL_MS,
  FORMED_RECORD_RENEW_INTERVAL_MS,
  GOSSIP_FANOUT,
  GOSSIP_SAMPLING_MIN_NODES,
  IDLE_GOSSIP_INTERVAL_MS,
  LARGE_CLUSTER_MIN_MEMBERS,
  PUSH_PEERS_MAX,
  RECORD_RENEW_INTERVAL_MS,
  RECORD_REQUEST_INTERVAL_MS,
  RECORD_SEQ_BLOCK_SIZE,
  RECORD_TTL_MS,
  RECORDS_MAX,
  RECORDS_PER_ANSWER,
  RECORDS_PER_MESSAGE,
  RESTARTED_PEER_CHECK_WINDOW_MS,
  RESTARTED_PEERS_CHECKED_MAX,
  STABLE_DISCOVERY_WINDOW_MS,
  TIMER_SLACK_MS,
} from '../base/timing.ts'
import { nodeRank } from '../plan/genesis.ts'
import { memberOf } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { clonedBlock, recordSupersededSession } from './clones.ts'
import {
  addToBucket,
  bucketDigest,
  bucketOf,
  buildInventory,
  listSeqs,
  recordsDigest,
} from './record-store.ts'
import type { GossipState, KnownRecord } from './state.ts'

export const initialGossipState = (now: Millis, seq: number): GossipState => ({
  records: new Map(),
  seq,
  renewAt: now,
  nextRoundAt: now,
  recordsRequestedAt: millis(0),
  changes: 0,
  digest: null,
  buckets: null,
  endpointChanges: 0,
  suspectedCloneSession: null,
  newcomerAt: now,
  restartSeenAt: new Map(),
})

export const recordOf = (state: NodeState, id: NodeId): NodeRecord | undefined =>
  state.gossip.records.get(id)?.signed.record

/** Returns the gossip records of the nodes that are present, sorted by node ID. */
export const presentRecords = (state: NodeState, now: Millis): NodeRecord[] =>
  sortedBy(state.gossip.records.values(), ({ signed }) => signed.record.id)
    .filter((knownRecord) => isNodePresent(state, knownRecord, now))
    .map(({ signed }) => signed.record)

/** A connected peer counts even if its record is stale, because members of a large cluster rarely renew records. */
export const isNodePresent = (state: NodeState, knownRecord: KnownRecord, now: Millis): boolean =>
  isRecordFresh(state, knownRecord, now) || state.links.has(knownRecord.signed.record.id)

export const isRecordFresh = (state: NodeState, { signed, advancedAt }: KnownRecord, now: Millis): boolean =>
  signed.record.id === state.id ||
  now - advancedAt < (signed.record.founding ? discoverySlowdown(state) : 1) * RECORD_TTL_MS

const DISCOVERY_SLOWDOWN_MAX = 8

/**
 * Returns the factor by which machines without a cluster renew their records less often, and keep them for longer. Every
 * machine verifies every renewal, which would otherwise leave overloaded machines no time to form the cluster.
 */
const discoverySlowdown = ({ genesisId, gossip }: NodeState): number =>
  genesisId === null
    ? Math.min(1 + Math.floor(gossip.records.size / LARGE_CLUSTER_MIN_MEMBERS), DISCOVERY_SLOWDOWN_MAX)
    : 1

/** Signs a new version of this node's gossip record, and sends it to the peers. */
export function renewRecord(step: Step): void {
  const { state } = step
  const { gossip } = state
  gossip.seq += 1
  // Reserve sequence numbers on disk before using them, so that a restart never signs a number twice.
  if (gossip.seq > state.durable.seq) persist(step, { seq: gossip.seq + RECORD_SEQ_BLOCK_SIZE })

  const signed = signRecord(step.crypto, {
    id: state.id,
    seq: gossip.seq,
    session: state.session,
    network: state.settings.networkId,
    expect: state.settings.expect,
    genesis: state.genesisId,
    pin: state.settings.pin,
    datastore: state.distribution.dataPresent,
    founding: mayTakePartInBootstrap(state),
    claim: state.claim,
    addresses: [...state.addresses],
    endpoints: [...state.endpoints],
    version: state.version,
    rules: MAX_FORMAT_LEVEL,
  })

  storeRecord(step, signed)
  gossip.renewAt = deadlineAfter(step, renewalIntervalMs(step))
  sendAll(step, samplePeers(state, PUSH_PEERS_MAX), { kind: 'records', records: [signed] })
}

/**
 * Returns how often this node renews its gossip record. The interval is short while any node is looking for a cluster,
 * because such a node relies on renewals to tell which peers are alive.
 */
function renewalIntervalMs(step: Step): number {
  const { state, now } = step
  if (state.genesisId === null) {
    return (mayTakePartInBootstrap(state) ? discoverySlowdown(state) : 1) * RECORD_RENEW_INTERVAL_MS
  }

  let isAnyNodeSearching = false
  for (const { signed, advancedAt } of state.gossip.records.values()) {
    if (signed.record.genesis !== state.genesisId && now - advancedAt < RECORD_TTL_MS) {
      isAnyNodeSearching = true
    }
  }

  return isAnyNodeSearching
    ? gossipSlowdownFactor(state, GOSSIP_SAMPLING_MIN_NODES) * RECORD_RENEW_INTERVAL_MS
    : gossipSlowdownFactor(state, LARGE_CLUSTER_MIN_MEMBERS) * FORMED_RECORD_RENEW_INTERVAL_MS
}

/**
 * Returns the factor by which gossip is slowed down in a large cluster: the cluster size divided by `members`, rounded
 * up.
 */
export const gossipSlowdownFactor = ({ durable }: NodeState, members: number): number =>
  Math.max(1, Math.ceil((durable.certified?.plan.members.length ?? 0) / members))

/** Whether this node can take part in bootstrap, judging only by its local state. */
export function mayTakePartInBootstrap(state: NodeState): boolean {
  return (
    state.blocked === null &&
    state.bootstrap.problems.length === 0 &&
    state.genesisId === null &&
    state.settings.pin === null &&
    !state.distribution.dataPresent
  )
}

export function handleConnected(step: Step, peer: NodeId): void {
  const { gossip, id, staleDiskCheck: diskCheck } = step.state
  const localRecord = gossip.records.get(id)
  if (localRecord !== undefined) {
    // A restarted server asks the peer which addresses it had before, and only then announces its new addresses. If a
    // machine with the same node key still answers at the old addresses, this server is a clone.
    if (diskCheck.until !== null) {
      send(step, peer, { kind: 'inventory', seqs: [], parts: [bucketOf(localRecord.rank)], pull: false })
    }
    send(step, peer, { kind: 'records', records: [localRecord.signed] })
  }

  // Start a gossip exchange with the newly connected peer. In larger clusters only the node with the lower ID starts
  // it, so that the same data is not exchanged twice.
  if (gossip.records.size < GOSSIP_SAMPLING_MIN_NODES || id < peer) sendDigest(step, peer, true)
}

export function handleDigest(step: Step, from: NodeId, message: MessageOf<'digest'>): void {
  const { state } = step
  if (message.records !== recordsDigest(step)) {
    const { buckets } = state.gossip
    if (buckets === null) requestRecords(step, from, null, true)
    else send(step, from, { kind: 'summary', parts: buckets.map((bucket) => bucketDigest(step, bucket)) })
  } else if (message.pull && isPeerBehind(state, message)) {
    sendDigest(step, from, false)
  }
}

/** Requests missing gossip records. Larger networks rate-limit this, because every peer would send the same records. */
function requestRecords(step: Step, peer: NodeId, buckets: number[] | null, pull: boolean): void {
  const { gossip } = step.state
  if (
    gossip.records.size >= GOSSIP_SAMPLING_MIN_NODES &&
    step.now - gossip.recordsRequestedAt < RECORD_REQUEST_INTERVAL_MS
  ) {
    return
  }
  gossip.recordsRequestedAt = step.now
  send(step, peer, { kind: 'inventory', seqs: buildInventory(step.state, buckets), parts: buckets, pull })
}

function isPeerBehind(state: NodeState, message: MessageOf<'digest'>): boolean {
  const index = state.durable.certified?.index ?? -1
  return message.genesis !== state.genesisId || (message.plan?.index ?? -1) < index
}

/**
 * Compares a peer's per-bucket hashes of gossip records with the local ones, and requests the buckets that differ. A
 * node with too few records to use buckets compares all records.
 */
export function handleSummary(step: Step, from: NodeId, message: MessageOf<'summary'>): void {
  const { state } = step
  const localBuckets = state.gossip.buckets
  if (localBuckets === null) {
    requestRecords(step, from, null, true)
    return
  }

  const buckets = localBuckets.flatMap((bucket, i) =>
    message.parts[i] === bucketDigest(step, bucket) ? [] : i,
  )
  if (buckets.length > 0) requestRecords(step, from, buckets, true)
}

export function handleInventory(step: Step, from: NodeId, message: MessageOf<'inventory'>): void {
  const { state } = step
  const { parts: buckets } = message
  const peerSeqs = new Map(message.seqs)
  const newerRecords = listSeqs(state, buckets)
    .filter(([id, seq]) => seq > (peerSeqs.get(id) ?? -1))
    .sort(([a], [b]) => compareText(a, b))
    .flatMap(([id]) => state.gossip.records.get(id)?.signed ?? [])

  const recordsToSend =
    newerRecords.length <= RECORDS_PER_ANSWER
      ? newerRecords
      : sampleItems(state, newerRecords, RECORDS_PER_ANSWER)
  for (let i = 0; i < recordsToSend.length; i += RECORDS_PER_MESSAGE) {
    send(step, from, { kind: 'records', records: recordsToSend.slice(i, i + RECORDS_PER_MESSAGE) })
  }

  const isLocalBehind = message.seqs.some(([id, seq]) => seq > (recordOf(state, id)?.seq ?? -1))
  if (message.pull && isLocalBehind) requestRecords(step, from, buckets, false)
}

/** Stores the valid records that are newer than the local copies, and returns them. */
export function handleRecords(step: Step, from: NodeId, message: MessageOf<'records'>): NodeRecord[] {
  const { state } = step
  const { gossip } = state
  const newRecords: NodeRecord[] = []
  for (const signed of message.records) {
    const { record } = signed
    const storedRecord = recordOf(state, record.id)
    if (storedRecord !== undefined && record.seq <= storedRecord.seq && record.id !== state.id) {
      const newerRecord = gossip.records.get(record.id)?.signed
      const isOlderSession =
        record.session !== storedRecord.session && record.id === from && newerRecord !== undefined
      if (isOlderSession && verifyRecord(step.crypto, signed)) {
        recordSupersededSession(step, signed, newerRecord)
      }
      continue
    }

    if (record.network !== state.settings.networkId || !verifyRecord(step.crypto, signed)) {
      logRejectedMessage(step, from, 'record', 'not signed by the node that it names')
      continue
    }
    if (record.id === state.id) {
      handleRecordWithLocalKey(step, record)
      continue
    }

    if (!storeRecord(step, signed)) continue
    newRecords.push(record)
  }

  // A full batch means that the peer probably has more gossip records, so start the next gossip round soon.
  if (message.records.length === RECORDS_PER_MESSAGE && newRecords.length > 0) {
    gossip.nextRoundAt = millis(Math.min(gossip.nextRoundAt, step.now + BOOTSTRAP_GOSSIP_INTERVAL_MS))
  }
  return newRecords
}

/**
 * Handles a gossip record that another daemon process signed with this node's key. Normally the record is from before a
 * restart, and this node publishes a newer one. If the other process then publishes again, it is a running clone.
 */
function handleRecordWithLocalKey(step: Step, record: NodeRecord): void {
  const { state } = step
  const { gossip } = state
  if (record.session === state.session) return

  // This gossip record has this node's key, but comes from another daemon process. Dial those of its addresses that are
  // not this machine's: a machine that answers there with the same key is a clone.
  const foreignAddresses = record.addresses.filter((address) => !state.addresses.includes(address))
  if (foreignAddresses.length > 0) {
    step.effects.push({ kind: 'dial', peer: state.id, addresses: foreignAddresses })
    state.clones.formerAddresses ??= { addresses: foreignAddresses, at: step.now }
  }

  if (record.seq < gossip.seq) return
  if (gossip.suspectedCloneSession === record.session && state.blocked === null) {
    state.blocked = clonedBlock(`another machine runs with this node’s identity (${state.id})`)
    log(step, 'warn', 'node.cloned')
  }

  gossip.suspectedCloneSession = record.session
  gossip.seq = record.seq
  renewRecord(step)
}

/** Stores a verified record. Returns false if the store is full. */
function storeRecord(step: Step, signed: SignedRecord): boolean {
  const { gossip, durable, settings } = step.state
  const { id } = signed.record
  const previous = gossip.records.get(id)
  if (previous === undefined) {
    if (gossip.records.size >= RECORDS_MAX && !evictNonMember(step)) return false
    gossip.newcomerAt = step.now
    if (step.state.genesisId === null && gossip.buckets !== null) {
      gossip.nextRoundAt = millis(Math.min(gossip.nextRoundAt, step.now + BOOTSTRAP_GOSSIP_INTERVAL_MS))
    }
    if (id !== step.state.id && durable.certified === null) {
      log(step, 'info', 'node.found', { id, name: signed.record.claim.name })
    }
  }

  // Announce this cluster promptly to a new or returning machine, before that machine forms a cluster of its own.
  const isNewOrReturning = previous === undefined || !isRecordFresh(step.state, previous, step.now)
  if (isNewOrReturning && step.state.genesisId !== null && signed.record.genesis === null) {
    const slowdown = gossipSlowdownFactor(step.state, GOSSIP_SAMPLING_MIN_NODES)
    // In a larger network, skip the announcement if one was sent recently, or at random so that only some nodes send
    // it.
    const skipsRenewal =
      (gossip.buckets !== null || slowdown > 1) &&
      (wasRenewedRecently(step) || jitter(step.state, slowdown) > 0)
    if (!skipsRenewal) gossip.renewAt = step.now
  }

  const rank = previous?.rank ?? nodeRank(step.crypto, settings.networkId, id)
  gossip.records.set(id, { signed, advancedAt: step.now, rank })
  gossip.digest = null
  gossip.changes += 1

  const previousRecord = previous?.signed.record
  const isNewSession = previousRecord?.session !== signed.record.session
  const hasMoved = isNewSession || !sameItems(previousRecord.endpoints, signed.record.endpoints)
  // Trigger an update of the WireGuard configuration if a cluster member has restarted or changed its endpoints.
  const plan = durable.certified?.plan
  if (hasMoved && plan !== undefined && memberOf(plan, id) !== undefined) gossip.endpointChanges += 1
  addToBucket(gossip, rank, signed)

  if (previousRecord !== undefined && isNewSession) checkForClone(step, id)
  return true
}

/**
 * Checks whether a peer that seems to have restarted was in fact cloned, by gossiping with it. If the original machine
 * is still running, it learns of its clone from this exchange.
 */
function checkForClone(step: Step, id: NodeId): void {
  const { state } = step
  const { gossip, links } = state
  // A peer that seems to have restarted may really be a second machine with a copy of its disk. To limit traffic, each
  // node decides at random whether to check for that, so that only a few nodes do.
  if (
    state.genesisId === null ||
    !links.has(id) ||
    jitter(state, links.size / GOSSIP_SAMPLING_MIN_NODES) > 0
  ) {
    return
  }

  const wasRecentlyQueried =
    step.now - (gossip.restartSeenAt.get(id) ?? -RECORD_REQUEST_INTERVAL_MS) < RECORD_REQUEST_INTERVAL_MS
  setBounded(gossip.restartSeenAt, id, step.now, RESTARTED_PEERS_CHECKED_MAX)
  gossip.nextRoundAt = millis(Math.min(gossip.nextRoundAt, step.now + FORMED_GOSSIP_INTERVAL_MS))
  if (!wasRecentlyQueried) sendDigest(step, id, true)
}

/** Whether this node has published its gossip record within the last renewal interval. */
function wasRenewedRecently({ state, now }: Step): boolean {
  const localRecord = state.gossip.records.get(state.id)
  return localRecord !== undefined && now - localRecord.advancedAt < RECORD_RENEW_INTERVAL_MS
}

/** Evicts the oldest gossip record of a non-member. Returns false if there is none. */
function evictNonMember(step: Step): boolean {
  const { gossip, durable, id: self } = step.state
  const memberIds = new Set(durable.certified?.plan.members.map((member) => member.id))

  let oldestId: NodeId | null = null
  let oldestAt = Number.POSITIVE_INFINITY
  for (const [id, knownRecord] of gossip.records) {
    if (id !== self && !memberIds.has(id) && knownRecord.advancedAt < oldestAt) {
      oldestId = id
      oldestAt = knownRecord.advancedAt
    }
  }
  if (oldestId === null) return false

  const bucket = gossip.buckets?.[bucketOf(gossip.records.get(oldestId)?.rank ?? '')]
  if (bucket !== undefined) {
    bucket.seqs.delete(oldestId)
    bucket.digest = null
  }
  gossip.records.delete(oldestId)
  return true
}

export function tickGossip(step: Step): void {
  const { state, now } = step
  const { gossip } = state
  if (now >= gossip.renewAt) renewRecord(step)
  if (now < gossip.nextRoundAt) return

  const isBootstrapping = state.genesisId === null
  const { restartSeenAt } = gossip
  for (const [id, seenAt] of restartSeenAt) {
    if (now - seenAt >= RESTARTED_PEER_CHECK_WINDOW_MS) restartSeenAt.delete(id)
  }
  const formedIntervalMs =
    restartSeenAt.size > 0 || gossip.buckets !== null ? FORMED_GOSSIP_INTERVAL_MS : IDLE_GOSSIP_INTERVAL_MS
  const intervalMs = isBootstrapping ? bootstrapGossipIntervalMs(step) : formedIntervalMs
  gossip.nextRoundAt = millis(now + intervalMs + jitter(state, intervalMs / 4))

  const restartedPeers = [...restartSeenAt.keys()].filter((id) => state.links.has(id))
  const peers = new Set([
    ...restartedPeers,
    ...samplePeers(state, isBootstrapping && gossip.buckets === null ? GOSSIP_FANOUT : 1),
  ])
  for (const peer of peers) sendDigest(step, peer, true)
}

/**
 * In a large network, some record has always just been renewed, so every round ends in a full exchange. Rounds are
 * therefore frequent only while they spread the news of a new machine.
 */
function bootstrapGossipIntervalMs({ state, now }: Step): number {
  const slowdown = discoverySlowdown(state)
  const hasNews = now - state.gossip.newcomerAt < STABLE_DISCOVERY_WINDOW_MS
  return (slowdown === 1 || hasNews ? 1 : 2 * slowdown) * BOOTSTRAP_GOSSIP_INTERVAL_MS
}

export function gossipDeadlines({ gossip, genesisId }: NodeState): Deadline[] {
  const slackMs = genesisId === null ? 0 : TIMER_SLACK_MS
  return [
    { at: millis(gossip.nextRoundAt + slackMs), why: 'gossip' },
    { at: millis(gossip.renewAt + slackMs), why: 'record renewal' },
  ]
}

/** Sends a digest of this node's state to some peers, so that they fetch what they are missing. */
export function announceState(step: Step, fanout: number = PUSH_PEERS_MAX): void {
  for (const peer of samplePeers(step.state, fanout)) sendDigest(step, peer, false)
}

function sendDigest(step: Step, peer: NodeId, pull: boolean): void {
  const { durable, genesisId, root } = step.state
  const plan = durable.certified
  send(step, peer, {
    kind: 'digest',
    records: recordsDigest(step),
    genesis: genesisId,
    plan: plan === null ? null : { term: term(plan.term), index: plan.index },
    // Until the first `muster recover`, the cluster generation ID equals the genesis ID, so send null instead of
    // repeating it.
    era: root === null || root.id === genesisId ? null : root.id,
    pull,
  })
}

const samplePeers = (state: NodeState, count: number): NodeId[] => {
  const peers = [...state.links.keys()]
  return peers.length <= count ? peers : sampleItems(state, peers, count)
}

/** Returns `count` consecutive items from a random offset, wrapping around at the end. */
function sampleItems<T>(state: NodeState, items: readonly T[], count: number): T[] {
  const offset = jitter(state, items.length)
  return [
    ...items.slice(offset, offset + count),
    ...items.slice(0, Math.max(0, offset + count - items.length)),
  ]
}
