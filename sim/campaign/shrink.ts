/**
 * Shrinks a failing schedule by dropping, shortening or weakening faults while the same rule is violated. The readiness
 * deadline (rule 11) never changes, because a shorter one would fail without any bug.
 */
import { errorText } from '../../src/core/base/error-text.ts'
import { runSchedule } from '../engine/run-schedule.ts'
import type { MachinePlan, Schedule } from '../engine/schedule.ts'
import { type Fault, kindOf } from '../faults/list.ts'

export interface Shrunk {
  readonly schedule: Schedule
  /** The violated rule, or 0 if the core threw an exception. */
  readonly rule: number
  readonly message: string
  readonly runs: number
}

interface Breach {
  readonly rule: number
  readonly message: string
  readonly at: number
}

export async function shrink(schedule: Schedule, mostRuns: number): Promise<Shrunk | null> {
  const first = await violationOf(schedule)
  if (first === null) return null
  let best = schedule
  let breach = first
  let runs = 1
  const accepts = async (candidate: Schedule): Promise<boolean> => {
    if (runs >= mostRuns || JSON.stringify(candidate) === JSON.stringify(best)) return false
    runs += 1
    const found = await violationOf(candidate)
    if (found?.rule !== first.rule) return false
    best = candidate
    breach = found
    return true
  }
  for (;;) {
    const before = best
    if (breach.rule !== 11) await accepts({ ...best, endAt: Math.ceil(breach.at) + 1 })
    await coarsely(() => best, accepts)
    await withoutFaults(() => best, accepts)
    for (let machine = best.machines.length - 1; machine >= 0 && best.machines.length > 1; machine--) {
      await accepts(withoutMachine(best, machine, true))
      if (machine < best.machines.length) await accepts(withoutMachine(best, machine, false))
    }
    for (const change of CHANGES) await accepts(change(best))
    for (let i = 0; i < best.machines.length; i++) {
      for (const change of MACHINE_CHANGES) await accepts(withMachine(best, i, change))
    }
    for (let i = 0; i < best.faults.length; i++) {
      for (const change of FAULT_CHANGES) await accepts(withFault(best, i, change))
    }
    if (best === before || runs >= mostRuns)
      return { schedule: best, rule: first.rule, message: breach.message, runs }
  }
}

async function violationOf(schedule: Schedule): Promise<Breach | null> {
  try {
    return (await runSchedule(schedule)).violation
  } catch (error) {
    return {
      rule: 0,
      message: `the core threw: ${errorText(error)}`,
      at: 0,
    }
  }
}

/** Removes whole fault kinds and groups of machines. This comes first, because runs with many machines are slowest. */
async function coarsely(
  now: () => Schedule,
  accepts: (candidate: Schedule) => Promise<boolean>,
): Promise<void> {
  await accepts({ ...now(), faults: [] })
  for (const kind of new Set(now().faults.map((fault) => fault.kind))) {
    await accepts({ ...now(), faults: now().faults.filter((fault) => fault.kind !== kind) })
  }
  for (let size = now().machines.length >> 1; size > 1; size >>= 1) {
    for (const isExpected of [true, false]) {
      while (now().machines.length > size && (await accepts(withoutLast(now(), size, isExpected))));
    }
  }
}

/** Leaves out half of the faults, then a quarter, and so on (Zeller's ddmin). */
async function withoutFaults(
  now: () => Schedule,
  accepts: (candidate: Schedule) => Promise<boolean>,
): Promise<void> {
  for (let size = now().faults.length; size >= 1; size = Math.floor(size / 2)) {
    for (let from = 0; from < now().faults.length;) {
      const { faults } = now()
      const left = [...faults.slice(0, from), ...faults.slice(from + size)]
      if (!(await accepts({ ...now(), faults: left }))) from += size
    }
  }
}

/** Removes a machine from the schedule. If `isExpected` is set, `expect` is reduced too. */
function withoutMachine(schedule: Schedule, gone: number, isExpected: boolean): Schedule {
  const renumbered = (i: number): number => (i > gone ? i - 1 : i)
  const isGone = (i: number): boolean => i === gone
  const machines = schedule.machines
    .filter((_machine, i) => i !== gone)
    .map((machine) => ({ ...machine, expect: Math.max(1, machine.expect - (isExpected ? 1 : 0)) }))
  const faults = schedule.faults.flatMap((fault): Fault[] => {
    const { isEverywhere, renumber } = kindOf(fault)
    if (isGone(fault.machine) && isEverywhere !== true) return []
    const moved = { ...fault, machine: Math.max(0, Math.min(renumbered(fault.machine), machines.length - 1)) }
    const left = renumber === undefined ? moved : renumber(moved, renumbered, isGone)
    return left === null ? [] : [left]
  })
  return { ...schedule, machines, faults }
}

