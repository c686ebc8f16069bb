/** A network partition, in one or both directions. */
import type { FaultType } from './fault.ts'

export interface Cut {
  readonly kind: 'cut'
  /** The other machines on this machine's side of the partition. */
  readonly with: readonly number[]
  /** Blocks only the traffic from this side to the other. */
  readonly oneWay: boolean
  readonly ms: number
}

export const cut: FaultType<Cut> = {
  weight: 2,
  counters: ['cuts', 'one-way cuts'],
  draw: ({ random, count, machine, ms }) => ({
    kind: 'cut',
    with: Array.from({ length: count }, (_, i) => i).filter((i) => i !== machine && random.perMille(300)),
    oneWay: random.perMille(300),
    ms: ms(),
  }),
  inject: ({ world, later }, { machine, with: together, oneWay, ms }) => {
    const side = [machine, ...together]
    const others = world.machines.map(({ index }) => index).filter((i) => !side.includes(i))
    world.counters.add(oneWay ? 'one-way cuts' : 'cuts')
    const names = (list: readonly number[]): string =>
      list.map((i) => world.machines[i]?.name ?? '?').join('')
    const between = `${names(side)} ${oneWay ? '→' : '|'} ${names(others)}`
    world.trace?.note(world.now, `cut: ${between} for ${ms} ms`)
    const heal = world.network.cut(side, others, oneWay)
    later(ms, () => {
      world.trace?.note(world.now, `healed: ${names(side)} and ${names(others)}`)
      heal()
    })
  },
  renumber: (fault, at, gone) => ({ ...fault, with: fault.with.filter((i) => !gone(i)).map(at) }),
}
