/**
 * Rule 11. When faults end and a quorum is connected, every healthy node becomes ready within a bound, or its
 * status says what is missing.
 */

import type { NodeId } from '../../src/core/base/ids.ts'
import { replaceDelayMs } from '../../src/core/membership/server-replacement.ts'
import { mayComeBack } from '../../src/core/plan/changes/admission.ts'
import {
  type CertifiedPlan,
  type DisruptionLock,
  departedOf,
  type GenerationRoot,
  memberOf,
  type Plan,
} from '../../src/core/plan/plan.ts'
import { asksForDowntime } from '../../src/core/plan/revisions.ts'
import { type RolloutKind, rolloutOf } from '../../src/core/plan/rollout.ts'
import { stageOf } from '../../src/core/rollouts/node-stage.ts'
import type { World } from '../engine/world.ts'
import type { Datastore } from '../machine/datastore.ts'
import type { Machine } from '../machine/machine.ts'
import { differs, includesByzantineVoter } from './agreement.ts'

/** Returns why this machine is not ready, based on its observable state, or null. */
export function whyNotReady(world: World, machine: Machine, up: ReadonlyMap<string, Machine>): string | null {
  const { state, disk } = machine
  const { id } = machine.keys
  const certified = disk.durable?.certified ?? null
  if (state === null || machine.paused) return 'it is off'
  const member = certified === null ? undefined : memberOf(certified.plan, id)
  if (certified === null || member === undefined) return 'it is in no plan'
  if (certified.index < world.oracles.plans.highestIndex()) return `it has plan ${certified.index} only`
  if (machine.mesh.address() !== member.address) return 'its mesh is down'
  const { clusterId, members } = certified.plan.datastore
  const kind = certified.plan.settings.distribution
  if (kind === 'k3s' && !machine.datastore.isReady()) return 'its k3s is not ready'
  if (member.role === 'server' && kind !== 'none') {
    if (!members.includes(id) || !machine.datastore.serves(clusterId)) return 'its datastore is unhealthy'
  }
  const isRequired = areAllMembersUp(world, certified.plan) && !asksForDowntime(certified.plan)
  const isDue = (kind: RolloutKind): boolean => mayProceed(world, certified.plan, kind)
  if (isRequired && isDue('settings')) return 'the rollout is not over'
  const { errand, voters } = certified.plan
  const isSpared = voters.length > 2 || errand?.acceptDowntime === true
  if (isRequired && isSpared && isDue('command')) return 'the command has not run everywhere'
  if (isDue('image') && mustFinishUpgrade(world, certified.plan)) return 'the upgrade is not over'
  if (stageOf(state, machine.clock()) !== 'ready') return 'its status says otherwise'
  if (state.replication.leader === null) {
    // A Byzantine voter can repeatedly pose as the leader, although it cannot certify anything.
    if (!includesByzantineVoter(world, certified.plan)) return 'it knows no leader'
    world.counters.add('exempt: a Byzantine voter prevents an election')
  }
  const difference = differs(world, machine.core.statusOf(state, machine.clock()), certified.plan, up)
  return difference === null ? null : `by its status ${difference}`
}

/** Whether the rollout is running and waits for no operator. If its own step is stuck, it must halt. */
function mayProceed(world: World, plan: Plan, kind: RolloutKind): boolean {
  const rollout = rolloutOf(plan, kind)
  if (rollout?.state !== 'running') return false
  if (rollout.holder !== null || rollout.under.length > 0) return true
  const { act, voters } = plan
  const holder = world.machines.find(({ keys, state }) => keys.id === act?.node && state !== null)
  if (act !== null && keepsLock(world, plan, act, holder)) return false
  if (kind !== 'command' || rollout.left.length === 0) return true
  const able = rollout.left.filter((id) => !isLost(world, id))
  if (!able.some((id) => voters.includes(id))) return able.length > 0
  return rollout.acceptDowntime || (voters.filter((id) => !isLost(world, id)).length - 1) * 2 > voters.length
}

/** Whether all members are running and able to apply changes. */
const areAllMembersUp = (world: World, plan: Plan): boolean =>
  plan.members.every(({ id }) =>
    world.machines.some(
      ({ keys, state, datastore }) =>
        keys.id === id &&
        state !== null &&
        !datastore.isBroken &&
        !datastore.isStale() &&
        !world.oracles.copies.has(id),
    ),
  )

