/** Declares a schedule: the machines, the network and the timed faults of one run. draw-schedule.ts generates one. */

import type { ClusterSettings } from '../../src/core/base/settings.ts'
import type { ByzantinePlan } from '../actors/byzantine-node.ts'
import type { Fault } from '../faults/list.ts'
import type { NetworkPlan } from '../network/network.ts'
import type { Random } from './random.ts'
import type { Release } from './releases.ts'
import type { AppPlan } from './world.ts'

export interface MachinePlan {
  readonly startAt: number
  readonly expect: number
  readonly hostName: string
  readonly preference: 'prefer' | 'neutral' | 'avoid'
  readonly cpus: number
  readonly memoryMiB: number
  readonly driftPpm: number
  readonly wallOffsetMs: number
  readonly diskMs: readonly number[]
  /** The machine's own configuration. If it is absent, the machine uses the schedule's `cluster` settings. */
  readonly file?: OwnFile
  /** The earlier release that the machine starts with. */
  readonly release?: Release
  /** The serial number of a board without DMI or a disk serial number, whose machine ID changes at every boot. */
  readonly board?: string
}

export interface Schedule {
  readonly seed: number
  readonly machines: readonly MachinePlan[]
  readonly cluster: ClusterSettings
  readonly settleMs: number
  readonly network: NetworkPlan
  readonly faults: readonly Fault[]
  readonly byzantine: ByzantinePlan | null
  readonly operator?: boolean
  /** The machines have A/B slots. */
  readonly hasSlots?: boolean
  /** Operators run guarded commands, and machines have boot IDs. */
  readonly hasGuardedCommands?: boolean
  /** The machines and faults stay within the conditions of rule 30, so only one cluster may form. */
  readonly isRack?: boolean
  readonly apps?: readonly AppPlan[]
  readonly crypto: 'symbolic' | 'real'
  /** Messages and disks pass through the real encoding and schemas. */
  readonly encoded: boolean
  /** The time at which the fault-free final phase begins. */
  readonly calmAt: number
  /** Every healthy machine must be ready within this time after `calmAt` (rule 11). */
  readonly boundMs: number
  /** A fixed end time for the run. If it is null, the run ends when the cluster has converged. */
  readonly endAt: number | null
}

export type ScheduleExtension = (schedule: Schedule, random: Random) => Schedule

/** The settings that may differ. All files agree on the immutable settings and on the operator key. */
export type OwnFile = Omit<ClusterSettings, 'distribution' | 'vpnMode' | 'vpnCidr' | 'operators'>
