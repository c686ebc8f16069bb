/**
 * Finds the machines that cannot become ready without an operator (rule 11). The simulated world must show a cause, such
 * as a copied disk. A machine's own report excuses nothing by itself.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { mayRejoin } from '../../src/core/plan/changes/admission.ts'
import { departedOf, type GenerationRoot, memberOf } from '../../src/core/plan/plan.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'

export const isLost = (world: World, id: NodeId): boolean => {
  const machine = world.machines.find(({ keys, state }) => keys.id === id && state !== null)
  return machine === undefined || isBlocked(world, machine)
}

export const isBlocked = (world: World, machine: Machine | undefined): boolean =>
  machine !== undefined && needsOperator(world, machine) !== null

/** Whether a confirmed image cuts the machine off from the other machines. */
export const isStranded = ({ hasSlots, machines }: World, { index }: Machine): boolean =>
  hasSlots && machines.some(({ os }) => os?.stranded.includes(index))

/** Whether a trial image isolates the machine, which cannot fall back because the datastore may need it. */
export const isKeptOnTrial = (world: World, { os, disk }: Machine): boolean =>
  os?.isOnTrial === true &&
  os.isCutOff &&
  (disk.durable?.certified?.plan.voters.some((id) => isLost(world, id)) ?? false)

/** Returns the reason if the machine needs an operator and, where it can know that, reports it. Otherwise null. */
function needsOperator(world: World, machine: Machine): string | null {
  const { state, keys } = machine
  if (state === null) return null
  if (isStranded(world, machine)) return 'stranded'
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
  return isDropped || !mayRejoin(plan, id)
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
