/**
 * Checks rule 15: a shutdown powers off each machine once, before the deadline, and only on a server's order. Server
 * replacement and failover are suspended, and resume within ten minutes of the next start. All times are simulated.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { ShutdownRecord } from '../../src/core/shutdown/request.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Copies, ShutdownOracle } from './types.ts'
import type { Violate } from './watch.ts'

const HOLD_MAX_MS = 10 * 60_000
/** The maximum delay until a machine notices an order, or until a decision takes effect. */
const UNDER_WAY_MS = 700
const FORBIDDEN: Readonly<Record<string, string>> = {
  'failover.begun': 'marks a machine as failed',
  'server.removing': 'replaces a server',
}

const roleAt = ({ state }: Machine, id: NodeId) =>
  state?.durable.certified?.plan.members.find((member) => member.id === id)?.role

/** @returns a function that tells whether the same daemon has been awake ever since this call */
function stillAwake(machine: Machine): () => boolean {
  const { state, leftAt, paused } = machine
  return () => state !== null && !paused && machine.state === state && machine.leftAt === leftAt
}

export function createShutdownOracle(violate: Violate, world: () => World, copies: Copies): ShutdownOracle {
  const ends = new Map<string, number>()
  const holds = new Map<Machine, Pick<ShutdownRecord, 'phase' | 'boot'> & { readonly since: number }>()
  /** The orders for which each machine last powered off, until it accepts a new one. */
  const obeyed = new Map<Machine, readonly string[]>()
  const reached = new Set<Machine>()
  const unreachable = new Set<NodeId>()
  /** Only the first order must reach every machine. A second order may leave its server too little time. */
  let first: { readonly server: Machine; owed(): Machine[] } | null = null

  return {
    requested: (server, timeoutMs) => {
      const id = `order ${ends.size + 1}`
      ends.set(id, world().now + timeoutMs)
      const isBound = (other: Machine): boolean =>
        roleAt(server, other.keys.id) !== undefined &&
        roleAt(other, server.keys.id) === 'server' &&
        !copies.has(other.keys.id) &&
        !unreachable.has(other.keys.id)
      const awake = new Map(
        world()
          .machines.filter(isBound)
          .map((each) => [each, stillAwake(each)]),
      )
      const isRequired = (each: Machine): boolean => awake.get(each)?.() === true && isBound(each)
      first =
        ends.size > 1
          ? null
          : { server, owed: () => (isRequired(server) ? world().machines.filter(isRequired) : []) }
      return id
    },
    unreachable: (id) => unreachable.add(id),
    taken: (machine, from, ids) => {
      const { now, at } = world()
      const end = Math.min(...ids.map((id) => ends.get(id) ?? 0))
      if (roleAt(machine, from) !== 'server')
        violate(15, `${machine.name} obeys ${from}, which is not a server`)
      if (now >= end)
        violate(15, `${machine.name} accepts a shutdown order ${now - end} ms after its deadline`)
      reached.add(machine)
      if (holds.get(machine)?.phase !== 'going') {
        if (ids.every((id) => obeyed.get(machine)?.includes(id)))
          violate(15, `${machine.name} takes ${ids.join(' and ')} again, for which it has powered off`)
        obeyed.delete(machine)
      }
      const isAwake = stillAwake(machine)
      at(Math.max(end, now + UNDER_WAY_MS), () => {
        if (isAwake() && !obeyed.has(machine))
          violate(15, `${machine.name} is still on at the shutdown’s deadline`)
      })
    },
    poweredOff: (machine, ids) => {
      world().counters.add('machines powered off')
      obeyed.set(machine, ids)
      const left = first?.server === machine ? first.owed().find((other) => !reached.has(other)) : undefined
      if (left !== undefined)
        violate(15, `${machine.name} powers off, and has not told ${left.name}, which it can reach`)
    },
    persisted: (machine, record) => {
      if (record === null) obeyed.delete(machine)
      if (record === null || record.phase === 'over') return void holds.delete(machine)
      const { now } = world()
      const { phase, boot } = record
      const hold = holds.get(machine)
      if (hold?.phase !== phase || hold.boot !== boot) holds.set(machine, { phase, boot, since: now })
      else if (phase === 'returning' && now - hold.since > HOLD_MAX_MS)
        violate(15, `${machine.name} has waited for the others for more than ten minutes`)
    },
    logged: (machine, event) => {
      const since = holds.get(machine)?.since
      if (since === undefined || !(event in FORBIDDEN) || world().now - since <= UNDER_WAY_MS) return
      if (world().isFast) violate(15, `${machine.name} ${FORBIDDEN[event]} during a shutdown`)
      else world().counters.unchecked(15)
    },
  }
}
