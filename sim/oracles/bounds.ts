/**
 * Nothing grows without end: traffic, messages, disks. The bounds are several times what was measured over
 * thousands of seeds: they find storms and leaks, not waste.
 */
import { encode } from '@ipld/dag-cbor'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Violate } from './watch.ts'

export interface BoundsOracle {
  sent(machine: Machine): void
  carried(machine: Machine, bytes: number): void
  /** The disks. Costly: encodes them. */
  weigh(): void
}

const WINDOW_MS = 10_000
/** To each peer. */
const MESSAGES_MAX = 500
const BYTES_MAX = 100_000
/** A genesis with its promises, or all records. */
const MESSAGE_BYTES_MAX = 16 * 1024
const MESSAGE_BYTES_PER_MACHINE_MAX = 2 * 1024
/** A plan, a genesis and an accepted proposal, with all their signatures. */
const DISK_BYTES_MAX = 16 * 1024
const DISK_BYTES_PER_MACHINE_MAX = 4 * 1024

/** @param isProvoked a liar asks for much: only sizes are bounded, not traffic */
export function createBounds(violate: Violate, world: () => World, isProvoked: boolean): BoundsOracle {
  const windows = new Map<number, { since: number; messages: number; bytes: number }>()

  const windowOf = ({ index }: Machine): { since: number; messages: number; bytes: number } => {
    const { now } = world()
    const known = windows.get(index)
    if (known !== undefined && now - known.since < WINDOW_MS) return known
    const fresh = { since: now, messages: 0, bytes: 0 }
    windows.set(index, fresh)
    return fresh
  }

  /**
   * A machine that was frozen or off answers all messages that waited for it, and asks as often as others
   * spoke meanwhile. So ten times as much traffic is allowed then.
   */
  const patience = (): number =>
    world().machines.some(({ awakeSince }) => world().now - awakeSince < 2 * WINDOW_MS && awakeSince > 0)
      ? 10
      : 1

  const isTooMuch = (amount: number, most: number): boolean =>
    !isProvoked && amount > most && amount > most * patience()

  return {
    sent: (machine) => {
      const window = windowOf(machine)
      window.messages += 1
      const peers = Math.max(1, world().machines.length - 1)
      if (isTooMuch(window.messages, MESSAGES_MAX * peers)) {
        violate(
          11,
          `${machine.name} says more than ${MESSAGES_MAX} messages to each in ${WINDOW_MS / 1000} s`,
        )
      }
    },
    carried: (machine, bytes) => {
      const window = windowOf(machine)
      window.bytes += bytes
      const peers = Math.max(1, world().machines.length - 1)
      const largest = MESSAGE_BYTES_MAX + MESSAGE_BYTES_PER_MACHINE_MAX * world().machines.length
      if (bytes > largest) violate(11, `${machine.name} sends a message of ${bytes} bytes`)
      if (isTooMuch(window.bytes, BYTES_MAX * peers)) {
        violate(11, `${machine.name} sends more than ${BYTES_MAX} bytes to each in ${WINDOW_MS / 1000} s`)
      }
    },
    weigh: () => {
      // All disks hold much the same: one is enough where their bytes are not at hand anyway.
      const { machines, encoded } = world()
      for (const { name, disk } of encoded ? machines : machines.slice(0, 1)) {
        if (disk.durable === null) continue
        const { length } = encode(disk.durable)
        const limit = DISK_BYTES_MAX + DISK_BYTES_PER_MACHINE_MAX * world().machines.length
        if (length > limit) violate(11, `${name} has ${length} bytes on its disk`)
      }
    },
  }
}
