/**
 * Rule 6 for every server that goes down by muster's hand: it holds the act for that, no other server is
 * down, and the rest of its datastore is a healthy majority.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { DisruptionLock, Plan } from '../../src/core/plan/plan.ts'
import type { Durable } from '../../src/core/state.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Copies } from './copies.ts'
import type { Oracle, Violate } from './watch.ts'

/** A voter that gave a permit may have taken a server for healthy that worked, or was up, this lately. */
export const LATELY_MS = 10_000

/** The causes with which the plan says that a server is back, by its act. */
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

export interface Turns extends Oracle {
  /** `isAccepted`: a person accepts that too few servers are left. */
  begin(
    machine: Machine,
    plan: Plan,
    given: Pick<Step, 'kind'> & { readonly attempt: number | undefined; readonly isAccepted: boolean },
  ): void
  /** The machine was frozen, or waited for its disk, and carries out late what it decided. */
  isHeldUp(machine: Machine): boolean
  /** All datastores' drivers have reported lately. */
  isTold(): boolean
}

/** A server that has not joined again after a restore takes nothing from the datastore, whatever its own data says. */
export const isOutOfRestored = (plan: Plan | undefined, id: NodeId): boolean =>
  plan?.os?.restore?.isBegun === true && !plan.datastore.members.includes(id)

export function createTurns(violate: Violate, world: () => World, copies: Copies): Turns {
  const down = new Map<NodeId, Step>()
  const declined = new Set<string>()

  const isHeldUp = (machine: Machine): boolean => world().now - machine.awakeSince < 2 * LATELY_MS
  const serves = ({ datastore }: Machine): boolean => world().now - datastore.servedAt <= LATELY_MS
  const isMember = ({ disk, keys }: Machine): boolean =>
    disk.durable?.certified?.plan.datastore.members.includes(keys.id) === true
  const isTold = (): boolean =>
    world().machines.every(({ datastore }) => world().now - datastore.muteUntil > LATELY_MS)

  /** Who went down for an act never gives it back, unless it begins once more after a power cut on trial. */
  const checkDecline = (id: NodeId, { era, attempt }: NonNullable<Durable['declined']>): void => {
    const key = `${era} ${id} ${attempt}`
    if (declined.has(key)) return
    declined.add(key)
    const held = down.get(id)
    if (held?.era !== era || copies.has(id)) return
    const machine = world().machineOf(id)
    if (held.attempt === attempt && machine?.os?.again !== attempt)
      violate(6, `${held.name} gives act ${attempt} back, and went down for it`)
    else if (machine !== undefined && isMember(machine) && !isHeldUp(machine) && !serves(machine))
      violate(6, `${held.name} gives act ${attempt} back, and does not serve`)
  }

  return {
    isHeldUp,
    isTold,
    begin: (machine, { act, era }, { kind, attempt, isAccepted }) => {
      const { name, keys, disk, datastore } = machine
      const { id } = keys
      if (declined.has(`${era} ${id} ${attempt}`))
        violate(6, `${name} goes down for act ${attempt}, and gave it back`)
      if (act?.kind !== kind || act.node !== id || act.attempt !== attempt) {
        violate(6, `${name} goes down, and holds no act for it`)
        return
      }
      // Two clusters of one token take no turns between them.
      for (const [other, held] of down) {
        if (other !== id && held.era === era) violate(6, `${name} goes down while ${held.name} is not back`)
      }
      down.set(id, { name, era, kind, attempt, since: disk.durable?.certified?.index ?? 0 })
      if (isAccepted || isHeldUp(machine) || !isTold()) return
      if (isOutOfRestored(disk.durable?.certified?.plan, id)) return
      const voters = datastore.data?.store?.members.filter(({ voter }) => voter) ?? []
      const well = voters.filter((member) => member.machine !== machine && serves(member.machine))
      if (voters.length > 0 && well.length * 2 <= voters.length)
        violate(6, `${name} goes down, and ${well.length} of ${voters.length} members are left`)
    },
    persisted: (id, durable, before) => {
      if (durable.declined !== null) checkDecline(id, durable.declined)
      const plan = durable.certified?.plan
      if (plan === undefined || plan === before?.certified?.plan) return
      // The end may be followed by the next change in the same entry, so all of the history is searched.
      for (const { cause, node, index } of plan.history) {
        const held = node === null ? undefined : down.get(node)
        if (node === null || held === undefined || index <= held.since) continue
        const ends: readonly string[] = ENDS[held.kind]
        // An old copy of a disk does not know that the command began, and gives the act back.
        const isForgotten = cause === 'returned' && copies.has(node)
        if (cause === 'act-broken' || isForgotten || ends.includes(cause)) down.delete(node)
      }
    },
  }
}
