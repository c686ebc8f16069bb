/**
 * Rule 11. When faults end and a quorum is connected, every healthy node becomes ready within a bound, or its
 * status says what is missing.
 */

import type { NodeId } from '../../src/core/base/ids.ts'
import { type DisruptionLock, memberOf, type Plan } from '../../src/core/plan/plan.ts'
import { rolloutDowntimeError } from '../../src/core/plan/revisions.ts'
import { type RolloutKind, rolloutOf } from '../../src/core/plan/rollout.ts'
import { computeStage } from '../../src/core/rollouts/node-stage.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import { differs, includesByzantineVoter } from './agreement.ts'
import { isBlocked, isLost, isStranded } from './blocked.ts'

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
  const isRequired = areAllMembersUp(world, certified.plan) && !rolloutDowntimeError(certified.plan)
  const isDue = (kind: RolloutKind): boolean => mayProceed(world, certified.plan, kind)
  if (isRequired && isDue('settings')) return 'the rollout is not over'
  const { errand, voters } = certified.plan
  const isSpared = voters.length > 2 || errand?.acceptDowntime === true
  if (isRequired && isSpared && isDue('command')) return 'the command has not run everywhere'
  if (isDue('image') && mustFinishUpgrade(world, certified.plan)) return 'the upgrade is not over'
  if (computeStage(state, machine.clock()) !== 'ready') return 'its status says otherwise'
  if (state.replication.leader === null) {
    // A Byzantine voter can repeatedly pose as the leader, although it cannot certify anything.
    if (!includesByzantineVoter(world, certified.plan)) return 'it knows no leader'
    world.excuse('a Byzantine voter prevents an election')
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
      (machine) =>
        machine.keys.id === id &&
        machine.state !== null &&
        !machine.datastore.isBroken &&
        !machine.datastore.isStale() &&
        !isStranded(world, machine) &&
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

/** A dead server with a longer grace period than this need not be replaced before the run ends. */
const GRACE_PERIOD_MAX_MS = 5 * 60_000
/** By docs/membership.md, the grace period quadruples each time that replaced servers come back. */
const GRACE_FACTOR = 4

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
    world.excuse('a lock waits for an operator')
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
    world.excuse('a Byzantine server is not replaced')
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
    const graceMs = replaceAfterMs * GRACE_FACTOR ** world.oracles.plans.returns()
    if (isRequired && graceMs > GRACE_PERIOD_MAX_MS) {
      world.excuse('flapping servers have a longer grace period')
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
  if (holder === undefined || isStranded(world, holder)) return true
  if (lock.kind === 'upgrade' && !holder.datastore.isReady()) return true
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

/** Whether the member fails to report a stuck disruption lock. */
function isUnaware(world: World, plan: Plan, machine: Machine): boolean {
  const { state, keys } = machine
  if (state === null || memberOf(plan, keys.id) === undefined || isBlocked(world, machine)) return false
  const { problems } = machine.core.statusOf(state, machine.clock())
  return problems.every(({ code }) => code !== 'act.long' && code !== 'act.ghost')
}
