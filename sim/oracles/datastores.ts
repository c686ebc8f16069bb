/** Checks rules 4 and 9 for the datastore: which nodes may initialise, join and run it, and which get secrets. */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { World } from '../engine/world.ts'
import type { Datastore, K3sOrder, Machine } from '../machine/machine.ts'
import { awaitsOwnRestore } from './rollout-steps.ts'
import type { Copies, PlanOracle } from './types.ts'
import type { ObservedOrder, Oracle, Violate } from './watch.ts'

/** The maximum age of a permit. It allows for one round of requests, a slow disk and a fast clock. */
const PERMIT_MS = 5_000

export function createDatastoreOracle(
  violate: Violate,
  plans: PlanOracle,
  world: () => World,
  copies: Copies,
): Oracle & { settled(machine: Machine): void } {
  /** When each voter last granted a permit, by lock holder, session and lock number. */
  const permits = new Map<string, Map<NodeId, number>>()
  /** The server secrets, by cluster generation. */
  const secrets = new Map<string, Set<string>>()
  /** The disruption locks that had enough permits when their operation started. */
  const begun = new Set<string>()
  const agentSecrets = new Map<string, Set<string>>()
  /** The daemons whose last desired state contradicts the plan, with the reason. */
  const pendingViolations = new Map<
    NodeId,
    { readonly session: string; readonly rule: number; readonly text: string }
  >()

  /** The highest secret generation seen in each cluster generation. */
  const generations = new Map<string, number>()

  /** Whether there are more secrets than rotations can explain. A lagging machine may still have an old secret. */
  const isOneTooMany = (known: Map<string, Set<string>>, plan: Plan, secret: string): boolean => {
    const all = (known.get(plan.era) ?? new Set()).add(secret)
    known.set(plan.era, all)
    const newest = Math.max(plan.agentGeneration, generations.get(plan.era) ?? 0)
    generations.set(plan.era, newest)
    return all.size > newest + 1
  }

  const checkAgentSecret = (
    id: NodeId,
    { role, action, secret, agentSecret }: K3sOrder,
    plan: Plan,
  ): void => {
    const { clusterId, remains } = plan.datastore
    if (role === 'agent' && action === 'run' && clusterId === null && remains === null) {
      violate(4, `${id} runs as an agent of a datastore that is not there`)
    }
    if (agentSecret === null) return
    const text = [...agentSecret].join()
    if (isOneTooMany(agentSecrets, plan, text)) violate(9, `${id} has the wrong agent secret`)
    if (text === [...(secret ?? [])].join()) violate(9, `the agent secret of ${id} equals the server secret`)
  }

  const checkOrder = (machine: Machine, order: ObservedOrder): void => {
    if (order.kind !== 'distribution' || order.spec.kind === 'none') return
    const { id } = machine.keys
    const plan = machine.disk.durable?.certified?.plan
    if (plan === undefined) {
      violate(9, `${id} got an order without a plan`)
      return
    }
    const { action, secret } = order.spec
    const isServer = plan.members.some((member) => member.id === id && member.role === 'server')
    // A batch may contain desired states from plans that are older than the one on disk.
    const has = secret !== null && secret.length > 0
    if (has && !isServer && !plans.wereServers().has(id)) violate(9, `${id} has the servers' secret`)
    if (!has && isServer && action !== 'stop') violate(9, `${id} lacks the servers' secret`)
    if (isServer && has) {
      const text = [...secret].join()
      if (isOneTooMany(secrets, plan, text)) violate(9, `${id} has the wrong server secret`)
    }
    if (order.spec.kind === 'k3s') checkAgentSecret(id, order.spec, plan)
    const isAgent = order.spec.kind === 'k3s' && order.spec.role === 'agent'
    // Only the last desired state in a batch counts.
    const doubt = (text: string, rule = 4): unknown =>
      pendingViolations.set(id, { session: machine.state?.session ?? '', rule, text: `${id} ${text}` })
    pendingViolations.delete(id)
    const isServing = isServer && plan.datastore.members.includes(id)
    if (isServing && has && action === 'stop' && !awaitsOwnRestore(plan, id) && !copies.has(id))
      doubt('is ordered to stop its datastore, although the plan lists it as a member', 6)
    if (action === 'run' && !isAgent && !plan.datastore.members.includes(id))
      doubt('runs a datastore that it is not a member of')
    if (action !== 'initialise' && action !== 'join' && action !== 'reset') return
    const { act } = plan
    if (act === null || act.node !== id || act.kind !== action) {
      doubt(`is ordered to ${action}, but its plan does not say so`)
      return
    }
    if (action === 'initialise' && plan.datastore.clusterId !== null) {
      violate(4, `${id} is ordered to initialise despite the existing datastore ${plan.datastore.clusterId}`)
    }
    const inPlace = machine.datastore.data?.store?.id
    // The driver keeps data of the same epoch. The initialiser repeats its order until it learns that its result was
    // recorded, and so does a server with an undetected stale disk.
    const { data } = machine.datastore
    const isSameAttempt =
      data?.epoch === plan.datastore.epoch && (data.store?.madeBy === id || copies.has(id))
    if (action === 'initialise' && inPlace !== undefined && plans.done().has(inPlace) && !isSameAttempt) {
      violate(4, `${id} is ordered to initialise over its data of ${inPlace}`)
    }
    const key = `${id} ${machine.state?.session} ${act.attempt}`
    // If the settings change while the lock is held, the desired state is sent again and needs no new permits.
    if (order.spec.kind === 'k3s' && begun.has(key)) return
    begun.add(key)
    const given = permits.get(key)
    const { now } = world()
    // A machine that was frozen or blocked by its disk may act late on a timely decision.
    const since = now - machine.awakeSince >= 2 * PERMIT_MS ? now - PERMIT_MS : 0
    const count = plan.voters.filter((voter) => voter === id || (given?.get(voter) ?? -1) >= since).length
    if (count * 2 <= plan.voters.length)
      violate(4, `${id} is ordered to ${action} with the permit of ${count} only`)
  }

  return {
    sent: (machine: Machine, to: NodeId, message: Message) => {
      if (message.kind !== 'permit') return
      const session = message.nonce.split('.')[0]
      const key = `${to} ${session} ${message.attempt}`
      const given = permits.get(key) ?? new Map()
      given.set(machine.keys.id, world().now)
      permits.set(key, given)
    },
    ordered: checkOrder,
    settled: ({ keys: { id }, state }) => {
      const doubt = pendingViolations.size === 0 ? undefined : pendingViolations.get(id)
      if (doubt === undefined || doubt.session !== (state?.session ?? '')) return
      violate(doubt.rule, doubt.text)
      pendingViolations.delete(id)
    },
    datastoreLeft: (machine: Machine, target: NodeId) => {
      const plan = plans.newest()?.plan
      const isTarget = plan?.act?.kind === 'remove' && plan.act.node === target
      const isStillIn = plan?.members.some(({ id, role }) => id === target && role === 'server') ?? true
      if (isStillIn && !isTarget)
        violate(6, `${machine.keys.id} removes ${target} from the datastore, although no plan orders that`)
    },
    datastoreJoined: (machine: Machine, datastore: Datastore) => {
      if (!plans.done().has(datastore.id)) {
        violate(4, `${machine.keys.id} joins ${datastore.id}, which no plan records as done`)
      }
    },
  }
}
