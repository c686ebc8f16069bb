/** The network between a lab's machines, with fault injection. */
import { createSwitch } from './switch.ts'

/** Machines are numbered from 1. */
export interface Topology {
  plug(machine: number, machinePid: number): Promise<void>
  /** Returns the machine's address on its local network. */
  addressOf(machine: number): string
  /** Limits the bandwidth in both directions. */
  slow(machine: number, machinePid: number, megabits: number): Promise<void>
  unplug(machine: number): Promise<void>
  /** Partitions the network between the groups. A machine that is in no group can still reach all machines. */
  cut(groups: readonly (readonly number[])[]): Promise<void>
  /** Drops traffic in one direction only. */
  cutOneWay(from: number, to: number): Promise<void>
  /** Heals all partitions. */
  heal(): Promise<void>
  /** Keeps the network running after this process exits. */
  keep(): void
  /** Processes that hold the namespaces. */
  pids(): number[]
  unplugAll(): Promise<void>
  /** Removes the network synchronously, for exit handlers. */
  unplugNow(): void
}

/** Does not overlap muster's default mesh CIDR, 10.86.0.0/16. */
const NETWORK = '10.77.0'
const PREFIX = 16

/** Creates a LAN with one switch and no router. */
export async function createLan(): Promise<Topology> {
  const lan = await createSwitch()
  const addressOf = (machine: number): string => `${NETWORK}.${machine}`
  return {
    ...lan,
    addressOf,
    plug: (machine, pid) =>
      lan.plug(machine, pid, { address: addressOf(machine), prefix: PREFIX, gateway: null }),
    pids: () => [lan.pid],
  }
}
