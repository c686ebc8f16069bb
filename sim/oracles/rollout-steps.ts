/**
 * Checks rule 6 whenever muster takes a server down: the server holds the disruption lock, no other server is down, and
 * the remaining datastore members are a healthy majority.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { DisruptionLock, Plan } from '../../src/core/plan/plan.ts'
import type { Durable } from '../../src/core/state.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Copies } from './types.ts'
import type { Oracle, Violate } from './watch.ts'

/** A voter may still consider a server healthy for this long after it has failed. */
export const RECENT_MS = 10_000

/** The history entries that record a server's return, by kind of disruption lock. */
const ENDS = {
  upgrade: ['upgraded', 'declined'],
  reboot: ['rebooted', 'fell-back', 'declined'],
  run: ['ran', 'run-failed'],
} as const satisfies Partial<Record<DisruptionLock['kind'], readonly string[]>>

interface Step {
  readonly name: string
  readonly era: Plan['era']
  readonly kind: keyof typeof ENDS
  readonly attempt: number
  readonly since: number
}

export interface StepOracle extends Oracle {
  /** Checks a server that goes down. `isAccepted` means that an operator has accepted the downtime. */
  begin(
    machine: Machine,
    plan: Plan,
    given: Pick<Step, 'kind'> & { readonly attempt: number | undefined; readonly isAccepted: boolean },
  ): void
  /** Whether the machine was frozen or blocked by its disk, and so may act late on a decision. */
  isStalled(machine: Machine): boolean
  /** Whether all datastore drivers have reported recently. */
  hasRecentReports(): boolean
}

/** Whether the server has not rejoined after a restore, so that its downtime does not affect the datastore. */
export const awaitsRejoin = (plan: Plan | undefined, id: NodeId): boolean =>
  plan?.os?.restore?.isBegun === true && !plan.datastore.members.includes(id)

/** Whether the server is going to restore the snapshot, and therefore leaves the datastore first. */
export const awaitsOwnRestore = ({ os }: Plan, id: NodeId): boolean =>
  os?.restore?.isBegun === false && os.restore.node === id

export function createStepOracle(violate: Violate, world: () => World, copies: Copies): StepOracle {
  const down = new Map<NodeId, Step>()
  const declined = new Set<string>()

  const isStalled = (machine: Machine): boolean => world().now - machine.awakeSince < 2 * RECENT_MS
  const serves = ({ datastore }: Machine): boolean => world().now - datastore.servedAt <= RECENT_MS
  const isMember = ({ disk, keys }: Machine): boolean =>
    disk.durable?.certified?.plan.datastore.members.includes(keys.id) === true
  const hasRecentReports = (): boolean =>
    world().machines.every(({ datastore }) => world().now - datastore.muteUntil > RECENT_MS)

  /** A server must not decline a lock under which it went down, unless it is retrying an interrupted trial boot. */
  const checkDecline = (id: NodeId, { era, attempt }: NonNullable<Durable['declined']>): void => {
    const key = `${era} ${id} ${attempt}`
    if (declined.has(key)) return
    declined.add(key)
    const held = down.get(id)
    if (held?.era !== era || copies.has(id)) return
    const machine = world().machineOf(id)
    if (held.attempt === attempt && machine?.os?.again !== attempt)
      violate(6, `${held.name} releases lock ${attempt} as unused after going down`)
    else if (machine !== undefined && isMember(machine) && !isStalled(machine) && !serves(machine))
      violate(6, `${held.name} releases lock ${attempt} while it is unhealthy`)
  }

  return {
    isStalled,
    hasRecentReports,
    begin: (machine, { act, era }, { kind, attempt, isAccepted }) => {
      const { name, keys, disk, datastore } = machine
      const { id } = keys
      if (declined.has(`${era} ${id} ${attempt}`))
        violate(6, `${name} goes down for lock ${attempt} after releasing it`)
      if (act?.kind !== kind || act.node !== id || act.attempt !== attempt) {
        violate(6, `${name} goes down, and holds no lock for it`)
        return
      }
      // Separate clusters with the same token do not share a disruption lock.
      for (const [other, held] of down) {
        if (other !== id && held.era === era) violate(6, `${name} goes down while ${held.name} is not back`)
      }
      down.set(id, { name, era, kind, attempt, since: disk.durable?.certified?.index ?? 0 })
      if (isAccepted || isStalled(machine) || !hasRecentReports()) return
      if (awaitsRejoin(disk.durable?.certified?.plan, id)) return
      const voters = datastore.data?.store?.members.filter(({ voter }) => voter) ?? []
      const healthy = voters.filter((member) => member.machine !== machine && serves(member.machine))
      if (voters.length > 0 && healthy.length * 2 <= voters.length)
        violate(6, `${name} goes down, and ${healthy.length} of ${voters.length} members are left`)
    },
    persisted: (id, durable, before) => {
      if (durable.declined !== null) checkDecline(id, durable.declined)
      const plan = durable.certified?.plan
      if (plan === undefined || plan === before?.certified?.plan) return
      // Search the whole history, because the same log entry may contain further changes.
      for (const { cause, node, index } of plan.history) {
        const held = node === null ? undefined : down.get(node)
        if (node === null || held === undefined || index <= held.since) continue
        const ends: readonly string[] = ENDS[held.kind]
        // A machine with a stale disk does not know that the command started, and so releases the lock.
        const isForgotten = cause === 'returned' && copies.has(node)
        if (cause === 'act-broken' || isForgotten || ends.includes(cause)) down.delete(node)
      }
    },
  }
}
