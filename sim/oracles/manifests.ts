/**
 * Checks rule 13: no server's k3s sees an old manifest after another has seen a newer one. A server exposes the
 * manifests of its last desired state until the lease expires or its daemon dies, which the real manifest reconciler
 * and its guard ensure.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { MANIFEST_LEASE_DURATION_MS } from '../../src/core/base/timing.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { NodeState } from '../../src/core/state.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Copies, ManifestOracle } from './types.ts'
import type { Violate } from './watch.ts'

/** The rule assumes that a server reads another server's heartbeat within this time. */
const HEARTBEAT_DELAY_MS = 1_000
/** How long a late heartbeat can keep a deposed leader in office, and its followers' leases valid. */
const LATE_EFFECT_MS = 15_000

const isHeartbeat = ({ kind }: Message): boolean => kind === 'lead' || kind === 'beat'

interface Placed {
  readonly machine: Machine
  /** The cluster generation and the manifest's name. */
  readonly key: string
  readonly name: string
  readonly sha256: string
  /** The index of the server's plan. */
  readonly index: number
  /** The lease expiry, on the server's clock. */
  readonly until: number
}

export function createManifestOracle(
  violate: Violate,
  world: () => World,
  copies: Copies,
  byzantineIds: ReadonlySet<NodeId>,
): ManifestOracle {
  /** Both maps are keyed by the daemon's state, so their entries end with the process. */
  const placed = new WeakMap<NodeState, readonly Placed[]>()
  /** The server's writes in terms after that of its plan, oldest first. A plan can arrive after its term has ended. */
  const laterWrites = new WeakMap<NodeState, readonly { readonly term: number; readonly at: number }[]>()
  const newest = new Map<string, Placed>()

  const createdAt = new WeakMap<Message, number>()
  let lateHeartbeatAt = Number.NEGATIVE_INFINITY
  let isAnyReplaced = false

  const compare = (): void => {
    for (const one of world().machines.flatMap(({ state }) => (state && placed.get(state)) ?? [])) {
      const newer = newest.get(one.key)
      if (newer === undefined || newer.sha256 === one.sha256 || one.machine.clock() >= one.until) continue
      violate(
        13,
        `${one.machine.name} has ${one.name} of plan ${one.index}, after ${newer.machine.name} had that of plan ${newer.index}`,
      )
    }
  }

  const place = (state: NodeState, all: readonly Placed[]): void => {
    const { now, counters } = world()
    placed.set(state, all)
    for (const one of all) {
      const before = newest.get(one.key)
      if (before !== undefined && before.index >= one.index) continue
      if (before !== undefined && before.sha256 !== one.sha256) {
        counters.add('manifests replaced')
        isAnyReplaced = true
      }
      newest.set(one.key, one)
    }
    if (all.length === 0) return
    if (now - lateHeartbeatAt > LATE_EFFECT_MS) compare()
    else if (isAnyReplaced) counters.unchecked(13)
  }

  return {
    persisted: (id, { voting, certified }) => {
      const machine = world().machineOf(id)
      if (machine?.state == null || certified === null) return
      const writes = [...(laterWrites.get(machine.state) ?? []), { term: voting.term, at: machine.clock() }]
      const later = writes.filter(({ term }) => term > certified.term)
      laterWrites.set(machine.state, later)
    },
    stepped: ({ disk, keys }, event, effects) => {
      const { now, isFast } = world()
      const plan = disk.durable?.certified?.plan
      // On a fast network, only a freeze or a partition delays heartbeats, and the rule covers both.
      if (isFast || plan?.settings.k3s == null) return
      for (const effect of effects)
        if (effect.kind === 'send' && isHeartbeat(effect.message) && !createdAt.has(effect.message))
          createdAt.set(effect.message, now)
      if (event.kind !== 'message' || !isHeartbeat(event.message)) return
      if (!plan.voters.includes(keys.id) || !plan.voters.includes(event.from)) return
      // The age of a decoded message is unknown, because it is a new object.
      const at = createdAt.get(event.message)
      if (at === undefined || now - at > HEARTBEAT_DELAY_MS) lateHeartbeatAt = now
    },
    ordered: (machine, { planned, due, until }) => {
      const { state, disk } = machine
      const certified = disk.durable?.certified
      if (state === null || certified == null) return
      const { plan, index, term } = certified
      placed.delete(state)
      if (until === null || until <= machine.clock()) return
      if (plan.members.some(({ id }) => byzantineIds.has(id) || copies.has(id)))
        return world().counters.unchecked(13)
      // Another node may have certified a newer plan at the end of that term.
      if (
        laterWrites
          .get(state)
          ?.some((write) => write.term > term && write.at < until - MANIFEST_LEASE_DURATION_MS)
      )
        violate(13, `${machine.name} renews its lease by a plan of term ${term}, after it has left that term`)
      // Skip manifests that the plan on disk has superseded, because the next desired state follows immediately.
      const current = plan.settings.k3s?.manifests?.map(({ sha256 }) => sha256) ?? []
      const given = planned.filter(({ name, sha256 }) => due.includes(name) && current.includes(sha256))
      place(
        state,
        given.map(({ name, sha256 }) => ({
          machine,
          key: `${plan.era} ${name}`,
          name,
          sha256,
          index,
          until,
        })),
      )
    },
  }
}
