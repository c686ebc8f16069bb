/**
 * Checks that traffic, message sizes and disk usage stay bounded. The limits are several times the typical maximum, so
 * they catch message storms and leaks but not mere inefficiency.
 */
import { encode } from '@ipld/dag-cbor'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { BoundsOracle } from './types.ts'
import type { Violate } from './watch.ts'

const WINDOW_MS = 10_000
/** The limits per peer and time window. */
const MESSAGES_MAX = 500
const BYTES_MAX = 100_000
/** The largest messages are a genesis with its promises, and the full set of records. */
const MESSAGE_BYTES_MAX = 16 * 1024
const MESSAGE_BYTES_PER_MACHINE_MAX = 2 * 1024
/** A disk holds a plan, a genesis and an accepted proposal, with all their signatures. */
const DISK_BYTES_MAX = 16 * 1024
const DISK_BYTES_PER_MACHINE_MAX = 4 * 1024
/** A replaced server leaves an entry in the list of former members, and two signed voter changes. */
const DISK_BYTES_PER_FORMER_ID_MAX = 1_536
/** Each recovery keeps the plan from which it started. */
const DISK_BYTES_PER_RECOVERY_MAX = 8 * 1024

/** If `isProvoked` is set, a Byzantine node triggers many replies, so only sizes are checked and not rates. */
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

  /** Allows ten times the traffic after a freeze or restart, because the machine then processes a backlog. */
  const burstFactor = (): number =>
    world().machines.some(({ awakeSince }) => world().now - awakeSince < 2 * WINDOW_MS && awakeSince > 0)
      ? 10
      : 1

  const isTooMuch = (amount: number, most: number): boolean =>
    !isProvoked && amount > most && amount > most * burstFactor()

  return {
    sent: (machine) => {
      const window = windowOf(machine)
      window.messages += 1
      const peers = Math.max(1, world().machines.length - 1)
      if (isTooMuch(window.messages, MESSAGES_MAX * peers)) {
        violate(
          11,
          `${machine.name} sends more than ${MESSAGES_MAX} messages per peer in ${WINDOW_MS / 1000} s`,
        )
      }
    },
    recordTraffic: (machine, bytes) => {
      const window = windowOf(machine)
      window.bytes += bytes
      const peers = Math.max(1, world().machines.length - 1)
      const largest = MESSAGE_BYTES_MAX + MESSAGE_BYTES_PER_MACHINE_MAX * world().machines.length
      if (bytes > largest) violate(11, `${machine.name} sends a message of ${bytes} bytes`)
      if (isTooMuch(window.bytes, BYTES_MAX * peers)) {
        violate(11, `${machine.name} sends more than ${BYTES_MAX} bytes per peer in ${WINDOW_MS / 1000} s`)
      }
    },
    checkDiskSizes: () => {
      // All disks are similar, so check only one unless they are already encoded.
      const { machines, encoded } = world()
      for (const { name, disk } of encoded ? machines : machines.slice(0, 1)) {
        if (disk.durable === null) continue
        const { length } = encode(disk.durable)
        const formerIds = machines.flatMap((machine) => machine.formerIds).length
        const limit =
          DISK_BYTES_MAX +
          DISK_BYTES_PER_MACHINE_MAX * machines.length +
          DISK_BYTES_PER_FORMER_ID_MAX * formerIds +
          DISK_BYTES_PER_RECOVERY_MAX * disk.durable.eras.length
        if (length > limit) violate(11, `${name} has ${length} bytes on its disk`)
      }
    },
  }
}