/** Whether the OS rollout must finish: all machines are up, the image works, and a reboot leaves enough servers. */
function mustFinishUpgrade(world: World, plan: Plan): boolean {
  const { os } = plan
  const hasByzantineMember = plan.members.some(({ id }) => world.oracles.byzantineIds.has(id))
  // A machine with broken k3s settings blocks the OS rollout.
  const hasBadSettings = world.machines.some(({ datastore }) => datastore.hasBadSettings())
  if (
    os === null ||
    hasByzantineMember ||
    hasBadSettings ||
    !areAllMembersUp(world, plan) ||
    world.machines.some((m) => m.os?.errorOf(os) != null)
  )
    return false
  if (plan.members.every(({ id }) => os.moved.includes(id))) return false
  const { length } = plan.datastore.members
  const isFew = plan.settings.distribution !== 'none' && plan.datastore.clusterId !== null && length < 3
  return os.policy.acceptDowntime || (plan.voters.length >= 3 && !isFew)
}

export function statusSummary({ state, clock, core }: Machine): string {
  if (state === null) return 'nothing'
  const { self, waitingFor, problems } = core.statusOf(state, clock())
  return `${self.stage}; waits for ${waitingFor.join('; ') || 'nothing'}; problems: ${problems.map((p) => p.code).join(', ') || 'none'}`
}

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
  if (world.oracles.generations.hasCompetingGenerations())
    return { machines: [], exemption: 'two conflicting cluster generations' }
  // A machine that reports that it needs an operator need not become ready.
  const able = on.filter(
    (machine) => needsOperator(world, machine) === null && !isKeptOnTrial(world, machine),
  )
  const alive = new Set(able.map((machine) => machine.keys.id))
  const expects = new Set(on.map((machine) => machine.settings.expect))
  if (expects.size > 1) return { machines: [], exemption: 'machines expect different numbers' }
  const plan = on
    .flatMap(({ disk }) => disk.durable?.certified ?? [])
    .reduce<CertifiedPlan | null>((a, b) => (a === null || b.index > a.index ? b : a), null)?.plan
  if (plan === undefined) {
    const enough = alive.size >= quorumOf(on[0]?.settings.expect ?? 1)
    return { machines: enough ? able : [], exemption: enough ? null : 'too few machines to form a cluster' }
  }
  // Clones of a single voter cannot see each other's plans, because nodes with the same key never connect.
  const [only] = plan.voters
  if (plan.voters.length === 1 && on.filter(({ keys }) => keys.id === only).length > 1)
    return { machines: [], exemption: 'the only server has a running clone' }
  // An isolated single server stays leader, so it cannot tell that its image is at fault rather than its agents.
  // A rollback can boot that image again after other servers have joined.
  if (on.some(({ os }) => os?.isCutOff === true && !os.isOnTrial && os.wasConfirmedAlone))
    return { machines: [], exemption: 'the only server keeps an image that cuts it off' }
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
  if (plan.act?.kind === 'reset' && holder?.datastore.data === null)
    return { machines: [], exemption: 'the source data of the recovery is lost' }
  if (plan.os?.state === 'paused' && plan.os.restore !== null)
    return { machines: [], exemption: 'an operator has paused the rollback that restores the datastore' }
  // etcd accepts no new members while one of its voters is permanently down.
  const store = world.datastores.find((candidate) => candidate.id === plan.datastore.clusterId)
  const isClosed =
    (isHeldUp && plan.act?.kind === 'join') ||
    (plan.act?.kind === 'run' && isLost(world, plan.act.node)) ||
    (store?.members.some(({ voter, machine }) => voter && !isSurvivingMember(world, store, machine)) ?? false)
  return {
    machines: isClosed ? able.filter(({ keys }) => !waitsToJoin(plan, keys.id)) : able,
    exemption: null,
  }
}

/** A dead server with a longer grace period than this need not be replaced before the run ends. */
const GRACE_PERIOD_MAX_MS = 5 * 60_000

