/** Checks rules 6 and 9 for k3s rollouts. rollout-steps.ts has the checks for any server downtime. */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import type { World } from '../engine/world.ts'
import { minorsBetween } from '../machine/k3s.ts'
import type { K3sOrder, Machine } from '../machine/machine.ts'
import type { StepOracle } from './rollout-steps.ts'
import type { Copies, PlanOracle } from './types.ts'
import type { ObservedOrder, Oracle, Violate } from './watch.ts'

export function createRolloutOracle(
  violate: Violate,
  world: () => World,
  copies: Copies,
  plans: PlanOracle,
  rolloutSteps: StepOracle,
): Oracle {
  const snapshots = new Set<string>()
  /** When each node last wrote a plan, and the index of its previous plan. */
  const basis = new Map<NodeId, { readonly at: number; readonly index: number }>()
  const checked = new Set<string>()
  /** The datastore for which each machine last started k3s. */
  const startedFor = new Map<Machine, string | null>()

  const checkVersions = (
    machine: Machine,
    order: K3sOrder,
    plan: Plan,
    before: string | null,
    wasRunning: boolean,
  ): void => {
    const { version } = machine.datastore.k3s
    // A version counts as in use once there is a datastore, but not after a failed initialisation.
    const { clusterId, members } = plan.datastore
    const { id } = machine.keys
    const isPart = order.role === 'agent' || members.includes(id) || wasRunning
    // A generation that builds on a plan without a datastore creates a new one, which is independent of the lost one.
    const former = startedFor.get(machine) ?? null
    startedFor.set(machine, clusterId)
    const store = world().datastores.find((one) => one.id === clusterId)
    const isRecreated = former !== null && former !== clusterId && store?.isInitialised === true
    const isInUse = clusterId !== null && isPart && !isRecreated && !copies.has(id)
    if (before !== null && isInUse) {
      const step = minorsBetween(before, version)
      // An agent has no datastore, so it may skip the versions that it missed (rule 32).
      if (step > (order.role === 'agent' ? 3 : 1) || step < 0)
        violate(6, `${machine.name} goes from ${before} to ${version}`)
    }
    if (order.role !== 'agent') return
    for (const member of members) {
      const server = world().machineOf(member)
      if (server === undefined || server.datastore.k3s.revision === null || copies.has(member)) continue
      if (minorsBetween(server.datastore.k3s.version, version) > 0) {
        violate(6, `the agent ${machine.name} has ${version}, the server ${server.name} older`)
      }
    }
  }

  const checkDown = (machine: Machine, plan: Plan): void => {
    const { rollout, act } = plan
    const isAccepted = rollout?.acceptDowntime === true
    rolloutSteps.begin(machine, plan, { kind: 'upgrade', attempt: act?.attempt, isAccepted })
    const name = rollout?.snapshot?.name
    if (name !== undefined && !snapshots.has(name)) violate(6, `${machine.name} changes before a snapshot`)
  }

  const checkOrder = (
    machine: Machine,
    { spec: order }: Extract<ObservedOrder, { kind: 'distribution' }>,
  ): void => {
    const plan = machine.disk.durable?.certified?.plan
    if (order.kind !== 'k3s' || plan === undefined || order.action === 'stop') return
    const { rollout, act, datastore } = plan
    const { id } = machine.keys
    if (rollout === null || rollout.before === null || order.revision !== rollout.number) return
    const isEntitled =
      rollout.moved.includes(id) ||
      rollout.under.includes(id) ||
      (act?.kind === 'upgrade' && act.node === id) ||
      machine.datastore.k3s.revision === rollout.number ||
      (order.role === 'server' && !datastore.members.includes(id))
    if (!isEntitled) violate(6, `${machine.name} is ordered to change its settings outside its rollout step`)
    if (order.role !== 'agent' || !rollout.under.includes(id)) return
    const late = datastore.members.find((server) => !rollout.moved.includes(server))
    if (late !== undefined)
      violate(6, `the agent ${machine.name} is ordered to change its settings before the server ${late}`)
  }

  const checkEntry = (id: NodeId, { plan, causes }: NonNullable<Durable['voting']['accepted']>): void => {
    // A later change in the same entry may halt the rollout, so only the last one is judged.
    const last = causes.at(-1)
    const began = last?.what.kind === 'upgrade' ? last.what.node : null
    if (began !== null && plan.rollout?.state !== 'running')
      violate(6, `${id} signs that ${began} changes in a rollout that is ${plan.rollout?.state}`)
    for (const { what, by } of causes) {
      if (what.kind !== 'upgrade' || what.node !== by || plan.rollout === null) continue
      const { moved } = plan.rollout
      const left = plan.datastore.members.filter((server) => server !== by && !moved.includes(server))
      if (left.length > 0) violate(6, `${id} signs that the leader ${by} changes before ${left.join()}`)
    }
  }

  const checkCompleted = (plan: Plan): void => {
    const { rollout } = plan
    if (rollout === null || rollout.before === null) return
    for (const node of rollout.moved) {
      const key = `${plan.era} ${rollout.number} ${node}`
      const machine = world().machineOf(node)
      if (checked.has(key) || machine === undefined) continue
      checked.add(key)
      const { revision, version } = machine.datastore.k3s
      if (copies.has(node) || (revision !== null && revision >= rollout.number)) continue
      violate(6, `${machine.name} is recorded as updated, but has revision ${revision} (${version})`)
    }
  }

  return {
    ordered: (machine, order) => {
      if (order.kind === 'distribution') checkOrder(machine, order)
    },
    sent: (machine: Machine, to: NodeId, message: Message) => {
      if (message.kind !== 'secret') return
      const certified = machine.disk.durable?.certified ?? null
      if (certified?.plan.members.some(({ id }) => id === to) === true) return
      // In a batch, a node persists only the last plan, but still sends the messages that earlier plans caused.
      const base = basis.get(machine.keys.id)
      const isOnTheWay =
        certified !== null &&
        base?.at === world().now &&
        plans.hadMember(certified.plan.era, to, base.index, certified.index)
      if (!isOnTheWay) violate(9, `${machine.name} gives ${to} the agents’ secret`)
    },
    persisted: (id, durable, before) => {
      const { accepted } = durable.voting
      if (accepted !== null && accepted !== before?.voting.accepted) checkEntry(id, accepted)
      const plan = durable.certified?.plan
      if (plan === undefined || plan === before?.certified?.plan) return
      basis.set(id, { at: world().now, index: before?.certified?.index ?? 0 })
      checkCompleted(plan)
    },
    k3sChanged: (machine, order, before, wasRunning) => {
      const plan = machine.disk.durable?.certified?.plan
      if (plan === undefined) return
      checkVersions(machine, order, plan, before.revision === null ? null : before.version, wasRunning)
      const isMember = plan.datastore.members.includes(machine.keys.id)
      if (order.role === 'server' && wasRunning && isMember) checkDown(machine, plan)
    },
    snapshotTaken: (_machine, name) => {
      snapshots.add(name)
    },
  }
}
