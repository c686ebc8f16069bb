/**
 * The shared address on a network interface. The kernel keeps it until its lifetime expires, even if the daemon dies.
 */
import type { AddressSpec } from '../../src/core/plan/specs.ts'
import type { World } from '../engine/world.ts'
import type { AddressPart, Machine } from './machine.ts'

const TOOL_MS = [5, 20, 20, 200] as const

export function createAddressPart(world: World, machine: Machine): AddressPart {
  let address: string | null = null
  /** Counts lifetime updates, so that only the latest timer removes the address. */
  let change = 0
  let readyAt = 0

  const drop = (): void => {
    if (address !== null) world.trace?.machine(machine, `releases ${address}`)
    address = null
    change += 1
  }

  const carryOut = ({ address: wanted, hold }: AddressSpec): void => {
    if (hold === 'as-is') return
    if (hold === 'no' || wanted === null) {
      drop()
      return
    }
    const leftMs = hold.until - machine.clock()
    if (leftMs <= 0) return
    change += 1
    const mine = change
    if (address !== wanted) {
      world.trace?.machine(machine, `has ${wanted}`)
      world.counters.add('addresses taken')
      world.oracles.addresses.taken(machine, wanted)
    }
    address = wanted
    if (leftMs < Number.MAX_SAFE_INTEGER / 2)
      world.at(world.now + leftMs, () => {
        if (change === mine) drop()
      })
  }

  return {
    order: (order) => {
      // Commands run sequentially, as on the real host.
      readyAt = Math.max(readyAt, world.now) + world.random.pick(TOOL_MS)
      const { state } = machine
      world.at(readyAt, () => {
        if (machine.state !== state || state === null) return
        carryOut(order)
        const { address: asked, number: done } = order
        const isSet = address !== null
        machine.handle({
          kind: 'address',
          observed: { address: asked, canHold: true, isSet, done, problems: [] },
        })
      })
    },
    stopped: (power) => {
      if (power) drop()
    },
    held: () => address,
  }
}