function withoutLast(schedule: Schedule, count: number, isExpected: boolean): Schedule {
  let smaller = schedule
  for (let i = 0; i < count; i++) {
    smaller = withoutMachine(smaller, smaller.machines.length - 1, isExpected)
  }
  return smaller
}

const CHANGES: readonly ((schedule: Schedule) => Schedule)[] = [
  (schedule) => ({ ...schedule, byzantine: null }),
  (schedule) => ({ ...schedule, crypto: 'symbolic', encoded: false }),
  (schedule) => ({ ...schedule, network: { ...schedule.network, lossPerMille: 0 } }),
  (schedule) => ({ ...schedule, network: { ...schedule.network, duplicatePerMille: 0 } }),
  (schedule) => ({ ...schedule, network: { ...schedule.network, ordered: true } }),
  (schedule) => ({ ...schedule, network: { ...schedule.network, delaysMs: [1] } }),
  (schedule) => ({ ...schedule, network: { ...schedule.network, discoverMs: [5] } }),
  (schedule) => ({ ...schedule, network: { ...schedule.network, redialMs: [20] } }),
  (schedule) => ({ ...schedule, network: { ...schedule.network, noticeMs: [1] } }),
  (schedule) => ({ ...schedule, cluster: { ...schedule.cluster, distribution: 'none' } }),
  (schedule) => ({ ...schedule, cluster: { ...schedule.cluster, servers: 'auto' } }),
  (schedule) => ({ ...schedule, settleMs: 2_000, isRack: false }),
  (schedule) => ({ ...schedule, machines: schedule.machines.map((machine) => ({ ...machine, ...PLAIN })) }),
  (schedule) => ({ ...schedule, calmAt: Math.max(1, ...schedule.faults.map(({ at }) => at + 1)) }),
  (schedule) => ({ ...schedule, calmAt: Math.ceil(schedule.calmAt / 2) }),
]

const PLAIN = {
  preference: 'neutral',
  cpus: 4,
  memoryMiB: 2_048,
  driftPpm: 0,
  wallOffsetMs: 0,
  diskMs: [0],
} as const

const MACHINE_CHANGES: readonly ((machine: MachinePlan, index: number) => MachinePlan)[] = [
  (machine) => ({ ...machine, ...PLAIN }),
  ({ file: _, ...machine }) => machine,
  (machine) => ({ ...machine, startAt: 0 }),
  (machine) => ({ ...machine, startAt: Math.floor(machine.startAt / 2) }),
  (machine) => ({ ...machine, diskMs: PLAIN.diskMs }),
  (machine) => ({ ...machine, driftPpm: 0, wallOffsetMs: 0 }),
  (machine) => ({ ...machine, preference: 'neutral', cpus: PLAIN.cpus, memoryMiB: PLAIN.memoryMiB }),
  (machine, index) => ({ ...machine, hostName: `host-${index}` }),
]

const FAULT_CHANGES: readonly ((fault: Fault) => Fault)[] = [
  (fault) => (hasPause(fault) ? { ...fault, offMs: 0 } : fault),
  (fault) => (hasPause(fault) ? { ...fault, offMs: Math.floor(fault.offMs / 2) } : fault),
  (fault) => ('ms' in fault ? { ...fault, ms: Math.ceil(fault.ms / 2) } : fault),
  (fault) => ('power' in fault ? { ...fault, power: false } : fault),
  (fault) => ('skip' in fault ? { ...fault, skip: 0 } : fault),
  (fault) => ('with' in fault ? { ...fault, with: [] } : fault),
  (fault) => ('oneWay' in fault ? { ...fault, oneWay: false } : fault),
]

type Pausing = Extract<Fault, { offMs: number }>

const hasPause = (fault: Fault): fault is Pausing => 'offMs' in fault && typeof fault.offMs === 'number'

const withMachine = (
  schedule: Schedule,
  at: number,
  change: (machine: MachinePlan, index: number) => MachinePlan,
): Schedule => ({
  ...schedule,
  machines: schedule.machines.map((machine, i) => (i === at ? change(machine, i) : machine)),
})

const withFault = (schedule: Schedule, at: number, change: (fault: Fault) => Fault): Schedule => ({
  ...schedule,
  faults: schedule.faults.map((fault, i) => (i === at ? change(fault) : fault)),
})

export const sizeOf = ({ machines, faults, byzantine, endAt, calmAt }: Schedule): string =>
  `${machines.length} machines, ${faults.length} faults${byzantine === null ? '' : ', a Byzantine node'}, ${((endAt ?? calmAt) / 1000).toFixed(1)} s`
