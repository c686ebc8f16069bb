/** Checks rule 31: a server that is being removed yields the shared address to any other server. */
import type { Millis, NodeId } from '../../src/core/base/ids.ts'
import type { Machine } from '../machine/machine.ts'
import type { Oracle, Violate } from './watch.ts'

export function createDepartureOracle(violate: Violate): Oracle {
  /** When each daemon first requested the address with the lock for its removal on disk, by its own clock. */
  const firstRequests = new WeakMap<Machine, { readonly lock: string; readonly at: Millis }>()
  const removalOf = ({ disk }: Machine, id: NodeId): string | null => {
    const plan = disk.durable?.certified?.plan
    return plan?.act?.kind === 'remove' && plan.act.node === id ? `${plan.era} ${plan.act.attempt}` : null
  }
  return {
    sent: (machine, _to, message) => {
      if (message.kind !== 'address.ask') return
      const removal = removalOf(machine, machine.keys.id)
      if (removal === null) return
      // A request that was waiting for the disk may predate the lock, so only later requests count.
      const lock = `${message.run} ${removal}`
      const first = firstRequests.get(machine)
      if (first?.lock !== lock) firstRequests.set(machine, { lock, at: machine.clock() })
      else if (message.asked > first.at && message.fitness > 0)
        violate(31, `${machine.name} is being removed, but competes for the shared address`)
    },
  }
}
