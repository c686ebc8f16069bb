/** Decides from the machines and their disks whether `muster recover` must succeed (rule 11). */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import { isBlocked, isKeptOnTrial } from './blocked.ts'

/** Whether the quorum is permanently lost, and a server is left from which the cluster can be recovered. */
export function isRecoveryDue(world: World): boolean {
  const plan = survivingPlan(world)
  if (plan === undefined) return false
  const isLost = isQuorumDestroyed(world, plan) || isDatastoreDestroyed(world, plan)
  return isLost && world.machines.some((machine) => isUsableSurvivor(world, plan, machine))
}

/** Returns the newest plan of the current cluster generation that a running machine has. */
function survivingPlan({ machines, oracles }: World): Plan | undefined {
  const era = oracles.plans.newest()?.plan.era
  return machines
    .flatMap(({ state, disk }) => (state === null ? [] : (disk.durable?.certified ?? [])))
    .filter(({ plan }) => plan.era === era)
    .sort((a, b) => b.index - a.index)[0]?.plan
}

const exists = (world: World, id: NodeId): boolean =>
  world.machineOf(id)?.isDead === false || world.oracles.byzantineIds.has(id)

const lacksMajority = (ids: readonly NodeId[], isLeft: (id: NodeId) => boolean): boolean =>
  2 * ids.filter(isLeft).length <= ids.length

/** A server that has signed a change of the voters also needs a majority of the new voters. */
function isQuorumDestroyed(world: World, plan: Plan): boolean {
  const signed = world.machines
    .flatMap(({ isDead, disk }) => (isDead ? [] : (disk.durable?.voting.accepted?.plan ?? [])))
    .filter(({ era }) => era === plan.era)
  return [plan, ...signed].some(({ voters }) => lacksMajority(voters, (id) => exists(world, id)))
}

function isDatastoreDestroyed(world: World, { datastore: { clusterId, members } }: Plan): boolean {
  const hasData = (id: NodeId): boolean => exists(world, id) && world.machineOf(id)?.datastore.data != null
  return clusterId !== null && lacksMajority(members, hasData)
}

/** Whether the machine is a running server with its own disk, and with the datastore's data if there is any. */
function isUsableSurvivor(world: World, plan: Plan, machine: Machine): boolean {
  const { keys, state, disk, datastore } = machine
  const isLeaving = plan.act?.kind === 'remove' && plan.act.node === keys.id
  const own = disk.durable?.certified?.plan
  if (state === null || isLeaving || own?.era !== plan.era) return false
  if (!plan.voters.includes(keys.id) || !own.voters.includes(keys.id)) return false
  if (world.oracles.copies.has(keys.id) || isBlocked(world, machine) || isKeptOnTrial(world, machine))
    return false
  if (world.datastores.length === 0) return true
  const { clusterId, members } = plan.datastore
  return members.includes(keys.id) && datastore.data?.store?.id === clusterId
}

/** The time within which connected machines learn of a recovery. */
const SPREAD_MS = 10_000

/** Whether the machine must know of every recovery that has begun, because it has long reached all other machines. */
export function seesAllMachines({ machines, network, now, isFast }: World, machine: Machine): boolean {
  const isAwake = ({ state, paused, awakeSince }: Machine): boolean =>
    state !== null && !paused && now - awakeSince > SPREAD_MS
  const isConnected = ({ index }: Machine): boolean =>
    network.connects(machine.index, index, SPREAD_MS) &&
    network.peersOf(machine.index, SPREAD_MS).includes(index)
  const others = machines.filter((other) => other !== machine && !other.isDead)
  return isFast && isAwake(machine) && others.every((other) => isAwake(other) && isConnected(other))
}

/** A recovery must keep the healthy servers that it can reach. A dropped server would otherwise be excused as removed. */
export function checkDropped(world: World, machine: Machine, dropped: readonly string[]): void {
  const plan = machine.disk.durable?.certified?.plan
  if (plan === undefined || !seesAllMachines(world, machine)) return
  for (const { id } of plan.members.filter(({ name }) => dropped.includes(name))) {
    const server = world.machineOf(id)
    if (server !== undefined && isUsableSurvivor(world, plan, server))
      world.oracles.violate(11, `a recovery on ${machine.name} drops the healthy server ${server.name}`)
  }
}
