/** Decides which machines must become ready after the last fault (rule 11). An exemption covers only the impossible. */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { CommittedPlan, Plan } from '../../src/core/plan/plan.ts'
import type { World } from '../engine/world.ts'
import type { Datastore, Machine } from '../machine/machine.ts'
import { includesByzantineVoter } from './agreement.ts'
import { isBlocked, isKeptOnTrial, isLost, isStranded } from './blocked.ts'
import { isRecoveryDue } from './recoveries.ts'

/** Returns the machines that must become ready. Blocked machines and lost quorums are exempt. */
export function expectedReady(world: World): {
  readonly machines: readonly Machine[]
  readonly exemption: string | null
} {
  const on = world.machines.filter((machine) => machine.state !== null)
  const exemption = world.oracles.bootstrap.exemption()
  const broken = world.oracles.copies.exemption()
  if (broken !== null) return { machines: [], exemption: broken }
  if (world.oracles.bootstrap.geneses() > 1) return { machines: [], exemption: exemption ?? 'two geneses' }
  // Both cluster generations keep running until an operator resets the machines of one of them.
  if (world.oracles.generations.hasCompetingGenerations() && world.operator.hasRecoveredBlindly)
    return { machines: [], exemption: 'two conflicting cluster generations' }
  // A machine does not join a cluster that expects another number of machines.
  const expect = on.find(({ disk }) => disk.durable?.genesis != null)?.settings.expect
  const matching = on.filter(({ settings }) => expect === undefined || settings.expect === expect)
  if (matching.length < on.length) world.excuse('a machine expects another number than its cluster')
  const able = matching.filter((machine) => !isBlocked(world, machine) && !isKeptOnTrial(world, machine))
  const alive = new Set(able.map((machine) => machine.keys.id))
  const expects = new Set(matching.map((machine) => machine.settings.expect))
  if (expects.size > 1) return { machines: [], exemption: 'machines expect different numbers' }
  const plan = on
    .flatMap(({ disk }) => disk.durable?.certified ?? [])
    .reduce<CommittedPlan | null>((a, b) => (a === null || b.index > a.index ? b : a), null)?.plan
  if (plan === undefined) {
    const enough = alive.size >= quorumOf(on[0]?.settings.expect ?? 1)
    return { machines: enough ? able : [], exemption: enough ? null : 'too few machines to form a cluster' }
  }
  // Clones of a single voter cannot see each other's plans, because nodes with the same key never connect.
  const [only] = plan.voters
  if (plan.voters.length === 1 && on.filter(({ keys }) => keys.id === only).length > 1)
    return { machines: [], exemption: 'the only server has a running clone' }
  if (on.some((machine) => isStranded(world, machine))) world.excuse('a confirmed image cuts a machine off')
  if (on.some((machine) => isKeptOnTrial(world, machine)))
    world.excuse('an isolated machine may not fall back')
  if (world.operator.isRecovering && isRecoveryDue(world)) return { machines: able, exemption: null }
  const voters = plan.voters.filter((id) => alive.has(id))
  if (voters.length * 2 <= plan.voters.length)
    return { machines: [], exemption: 'too many servers are lost or need an operator' }
  // A signed voter change cannot be withdrawn, even if the new voters can no longer certify it.
  const next = able
    .flatMap(({ disk }) => disk.durable?.voting.accepted ?? [])
    .map(({ plan: { voters: after } }) => after)
  if (next.some((after) => after.filter((id) => alive.has(id)).length * 2 <= after.length))
    return { machines: [], exemption: 'a change of the voters lost its quorum' }
  if (includesByzantineVoter(world, plan) && on.every(({ state }) => state?.replication.leadership == null))
    return { machines: [], exemption: 'a Byzantine voter prevents an election' }
  const stores = datastoreLost(world, plan.datastore.clusterId)
  if (stores !== null) return { machines: [], exemption: stores }
  // While this holder is stuck, no other machine can get the disruption lock.
  const holder = world.machines.find(({ keys }) => keys.id === plan.act?.node)
  const isHeldUp = holder?.datastore.hasBadSettings() === true
  if (isHeldUp && plan.act?.kind === 'initialise')
    return { machines: [], exemption: 'the datastore begins with settings that do not work' }
  // The data must have been lost after the recovery chose it.
  const hasLostData =
    holder?.datastore.data === null && holder.datastore.lostAt > world.operator.surveyedFirstAt
  if (plan.act?.kind === 'reset' && hasLostData)
    return { machines: [], exemption: 'the source data of the recovery is lost' }
  if (plan.os?.state === 'paused' && plan.os.restore !== null)
    return { machines: [], exemption: 'an operator has paused the rollback that restores the datastore' }
  // etcd accepts no new members while one of its voters is permanently down.
  const store = world.datastores.find((candidate) => candidate.id === plan.datastore.clusterId)
  const isClosed =
    (isHeldUp && plan.act?.kind === 'join') ||
    (plan.act?.kind === 'run' && isLost(world, plan.act.node)) ||
    (store?.members.some(({ voter, machine }) => voter && !isSurvivingMember(world, store, machine)) ?? false)
  const machines = isClosed ? able.filter(({ keys }) => !waitsToJoin(plan, keys.id)) : able
  if (machines.length < able.length) world.excuse('the datastore accepts no new members')
  return { machines, exemption: null }
}

const waitsToJoin = (plan: Plan, id: NodeId): boolean =>
  plan.settings.distribution !== 'none' && plan.voters.includes(id) && !plan.datastore.members.includes(id)

const isSurvivingMember = (world: World, store: Datastore, machine: Machine): boolean =>
  machine.state !== null && machine.datastore.data?.store === store && !isBlocked(world, machine)

const quorumOf = (expect: number): number => (expect === 1 ? 1 : Math.floor((expect + 1) / 2) + 1)

/** A datastore whose members were wiped has no quorum and never will. */
function datastoreLost(world: World, clusterId: string | null): string | null {
  const store = world.datastores.find((candidate) => candidate.id === clusterId)
  if (store === undefined) return null
  const voters = store.members.filter((member) => member.voter)
  const left = voters.filter(({ machine }) => isSurvivingMember(world, store, machine))
  return left.length * 2 > voters.length ? null : 'the datastore lost its members'
}
