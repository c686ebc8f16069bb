/** Decides a server's next job for a volume, and where volumes and their backups are placed. */
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  type LocalVolume,
  type Machine,
  type Order,
} from './record.ts'

export type Job = 'back up' | 'retire' | 'recover' | 'carry out' | 'finish' | 'undo'

/** A server that works on an order says so every few seconds. */
const ORDER_SILENCE_MS = 120_000
/** The delay before a failed backup is retried. It is long, because each attempt may pause the app. */
const RETRY_MS = 5 * 60_000
/** The delay before a failed recovery is retried. It is short, because the app is down. */
const RECOVERY_RETRY_MS = 15_000

/** Returns the job that this server should start, given that it runs no job for the volume yet. */
export function nextJob(volume: LocalVolume, view: ClusterView): Job | null {
  const { record, machine, policy } = volume
  if (record?.order) return jobOfOrder(record.order, view)
  // A timestamp from a clock that ran ahead must not postpone a job.
  const restedMs = Math.abs(view.now - (record?.triedAt ?? Number.NEGATIVE_INFINITY))
  if (awaitsRecovery(volume, view)) return view.isLeader && restedMs >= RECOVERY_RETRY_MS ? 'recover' : null
  if (backupServerOf(volume, view)?.id !== view.self) return null
  if (view.everyMs && policy.method !== null && isAlive(view, machine)) {
    const isKept = view.machines.some(({ id, isServer }) => isServer && id === record?.keeper)
    const restMs = isKept && record?.fault === null ? view.everyMs : Math.min(view.everyMs, RETRY_MS)
    if (restedMs >= restMs) return 'back up'
  }
  return record?.left.some((name) => isAlive(view, name)) ? 'retire' : null
}

function jobOfOrder({ by, at, step }: Order, { self, machines, now }: ClusterView): Job | null {
  const isFresh = Math.abs(now - at) < ORDER_SILENCE_MS
  if (by !== self && isFresh && machines.some(({ id, alive }) => id === by && alive)) return null
  if (step === 'swap' || step === 'bind') return 'finish'
  // An old order may have come back with a backup of the datastore, and nobody wants it now.
  return step === 'ordered' && by === self && isFresh ? 'carry out' : 'undo'
}

/**
 * The server that gets the next backup: the one that has the last, or else the next by name after the volume's
 * machine, which spreads the backups as the volumes are spread. A tainted server comes after the others, and
 * that machine itself is the last resort.
 */
export function backupServerOf({ machine, record }: LocalVolume, { machines }: ClusterView): Machine | null {
  const servers = machines.filter(({ isServer, alive, isReady }) => isServer && alive && isReady)
  const elsewhere = servers.filter(({ name }) => name !== machine)
  const open = elsewhere.filter(({ isTainted }) => !isTainted)
  const others = open.length > 0 ? open : elsewhere
  const usual = others.find(({ id }) => id === record?.keeper)
  return usual ?? others.find(({ name }) => name > machine) ?? others[0] ?? servers[0] ?? null
}

/**
 * Chooses the default target of a move or restore. Volumes of one machine stay together, since a pod may need several.
 * Volumes of different machines stay apart if possible, since they may be replicas of each other.
 */
export function homeFor(
  volume: LocalVolume,
  all: readonly LocalVolume[],
  takingPods: readonly string[],
): string | null {
  const usable = takingPods.filter((name) => name !== volume.machine)
  const homeOf = ({ record, machine }: LocalVolume): string => record?.order?.to ?? machine
  const ofNeighbour = all
    .filter(
      ({ record, machine }) =>
        machine === volume.machine || (!record?.order && record?.cameFrom === volume.machine),
    )
    .map(homeOf)
    .find((name) => usable.includes(name))
  const load = (name: string): number => all.filter((other) => homeOf(other) === name).length
  return ofNeighbour ?? usable.toSorted((a, b) => load(a) - load(b))[0] ?? null
}
