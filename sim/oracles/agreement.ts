/**
 * Checks rule 11 after all faults have ended: each node's status must match the real state, and must not wait for
 * anything that has already happened.
 */

import { commandText } from '../../src/core/plan/command-rollout.ts'
import type { Member } from '../../src/core/plan/genesis.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { StatusDocument, StatusNode } from '../../src/core/status/status.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import { isStranded } from './blocked.ts'

export function differs(
  world: World,
  status: StatusDocument,
  plan: Plan,
  up: ReadonlyMap<string, Machine>,
): string | null {
  const { cluster, distribution } = status
  // liveness.ts checks whether these rollouts should have finished.
  const target = plan.os?.target
  const image = target?.version ?? target?.images[0]?.digest.slice(0, 12) ?? null
  const command = plan.errand === undefined ? null : commandText(plan.errand.words)
  const waitingFor = status.waitingFor.filter(
    (text) =>
      !(image !== null && text.includes(`${image} `)) &&
      !(
        command !== null &&
        (text.includes(` to run ${command}`) || text.startsWith('the command to reach '))
      ),
  )
  const { replication } = world.oracles
  const newest = replication.newest(plan.era)
  // A single voter does not announce a new term, and nodes may believe a Byzantine voter that claims one.
  const { leader, term } = cluster
  const isLater = leader !== null && term > (newest?.term ?? 0)
  const isAgreed = isLater && replication.isElected(plan.era, term, leader, plan.voters)
  const hasByzantineVoter = includesByzantineVoter(world, plan)
  if (!isAgreed && newest !== null && (cluster.leader !== newest.leader || cluster.term !== newest.term)) {
    if (hasByzantineVoter) world.excuse('a status believes a Byzantine voter')
    else
      return `it shows ${cluster.leader} as the leader of term ${cluster.term}, not ${newest.leader} of ${newest.term}`
  }
  const servers = plan.members.filter(({ role }) => role === 'server')
  if (plan.settings.distribution === 'etcd') {
    if (!distribution.healthy) return 'it shows the datastore as unhealthy'
    const store = world.datastores.find(({ id }) => id === plan.datastore.clusterId)
    const known = distribution.members.map(({ name }) => name).sort()
    const real = (store?.members ?? []).map(({ name }) => name).sort()
    if (known.join() !== real.join())
      return `it says that the datastore is on ${known.join()}, not ${real.join()}`
    const isComplete = plan.act === null && servers.every(({ id }) => plan.datastore.members.includes(id))
    if (isComplete && waitingFor.length > 0) return `it waits for ${waitingFor.join('; ')}`
  } else if (plan.settings.distribution === 'none' && plan.act === null && waitingFor.length > 0)
    return `it waits for ${waitingFor.join('; ')}`
  return differsInHealth(world, status, plan, up)
}

/** Whether a Byzantine node is a voter in the plan, or in an uncommitted entry that a machine has signed. */
export const includesByzantineVoter = (world: World, plan: Plan): boolean =>
  [plan, ...world.machines.flatMap(({ disk }) => disk.durable?.voting.accepted?.plan ?? [])].some(
    ({ voters }) => voters.some((id) => world.oracles.byzantineIds.has(id)),
  )

/** Compares the reported health with the real state. Message loss can make machines appear to flap. */
function differsInHealth(
  world: World,
  status: StatusDocument,
  plan: Plan,
  up: ReadonlyMap<string, Machine>,
): string | null {
  if (world.lossy || world.neverQuiet) return null
  const { byzantineIds } = world.oracles
  const shown = new Map(status.nodes.map((node) => [node.id, node]))
  const codes = new Set(status.problems.map(({ code }) => code))
  const wrong = plan.members.find(
    (member) =>
      !byzantineIds.has(member.id) && isMisreported(shown.get(member.id), codes, member, up.get(member.id)),
  )
  if (wrong !== undefined) return `it is wrong about ${wrong.name}`
  const servers = plan.members
    .filter(({ role, id }) => role === 'server' && !byzantineIds.has(id))
    .map(({ id }) => up.get(id))
  const isDegraded = servers.some((server) => server === undefined)
  // A blocked machine sends no heartbeats, but may still appear alive at times.
  const isUnclear = servers.some((server) => server?.state?.blocked != null)
  const hasError = status.problems.some(({ severity }) => severity === 'error')
  const { state } = status.cluster
  if (isDegraded && state === 'formed') return 'it is formed, though a server is gone'
  if (!isDegraded && !isUnclear && !hasError && state !== 'formed')
    return `it is ${state}, though all servers are here`
  return null
}

/** Returns the running machines that the others can reach. */
export function runningMachines(world: World): ReadonlyMap<string, Machine> {
  const running = world.machines.filter((machine) => isUp(machine) && !isStranded(world, machine))
  return new Map(running.map((machine) => [machine.keys.id, machine]))
}

const isUp = ({ state, paused }: Machine): boolean => state !== null && !paused

function isMisreported(
  shown: StatusNode | undefined,
  codes: ReadonlySet<string>,
  member: Member,
  there: Machine | undefined,
): boolean {
  if (shown === undefined || shown.address !== member.address || shown.role !== member.role) return true
  const isUnreachable = codes.has(`node.silent.${member.name}`)
  if (there === undefined) return shown.alive || !isUnreachable
  if (there.state?.blocked != null) return false
  return !shown.alive || isUnreachable
}
