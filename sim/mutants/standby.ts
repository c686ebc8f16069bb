/** Planted bugs in volume failover. */
import type { SingleFault } from '../standby/single-faults.ts'
import type { Mutant } from './mutant.ts'

export interface StandbyMutant extends Mutant {
  /** The oracle that reports the bug, and the faults that reveal it. */
  readonly oracle: `rule ${40 | 41 | 42}` | 'status' | 'liveness'
  readonly faults: readonly SingleFault[]
}

const CORE = '../features/volumes/core'
const STANDBY = '../features/volumes/standby'
const JOB = '../features/volumes/backup-server/execute-request.ts'

export const standbyMutants: readonly StandbyMutant[] = [
  {
    name: 'standby: the standby takes over before the lease has ended',
    oracle: 'rule 40',
    faults: ['primary-cut-off'],
    file: `${CORE}/pairing.ts`,
    from: 'sinceGrantMs >= TAKEOVER_AFTER_MS',
    to: 'sinceGrantMs >= LEASE_MS - 5_000',
  },
  {
    name: 'standby: a restarted standby takes over at once',
    oracle: 'rule 40',
    faults: ['standby-restarts'],
    file: `${CORE}/pairing.ts`,
    from: 'sinceStartMs >= TAKEOVER_AFTER_START_MS',
    to: 'true',
  },
  {
    name: 'standby: the standby grants leases after it has taken over',
    oracle: 'rule 40',
    faults: ['primary-returns'],
    file: `${STANDBY}/grants.ts`,
    from: 'grant === undefined || grant.isTaken ||',
    to: 'grant === undefined ||',
  },
  {
    name: 'standby: the leader fails over although the standby has not answered',
    oracle: 'rule 40',
    faults: ['standby-hangs'],
    file: `${STANDBY}/coordinator.ts`,
    from: "return takeover === 'taken'\n",
    to: "return takeover === 'taken' || takeover === null\n",
  },
  {
    name: 'standby: a primary can end a pairing that is failing over',
    oracle: 'rule 40',
    faults: ['primary-returns'],
    file: `${STANDBY}/answer-sync.ts`,
    from: 'primary.id === from && move === null',
    to: 'primary.id === from',
    also: { from: 'volumes.some((volume) => reliesOnFence(volume, known))', to: 'false' },
  },
  {
    name: 'standby: a former primary removes its fence without setting its directory aside',
    oracle: 'rule 40',
    faults: ['primary-returns'],
    file: `${STANDBY}/paired-machine.ts`,
    from: 'for (const obsolete of outdated)',
    to: 'for (const obsolete of [])',
  },
  {
    name: 'standby: a primary removes its fence when the daemon starts',
    oracle: 'rule 40',
    faults: ['primary-restarts'],
    file: `${STANDBY}/paired-machine.ts`,
    from: 'for (const tenure of options.tenures.initial) this.#startPrimary(tenure)',
    to: 'for (const id of options.fence.list()) void options.fence.release(id)',
  },
  {
    name: 'standby: a pairing of an earlier datastore epoch fails over',
    oracle: 'rule 41',
    faults: ['pairing-returns'],
    file: `${CORE}/pairing-actions.ts`,
    from: 'pairing.epoch < facts.epoch ||',
    to: '',
    also: { file: JOB, from: 'pairing.epoch !== server.placements.epoch() ||', to: '' },
  },
  {
    name: 'standby: the standby takes over with an outdated copy',
    oracle: 'rule 41',
    faults: ['copy-outdated'],
    file: `${CORE}/pairing.ts`,
    from: "return isCurrent ? 'taken' : 'outdated'",
    to: "return 'taken'",
  },
  {
    name: 'standby: the primary calls a copy current for too long',
    oracle: 'rule 41',
    faults: ['copy-outdated'],
    file: `${STANDBY}/primary.ts`,
    from: '<= COPY_AGE_MAX_MS',
    to: '<= COPY_AGE_MAX_MS + COPY_INTERVAL_MS',
  },
  {
    name: 'standby: an outdated copy is not set aside when the primary stays away',
    oracle: 'rule 41',
    faults: ['copy-outdated'],
    file: `${STANDBY}/paired-machine.ts`,
    from: 'isPrimaryAlive ? [] : pathsOf(pairing)',
    to: '[]',
  },
  {
    name: 'standby: a failover deletes the former directory like a handover',
    oracle: 'rule 41',
    faults: ['primary-cut-off'],
    file: `${STANDBY}/paired-machine.ts`,
    from: 'await fence.evict(id, [obsolete.path], async () => {',
    to: 'await fence.evict(id, [obsolete.path], async () => { await fence.release(id); await this.#options.copies.keepAsSeed(obsolete.path, false)',
  },
  {
    name: 'standby: an interrupted handover of two claims becomes a failover',
    oracle: 'rule 41',
    faults: ['lost-in-handover'],
    file: `${CORE}/pairing.ts`,
    from: "move === 'handover' && volumes.length > 1",
    to: 'false',
  },
  {
    name: 'standby: a handover does not send the last writes',
    oracle: 'rule 42',
    faults: ['planned-drain'],
    file: `${STANDBY}/paired-machine.ts`,
    from: 'await primary.flush(isWholeSet ? pathsOf(primary.pairing) : [path], signal)',
    to: '',
  },
  {
    name: 'standby: a handover goes on after its last copy has failed',
    oracle: 'rule 42',
    faults: ['handover-fails'],
    file: JOB,
    from: "'flush', { pairing: id, path }, signal)",
    to: "'flush', { pairing: id, path }, signal).catch(() => null)",
  },
  {
    name: 'standby: the status ignores the age of the copy',
    oracle: 'status',
    faults: ['copy-outdated'],
    file: `${STANDBY}/primary.ts`,
    from: 'this.#lease?.isCurrent === true && this.#isCurrent() && ',
    to: '',
  },
  {
    name: 'standby: a primary without a standby does not ask to end the pairing',
    oracle: 'liveness',
    faults: ['standby-cut-off'],
    file: `${STANDBY}/answer-sync.ts`,
    from: 'request.ending.includes(id) &&',
    to: 'false &&',
  },
  {
    name: 'standby: the lease does not outlast a restart of the daemon',
    oracle: 'liveness',
    faults: ['daemon-restart'],
    file: `${STANDBY}/primary.ts`,
    from: 'sentAt + LEASE_MS',
    to: 'sentAt + END_AFTER_MS',
  },
  {
    name: 'standby: a pairing that gets no fence ends before it raises a problem',
    oracle: 'liveness',
    faults: ['fence-unsupported'],
    file: `${STANDBY}/primary.ts`,
    from: ' && (this.#isForced || this.#hasFence())',
    to: '',
  },
  {
    name: 'standby: a refused failover raises no problem',
    oracle: 'liveness',
    faults: ['copy-outdated'],
    file: `${CORE}/standby-status.ts`,
    from: 'if (refusals.has(id)) return refusals.get(id) ?? null',
    to: '',
  },
]
