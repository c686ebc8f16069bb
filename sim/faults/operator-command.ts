/** An operator runs a cluster-wide command on a server, or on the next server if that one is off. */
import type { Command } from '../../src/core/plan/commands.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { World } from '../engine/world.ts'

export function commandOnServer(
  { machines, operator }: Pick<World, 'machines' | 'operator'>,
  from: number,
  commandFor: (plan: Plan) => Command | null,
): void {
  for (const i of machines.keys()) {
    const machine = machines[(from + i) % machines.length]
    const plan = machine?.state?.durable.certified?.plan
    if (machine === undefined || plan === undefined || machine.paused) continue
    if (!plan.members.some(({ id, role }) => id === machine.keys.id && role === 'server')) continue
    const command = commandFor(plan)
    if (command !== null) operator.command(machine, command)
    return
  }
}
