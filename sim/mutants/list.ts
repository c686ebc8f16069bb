/**
 * All planted bugs of the cluster simulation. Bugs that the simulator cannot observe, such as permits that never expire,
 * are covered by the core's unit tests instead.
 */

import { absentAgentMutants } from './absent-agents.ts'
import { addressMutants } from './address.ts'
import { diskMutants } from './disks.ts'
import { drainMutants } from './drains.ts'
import { failoverMutants } from './failover.ts'
import { generationMutants } from './generations.ts'
import { guardedCommandMutants } from './guarded-commands.ts'
import { k3sMutants } from './k3s.ts'
import { levelMutants } from './levels.ts'
import { manifestMutants } from './manifests.ts'
import { membershipMutants } from './membership.ts'
import type { Mutant } from './mutant.ts'
import { osMutants } from './os.ts'
import { revokedKeyMutants } from './revoked-keys.ts'
import { sealedSettingMutants } from './sealed-settings.ts'
import { shutdownMutants } from './shutdowns.ts'
import { statusMutants } from './status.ts'

export const mutants: readonly Mutant[] = [
  // --- bootstrap
  {
    name: 'bootstrap: a promise is not persisted',
    file: 'bootstrap/bootstrap.ts',
    from: '  persist(step, { founding: { ...state.durable.founding, term: promisedTerm, candidate } })\n',
    to: '',
  },
  {
    name: 'bootstrap: a second candidate is promised the same term',
    file: 'bootstrap/bootstrap.ts',
    from: 'const isRetransmission = message.term === persisted.term && persisted.candidate === from',
    to: 'const isRetransmission = message.term === persisted.term',
  },
  {
    seedKind: 'racks',
    name: 'bootstrap: a rack forms as soon as the expected machines are present',
    file: 'bootstrap/extra-machines.ts',
    from: 'if (settleMs <= SHORT_SETTLE_THRESHOLD_MS) return 0',
    to: 'return 0',
  },
  {
    seedKind: 'racks',
    name: 'bootstrap: a rack forms without a majority of the known machines',
    file: 'bootstrap/extra-machines.ts',
    from: 'return Math.max(quorum, majority)',
    to: 'return quorum',
  },
  {
    name: 'bootstrap: the quorum is one too small',
    file: 'plan/genesis.ts',
    from: 'majorityOf(expect + toleratedExtraMachines(expect))',
    to: 'majorityOf(expect + toleratedExtraMachines(expect)) - 1',
    // The majority of the known machines would mask this bug.
    also: { file: 'bootstrap/extra-machines.ts', from: '(quorum, majority)', to: '(quorum, majority - 1)' },
  },
  {
    name: 'bootstrap: the quorum does not allow for an extra machine',
    file: 'plan/genesis.ts',
    from: '(expect === 1 ? 0 : 1)',
    to: '0',
  },
  {
    name: 'bootstrap: a candidate ignores what was accepted',
    file: 'bootstrap/bootstrap.ts',
    from: '  const highestProposal = highestAccepted(promises)\n  const adopted',
    to: '  const highestProposal = highestAccepted([])\n  const adopted',
  },
  {
    name: 'bootstrap: acceptors check nothing',
    schedule: 'bootstrap-a-promise-signature-is-not-checked',
    file: 'bootstrap/bootstrap.ts',
    from: '        : proposalError(step, proposal)\n    if (error',
    to: '        : null\n    if (error',
  },
  {
    name: 'bootstrap: acceptors check nothing and candidates ignore what was accepted',
    file: 'bootstrap/proposal.ts',
    from: 'function highestAccepted(\n  promises: Iterable<BootstrapPromise>,\n): { term: Term; genesis: Digest } | null {',
    to: 'function highestAccepted(promises: Iterable<BootstrapPromise>): { term: Term; genesis: Digest } | null {\n  return null\n',
  },
  {
    name: 'bootstrap: the lowest accepted genesis is adopted',
    file: 'bootstrap/proposal.ts',
    from: 'accepted.term > highest.term',
    to: 'accepted.term < highest.term',
  },
  {
    name: 'bootstrap: a value is accepted after a higher promise',
    file: 'bootstrap/bootstrap.ts',
    from: 'if (message.term < persisted.term || promisedToAnother) {',
    to: 'if (promisedToAnother) {',
  },
  {
    name: 'bootstrap: a candidate campaigns in its old term again',
    file: 'bootstrap/bootstrap.ts',
    from: 'term(durable.founding.term + 1)',
    to: 'term(Math.max(1, durable.founding.term))',
  },
  {
    name: 'bootstrap: a promise forgets what was accepted',
    schedule: 'bootstrap-a-candidate-ignores-what-was-accepted',
    file: 'bootstrap/bootstrap.ts',
    from: '      accepted === null || lastLayer === undefined\n',
    to: '      true || accepted === null || lastLayer === undefined\n',
  },
  {
    name: 'bootstrap: an acceptance is not persisted',
    file: 'bootstrap/bootstrap.ts',
    from: '  persist(step, { founding: { term: inTerm, candidate, accepted } })\n',
    to: '',
  },
  {
    name: 'bootstrap: nodes form a second cluster despite a known genesis',
    file: 'bootstrap/refusal.ts',
    from: 'if (!(isFormed || isOrphan) || !isNodePresent(state, knownRecord, now)) continue',
    to: 'continue',
  },
  {
    name: 'bootstrap: a candidate may campaign without a rate limit',
    file: 'bootstrap/candidates.ts',
    from: '  if (previous !== undefined && now < previous.lastAttemptAt + pauseMs) return false\n',
    to: '',
  },
  {
    name: 'bootstrap: a promise signature is not checked',
    file: 'bootstrap/proposal.ts',
    from: '    step.crypto.verify(promise.node, promiseStatement(settings.networkId, promise), promise.signature)',
    to: '    true',
  },
  {
    name: 'certificate: a genesis is accepted without a certificate',
    schedule: 'bootstrap-a-promise-signature-is-not-checked',
    file: 'plan/genesis.ts',
    from: 'return signers.size >= bootstrapQuorum(genesis.expect) ? digest(id) : null',
    to: 'return digest(id)',
  },
  {
    name: 'certificate: one signer counts many times',
    schedule: 'bootstrap-a-promise-signature-is-not-checked',
    file: 'plan/genesis.ts',
    from: 'return signers.size >= bootstrapQuorum(genesis.expect) ? digest(id) : null',
    to: 'return certificate.acceptances.length >= bootstrapQuorum(genesis.expect) ? digest(id) : null',
  },
  // --- replication
  {
    name: 'replication: a vote is not persisted',
    file: 'consensus/election.ts',
    from: '  if (voting.vote === null) persist(step, { voting: { ...voting, vote: from } })\n',
    to: '',
  },
  {
    name: 'replication: a vote goes to a candidate with an older log',
    file: 'consensus/election.ts',
    from: '    !isAfter(lastEntry(state), { term: message.lastTerm, index: message.lastIndex }) &&\n',
    to: '',
  },
  {
    name: 'replication: two votes in a term',
    file: 'consensus/election.ts',
    from: '(message.pre || voting.vote === null || voting.vote === from)',
    to: 'message.term > 0',
  },
  {
    name: 'replication: an entry is signed before it is on disk',
    file: 'consensus/replication.ts',
    from: '  persist(step, { voting: { ...state.durable.voting, accepted: entry } })\n',
    to: '',
  },
  {
    name: 'replication: a new leader drops its uncommitted entry',
    schedule: 'replication-a-vote-goes-to-a-candidate-with-an-older-log',
    file: 'consensus/replication.ts',
    from: '  const loggedChanges: PlanChange[] = [...(voting.accepted?.causes ?? [])]\n  let plan = voting.accepted?.plan ?? committed.plan',
    to: '  const loggedChanges: PlanChange[] = []\n  let plan = committed.plan',
  },
  {
    name: 'replication: a new leader reuses a log index that it signed',
    schedule: 'replication-a-vote-goes-to-a-candidate-with-an-older-log',
    file: 'consensus/replication.ts',
    from: 'Math.max(committed.index, voting.accepted?.index ?? 0, leadership.withdrawnIndex) + 1',
    to: 'committed.index + 1',
  },
  {
    name: 'replication: a minority counts as a quorum',
    file: 'plan/quorum.ts',
    from: 'count * 2 > total',
    to: 'count * 2 >= total - 1',
  },
  {
    name: 'replication: a new term keeps the old vote',
    schedule: 'replication-two-votes-in-a-term',
    file: 'consensus/roles.ts',
    from: 'persist(step, { voting: { ...state.durable.voting, term: newTerm, vote: null } })',
    to: 'persist(step, { voting: { ...state.durable.voting, term: newTerm } })',
  },
  {
    name: 'replication: a new term is not persisted',
    file: 'consensus/roles.ts',
    from: '  persist(step, { voting: { ...state.durable.voting, term: newTerm, vote: null } })\n',
    to: '  state.durable = { ...state.durable, voting: { ...state.durable.voting, term: newTerm, vote: null } }\n',
  },
  {
    name: 'replication: a leader of an old term is followed',
    file: 'consensus/terms.ts',
    from: '  if (claimedTerm < localTerm) {\n',
    to: "  if (message.kind !== 'poll' && message.kind !== 'poll.answer') return true\n  if (claimedTerm < localTerm) {\n",
    also: { from: 'return message.term >= leaderTerm &&', to: 'return' },
  },
  {
    name: 'replication: an older certified plan replaces a newer one',
    file: 'consensus/plan-sync.ts',
    from: '  if (committed.index < localPlan.index) return\n',
    to: '',
  },
  {
    name: 'replication: a stale leader is not notified of the higher term',
    file: 'consensus/terms.ts',
    from: "if (message.kind !== 'poll.answer') refuseVote",
    to: "if (message.kind === 'poll') refuseVote",
  },
  {
    name: 'replication: a leader keeps leading in a higher term',
    file: 'consensus/roles.ts',
    from: "  if (replication.leadership !== null) stepDown(step, 'a higher term')\n",
    to: '  if (replication.leadership !== null) return\n',
  },
  {
    name: 'replication: a vote counts for any term',
    file: 'consensus/terms.ts',
    from: 'message.granted) return claimedTerm === localTerm',
    to: 'message.granted) return true',
  },
  {
    name: 'replication: the leader counts signatures of another entry',
    file: 'consensus/replication.ts',
    from: '  if (message.term !== entry.term || message.index !== entry.index) return\n\n  const { signature }',
    to: '  const { signature }',
    also: { from: '!crypto.verify(from, entryStatement(step, entry), signature)', to: 'false' },
  },
  {
    name: 'certificate: a plan is accepted without a certificate',
    schedule: 'gossip-a-records-signature-is-not-checked',
    file: 'plan/plan.ts',
    from: 'voteOutcome(electorate, findValidSigners(',
    to: 'signatures.length > 0 || voteOutcome(electorate, findValidSigners(',
  },
  // --- addresses, names, admission
  {
    name: 'addresses: the counter is not incremented',
    file: 'plan/changes/admission.ts',
    from: '    nextAddress: plan.nextAddress + 1,',
    to: '    nextAddress: plan.nextAddress,',
  },
  {
    name: 'addresses: the first new member gets an address that is in use',
    file: 'plan/genesis.ts',
    from: 'nextAddress: FIRST_ADDRESS_NUMBER + members.length',
    to: 'nextAddress: FIRST_ADDRESS_NUMBER + members.length - 1',
  },
  {
    name: 'names: duplicate node names are not made unique',
    file: 'plan/node-names.ts',
    from: 'if (!takenNames.has(preferred)) return preferred',
    to: 'if (takenNames.size >= 0) return preferred',
  },
  {
    name: 'admission: a new member is admitted as a server',
    file: 'plan/changes/admission.ts',
    from: "    role: 'agent',",
    to: "    role: 'server',",
  },
  {
    name: 'admission: a member is admitted again',
    schedule: 'status-a-byzantine-voter-is-trusted-before-its-promotion-commits',
    file: 'plan/changes/admission.ts',
    from: "  if (memberOf(plan, record.id) !== undefined) return 'it is already a member'\n",
    to: '',
    also: {
      file: 'membership/admission.ts',
      from: '  if (memberOf(plan, from) !== undefined) {\n    const committed',
      to: '  if (memberOf(plan, from) !== undefined && state.links.size === 0) {\n    const committed',
    },
  },
  {
    name: 'admission: nobody is ever admitted',
    schedule: 'departed-removed-nodes-are-not-notified',
    file: 'membership/admission.ts',
    from: "      propose(step, { kind: 'admit', record: message.record })\n",
    to: '',
  },
  // --- locks, distribution
  {
    name: 'locks: no permit is needed',
    file: 'datastore/distribution.ts',
    from: 'if (lock === null || !isPermitted(state)) return',
    to: 'if (lock === null) return',
  },
  {
    name: 'locks: one permit is enough',
    file: 'locks/permits.ts',
    from: "voteOutcome(simpleConfig(plan.voters), lockState.permitRound.signers) !== 'won'",
    to: 'lockState.permitRound.signers.size === 0',
  },
  {
    name: 'distribution: a dead holder keeps its lock',
    file: 'rollouts/lock-deadline.ts',
    from: '  if (!blocksOtherJoins && now - heldSince.at < lockTimeoutMs(step, plan, lock)) return\n',
    to: '  if (!blocksOtherJoins && now - heldSince.at < lockTimeoutMs(step, plan, lock) * 1e6) return\n',
  },
  {
    name: 'distribution: a server that needs an operator keeps the lock',
    file: 'consensus/heartbeats.ts',
    from: 'isAlive(state, id, now) && !hasStaleStatus(state, id)',
    to: 'isAlive(state, id, now)',
  },
  {
    name: 'distribution: a member is told to join again',
    file: 'datastore/distribution.ts',
    from: "  if (datastore.members.includes(state.id)) return 'run'\n",
    to: '',
  },
  {
    name: 'distribution: an existing datastore is initialised again',
    file: 'datastore/distribution.ts',
    from: "  if (datastore.members.includes(state.id)) return 'run'\n",
    to: "  if (datastore.members.includes(state.id)) return 'initialise'\n",
  },
  {
    name: 'locks: an invalid lock result hides a valid one',
    file: 'locks/lock-result.ts',
    from: '    .find((result) => isValidLockResult(crypto, plan, result))\n',
    to: '    .at(0)\n',
  },
  {
    name: 'certified: the uncommitted changes of an entry are not proposed again',
    schedule: 'certified-receiving-a-plan-drops-a-newer-signed-entry',
    file: 'consensus/replication.ts',
    from: '  if (voting.accepted === null && (leadership.queue.length === 0 || isBatching(step, leadership))) return\n',
    to: '  if (leadership.queue.length === 0) return\n',
    also: {
      from: '  if (entry.causes.length === 0) return\n',
      to: '  if (entry.causes.length === 0 || voting.accepted !== null) return\n',
    },
  },
  {
    name: 'certified: receiving a plan drops a newer signed entry',
    file: 'consensus/plan-sync.ts',
    from: '  if (accepted === null || previous === null || !isAfter(accepted, committed)) return null\n',
    to: '  if (accepted !== null || previous !== null || !isAfter(committed, committed)) return null\n',
  },
  {
    name: 'recall: an intact disk is mistaken for an old copy',
    file: 'consensus/stale-disk-check.ts',
    from: ' || !isAfter(committed, positionAtStartup(state).last)',
    to: '',
  },
  {
    name: 'recall: a disk restored from an old copy is never detected',
    file: 'consensus/stale-disk-check.ts',
    from: '  if (hasStaleDisk(state)) return\n',
    to: '  if (hasStaleDisk(state) || forgotten.length > 0) return\n',
  },
  {
    name: 'recall: unreachable voters block the check forever',
    file: 'consensus/stale-disk-check.ts',
    from: 'isComplete || now >= diskCheck.until || state.blocked !== null',
    to: 'isComplete || state.blocked !== null',
  },
  {
    name: 'distribution: the plan allows a second datastore to be initialised',
    file: 'plan/changes/datastore.ts',
    from: '  if (plan.datastore.clusterId !== null || plan.datastore.remains !== null || !isServer(plan, node)) {\n',
    to: '  if (plan.datastore.remains !== null || !isServer(plan, node)) {\n',
    also: {
      file: 'datastore/datastore.ts',
      from: '(remains === null && clusterId !== null)',
      to: '(remains === null && plan.datastore.members.length >= 2)',
    },
  },
  {
    name: 'plans: a patch is applied without checking its base',
    file: 'consensus/plan-sync.ts',
    from: 'if (patch.base === computePlanHash(step.crypto, localPlan.plan)) {',
    to: 'if (patch.baseIndex <= localPlan.index) {',
    also: {
      from: 'if (!verifyCommittedPlan(crypto, root, committed)) {',
      to: 'if (false) {',
    },
  },
  ...k3sMutants,
  ...generationMutants,
  ...membershipMutants,
  ...osMutants,
  ...addressMutants,
  ...failoverMutants,
  ...drainMutants,
  ...levelMutants,
  ...shutdownMutants,
  ...manifestMutants,
  ...sealedSettingMutants,
  ...revokedKeyMutants,
  ...guardedCommandMutants,
  ...absentAgentMutants,
  ...statusMutants,
  ...diskMutants,
  // --- gossip, persistence
  {
    name: 'gossip: a record’s signature is not checked',
    file: 'gossip/gossip.ts',
    from: 'if (record.network !== state.settings.networkId || !verifyRecord(step.crypto, signed)) {',
    to: 'if (record.network !== state.settings.networkId) {',
  },
  {
    name: 'gossip: sequence numbers are not reserved',
    schedule: 'gossip-a-restarted-node-reuses-sequence-numbers',
    file: 'gossip/gossip.ts',
    from: '  if (gossip.seq > state.durable.seq) persist(step, { seq: gossip.seq + RECORD_SEQ_BLOCK_SIZE })\n',
    to: '',
  },
  {
    name: 'gossip: a restarted node reuses sequence numbers',
    file: 'node.ts',
    from: 'gossip: initialGossipState(now, durable.seq)',
    to: 'gossip: initialGossipState(now, 0)',
  },
  {
    name: 'persistence: effects do not wait for the disk write',
    schedule: 'replication-two-votes-in-a-term',
    file: 'node.ts',
    from: "  if (step.dirty) step.effects.unshift({ kind: 'persist', durable: step.state.durable })\n",
    to: "  if (step.dirty && step.now % 3 === 0) step.effects.unshift({ kind: 'persist', durable: step.state.durable })\n",
  },
  {
    name: 'determinism: the core uses unseeded randomness',
    file: 'base/step.ts',
    from: '  return state.jitter % Math.max(1, Math.floor(bound))',
    to: '  return Math.floor(Math.random() * Math.max(1, Math.floor(bound)))',
  },
]
