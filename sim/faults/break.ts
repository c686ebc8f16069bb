/** A connection breaks, and is dialled again. */
import { type FaultType, withOther } from './fault.ts'

export interface Break {
  readonly kind: 'break'
  readonly other: number
}

export const breakLink: FaultType<Break> = {
  draw: ({ other }) => ({ kind: 'break', other: other() }),
  inject: ({ world }, { machine, other }) => world.network.breakLink(machine, other),
  renumber: withOther,
}