/** Describes outstanding work, such as a dead server that a spare should replace, or returns null. */
export function outstandingWork(world: World): string | null {
  const plan = world.oracles.plans.newest()?.plan
  if (plan === undefined) return null
  if (plan.act?.kind === 'remove') return `${plan.act.node} is still being removed`
  const { replaceAfterMs, promote, servers: wanted } = plan.settings
  const machineOf = (id: NodeId): Machine | undefined =>
    world.machines.find(({ keys, state }) => keys.id === id && state !== null)
  if (plan.act !== null && keepsLock(world, plan, plan.act, machineOf(plan.act.node))) {
    const unaware = world.machines.find((machine) => isUnaware(world, plan, machine))
    if (unaware !== undefined)
      return `lock ${plan.act.attempt} waits for an operator, and ${unaware.name} does not say so`
    world.counters.add('exempt: a lock waits for an operator')
    return null
  }
  if (plan.act?.kind === 'run') return `${plan.act.node} keeps the lock of its command`
  if (plan.act?.kind === 'reboot' && isUnhealthyOnTrial(machineOf(plan.act.node)))
    return `${plan.act.node} stays on an unhealthy trial image`
  const servers = plan.members.filter(({ role }) => role === 'server')
  const dead = servers.filter(({ id }) => machineOf(id) === undefined)
  // A blocked server still sends messages, so it does not count as dead.
  if (servers.some(({ id }) => isBlocked(world, machineOf(id)))) return null
  // Only an operator can tell that a Byzantine server does no work.
  if (servers.some(({ id }) => world.oracles.byzantineIds.has(id))) {
    world.counters.add('exempt: a Byzantine server is not replaced')
    return null
  }
  const spares = plan.members.filter(
    ({ id, role, mayServe }) =>
      role === 'agent' &&
      (mayServe || promote === 'any') &&
      machineOf(id) !== undefined &&
      !isBlocked(world, machineOf(id)),
  )
  const { length } = servers
  const auto = plan.members.length < 3 ? 1 : plan.members.length <= 6 ? 3 : 5
  const isFormed = plan.settings.distribution === 'none' || plan.datastore.clusterId !== null
  if (dead.length > 0) {
    const isRequired = dead.length * 2 < length && replaceAfterMs > 0 && spares.length > 0 && isFormed
    if (isRequired && replaceDelayMs(plan) > GRACE_PERIOD_MAX_MS) {
      world.counters.add('exempt: flapping servers have a longer grace period')
      return null
    }
    return isRequired ? `${dead[0]?.name} is dead, and ${spares[0]?.name} could take its place` : null
  }
  const isShort = length < (wanted === 'auto' ? auto : wanted) && spares.length >= (length % 2 === 1 ? 2 : 1)
  return isShort && isFormed ? `there are ${length} servers, and ${spares[0]?.name} could be one` : null
}

/**
 * Whether the holder rightly keeps the disruption lock until an operator breaks it (rule 6). That applies if it never
 * returned, cannot start with the new settings, or may not fall back from an unhealthy image while another server is
 * lost.
 */
function keepsLock(
  world: World,
  { voters }: Plan,
  lock: DisruptionLock,
  holder: Machine | undefined,
): boolean {
  if (lock.kind === 'run')
    return holder === undefined || isBlocked(world, holder) || awaitsUnknownReboot(holder, lock)
  if (lock.kind !== 'upgrade' && lock.kind !== 'reboot') return false
  if (holder === undefined || (lock.kind === 'upgrade' && !holder.datastore.isReady())) return true
  const mayFallBack = voters.length > 2 && voters.every((id) => !isLost(world, id))
  return lock.kind === 'reboot' && isUnhealthyOnTrial(holder) && !mayFallBack
}

/** After an abort, the daemon cannot tell whether the command will reboot the machine, so it asks an operator. */
const awaitsUnknownReboot = (holder: Machine, { attempt }: DisruptionLock): boolean =>
  holder.state !== null &&
  holder.guardedCommand?.runner.isUnreported(attempt) === true &&
  holder.core.statusOf(holder.state, holder.clock()).problems.some(({ code }) => code === 'act.no-reboot')

const isUnhealthyOnTrial = (machine: Machine | undefined): boolean =>
  machine?.os?.isOnTrial === true && (machine.os.isUnhealthy || machine.os.isCutOff)

