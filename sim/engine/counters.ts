/** Counts events, to show that a campaign actually exercised each fault and behaviour. */
import { FAULTS } from '../faults/list.ts'
import type { Counters } from './world.ts'

export const uncheckedCounter = (rule: number | 'all'): string => `skipped checks of rule ${rule}`

const MEANINGS: Readonly<Record<string, string>> = {
  'founding.candidate': 'candidacies',
  'founding.propose': 'proposals',
  'founding.adopt': 'adoptions',
  'cluster.founded': 'bootstraps',
  'cluster.joined': 'geneses received',
  'election.candidate': 'elections',
  'leader.elected': 'leaders',
  'leader.stepped-down': 'leaders stepped down',
  'leader.lost': 'leaders lost',
  'plan.certified': 'plans certified',
  'message.refused': 'refusals',
  'node.joining': 'joining nodes',
  'act.permitted': 'locks permitted',
  'act.done': 'locks done',
  'act.given-up': 'locks aborted',
  'act.declined': 'locks declined',
  'genesis.not-joined': 'geneses refused',
  'plan.conflict': 'conflicts',
  'plan.cause-dropped': 'causes dropped',
  'leader-record.found': 'leaders found in the DHT',
  'leader-record.refused': 'leader records refused',
  'state.restored': 'restored disks found',
  'node.cloned': 'cloned disks found',
  'rollout.halted': 'rollouts halted',
  'rollout.done': 'rollouts done',
  'rollout.deferred': 'rollouts deferred',
  'os.landed': 'reboots of servers',
  'os.halted': 'upgrades halted',
  'errand.over': 'guarded commands finished',
  'errand.everywhere': 'commands on all machines',
  'errand.halted': 'commands on all machines halted',
  'server.rebooted-unguarded': 'unannounced reboots reported',
  'secret.received': 'agent secrets received',
}

/** The required events, in addition to the faults' own counters. */
const REQUIRED_EVENTS = [
  'bootstraps',
  'adoptions',
  'geneses received',
  'leaders',
  'leaders stepped down',
  'refusals',
  'joining nodes',
  'locks done',
  'locks aborted',
  'connections',
  'lost',
  'duplicated',
  'reordered',
  'datastores made',
  'datastore joins',
  'forged messages',
  'unsteady datastores',
  'problems of the host shown',
  'removals begun',
  'datastore members removed',
  'changes of the voters',
  'k3s restarts',
  'k3s snapshots',
  'k3s agents ready',
  'k3s nodes deleted',
  'agent secrets received',
  'corrupted frames refused',
  'bytes over narrow links',
  'statuses read',
  'statuses without a quorum',
  'statuses where the file lacks a key of the plan',
  'seeds with real cryptography',
  'seeds with real encoding',
  'exempt seeds',
  'reboots of servers',
  'locks declined',
  'guarded commands finished',
  'unannounced reboots reported',
  'addresses taken',
  'machines marked as failed',
  'kubelets that answered',
  'recoveries: new',
] as const

/** The counters that must be non-zero in every campaign with at least {@link ENOUGH_SEEDS} seeds. */
export const REQUIRED_COUNTERS: readonly string[] = [
  ...REQUIRED_EVENTS,
  ...new Set(Object.values(FAULTS).flatMap(({ counters = [] }) => counters)),
]

export const ENOUGH_SEEDS = 1_000

export function createCounters(): Counters {
  const counts = new Map<string, number>()
  const add = (name: string, count = 1): void => {
    counts.set(name, (counts.get(name) ?? 0) + count)
  }
  return {
    add,
    logged: (event) => {
      const meaning = MEANINGS[event]
      if (meaning !== undefined) add(meaning)
    },
    unchecked: (rule) => add(uncheckedCounter(rule)),
    counts,
  }
}