/** Whether a trial image isolates the machine, which cannot fall back because the datastore may need it. */
const isKeptOnTrial = (world: World, { os, disk }: Machine): boolean =>
  os?.isOnTrial === true &&
  os.isCutOff &&
  (disk.durable?.certified?.plan.voters.some((id) => isLost(world, id)) ?? false)

/** Whether the member fails to report a stuck disruption lock. */
function isUnaware(world: World, plan: Plan, machine: Machine): boolean {
  const { state, keys } = machine
  if (state === null || memberOf(plan, keys.id) === undefined || isBlocked(world, machine)) return false
  const { problems } = machine.core.statusOf(state, machine.clock())
  return problems.every(({ code }) => code !== 'act.long' && code !== 'act.ghost')
}

const isLost = (world: World, id: NodeId): boolean => {
  const machine = world.machines.find(({ keys, state }) => keys.id === id && state !== null)
  return machine === undefined || isBlocked(world, machine)
}

const isBlocked = (world: World, machine: Machine | undefined): boolean =>
  machine !== undefined && needsOperator(world, machine) !== null

const waitsToJoin = (plan: Plan, id: NodeId): boolean =>
  plan.settings.distribution !== 'none' && plan.voters.includes(id) && !plan.datastore.members.includes(id)

const isSurvivingMember = (world: World, store: Datastore, machine: Machine): boolean =>
  machine.state !== null && machine.datastore.data?.store === store && needsOperator(world, machine) === null

/** Returns the reason if the machine reports that it needs an operator, and otherwise null. */
function needsOperator(world: World, machine: Machine): string | null {
  const { state, keys } = machine
  if (state === null) return null
  // No peer talks to a revoked machine, so it need not know of its revocation.
  const left = world.oracles.plans.newest()?.plan.departed.find(({ id }) => id === keys.id)
  if (left?.why === 'revoked') return 'node.revoked'
  const isCopied = world.oracles.copies.has(keys.id)
  const hasBadSettings = machine.datastore.hasBadSettings()
  const isLost = machine.datastore.isStale()
  if (!isCopied && !hasBadSettings && !isLost && !isKeptOut(world, keys.id, state.root)) return null
  const { problems, waitingFor } = machine.core.statusOf(state, machine.clock())
  const waits = waitingFor.some((text) => text.includes('to approve this node'))
  return problems.find(({ code }) => OPERATOR_PROBLEMS.has(code))?.code ?? (waits ? 'node.pending' : null)
}

/**
 * Whether the node was removed or awaits approval. A server that was replaced while it was down rejoins automatically,
 * unless a new cluster generation started without it.
 */
function isKeptOut(world: World, id: NodeId, root: GenerationRoot | null): boolean {
  const plan = world.oracles.plans.newest()?.plan
  if (plan === undefined || memberOf(plan, id) !== undefined) return false
  const isDropped = root?.id !== plan.era || departedOf(root.first.plan, id) !== undefined
  if (departedOf(plan, id) === undefined) return plan.settings.admission === 'approve'
  return isDropped || !mayComeBack(plan, id)
}

const OPERATOR_PROBLEMS: ReadonlySet<string> = new Set([
  'node.removed',
  'node.revoked',
  // The node is excluded by a cluster generation that it does not follow automatically.
  'era.conflict',
  'state.restored',
  'state.other-machine',
  'node.cloned',
  // A clone of the machine registered the node name first.
  'k3s.node-password',
  'datastore.no-data',
  'datastore.stale-member',
  'k3s.keeps-failing',
  'k3s.wrong-checksum',
])

const quorumOf = (expect: number): number => (expect === 1 ? 1 : Math.floor((expect + 1) / 2) + 1)

/** A datastore whose members were wiped has no quorum and never will. */
function datastoreLost(world: World, clusterId: string | null): string | null {
  const store = world.datastores.find((candidate) => candidate.id === clusterId)
  if (store === undefined) return null
  const voters = store.members.filter((member) => member.voter)
  const left = voters.filter(({ machine }) => isSurvivingMember(world, store, machine))
  return left.length * 2 > voters.length ? null : 'the datastore lost its members'
}
