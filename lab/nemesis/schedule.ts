/**
 * Generates a fault schedule from a seed. Two lanes run in parallel: one for servers and the network, and one for
 * agents. Faults in the same lane never overlap, but a server may still be recovering when the next fault begins. Each
 * lane starts by injecting each of its faults once.
 */
import { type Random, randomFrom } from '../../sim/engine/random.ts'

const HOST_FAULTS = ['kill', 'pause', 'power'] as const
const SERVER_FAULTS = ['kill-etcd', 'isolate', 'groups', 'one-way', 'pair', 'blackout'] as const
/** Faults for agents only, because a server with a wiped disk would need an operator. */
const AGENT_FAULTS = ['wipe'] as const
/** These need a specially prepared host. */
const PLACED_FAULTS = ['full-disk', 'clock'] as const

export const FAULTS = [...HOST_FAULTS, ...SERVER_FAULTS, ...AGENT_FAULTS, ...PLACED_FAULTS] as const
export type NemesisFault = (typeof FAULTS)[number]

export type Lane = 'servers' | 'agents'

export interface NemesisStep {
  readonly kind: NemesisFault
  /** Whether the fault targets the leader instead of a random host. */
  readonly atLeader: boolean
  readonly waitsUntilHealthy: boolean
  readonly holdMs: number
  readonly restMs: number
  /** The seed for the fault's details, such as the host, the partition groups and the direction. */
  readonly seed: number
}

export interface ScheduleOptions {
  /** The duration of each lane. The first round is always completed. */
  readonly lengthMs: number
  readonly holdMs: readonly [number, number]
  readonly restMs: readonly [number, number]
  readonly agents: number
  /** The lane of the host with the small disk, or null if there is none. */
  readonly fullDisk: Lane | null
  /** The lane of the host with the adjustable clock, or null if there is none. */
  readonly clock: Lane | null
}

export type Schedule = Readonly<Record<Lane, readonly NemesisStep[]>>

/** The share of faults that target the leader, per mille. */
const AT_LEADER = 400
/** The share of steps that first wait for a healthy cluster, per mille. */
const WAITS_UNTIL_HEALTHY = 500
/** The length of an outage of all servers but one, regardless of the length of other faults. */
const BLACKOUT_MS = 500

export function drawSchedule(seed: number, options: ScheduleOptions): Schedule {
  return { servers: drawLane(seed, 'servers', options), agents: drawLane(seed, 'agents', options) }
}

export function kindsOf(lane: Lane, options: ScheduleOptions): NemesisFault[] {
  const kinds: NemesisFault[] = []
  if (lane === 'servers') kinds.push(...HOST_FAULTS, ...SERVER_FAULTS)
  else if (options.agents > 0) kinds.push(...HOST_FAULTS, ...AGENT_FAULTS)
  if (options.fullDisk === lane) kinds.push('full-disk')
  if (options.clock === lane) kinds.push('clock')
  return kinds
}

function drawLane(seed: number, lane: Lane, options: ScheduleOptions): NemesisStep[] {
  const random = randomFrom(seed, `nemesis ${lane}`)
  const kinds = kindsOf(lane, options)
  const steps: NemesisStep[] = []
  if (kinds.length === 0) return steps
  let spentMs = 0
  const add = (kind: NemesisFault, isFirst: boolean): void => {
    const step = drawStep(random, lane, kind, isFirst, options)
    steps.push(step)
    spentMs += step.holdMs + step.restMs
  }
  for (const kind of random.shuffled(kinds)) add(kind, true)
  while (spentMs < options.lengthMs) add(random.pick(kinds), false)
  // A restarted daemon needs time to adopt its running etcd, so a power cut must not follow within 0.4 s.
  const afterKill = steps.findIndex(({ kind }) => kind === 'kill') + 1
  return steps.map((step, i) => (i === afterKill ? { ...step, waitsUntilHealthy: true } : step))
}

function drawStep(
  random: Random,
  lane: Lane,
  kind: NemesisFault,
  isFirst: boolean,
  { holdMs, restMs }: ScheduleOptions,
): NemesisStep {
  // Every run must cover two cases. The first power cut hits the leader, to force an election. The first kill waits for
  // a healthy cluster, so that the restarted daemon adopts a running etcd.
  const atLeader = random.perMille(AT_LEADER) || (isFirst && kind === 'power')
  const waitsUntilHealthy = random.perMille(WAITS_UNTIL_HEALTHY) || (isFirst && kind === 'kill')
  return {
    kind,
    atLeader: lane === 'servers' && atLeader,
    waitsUntilHealthy,
    holdMs: kind === 'blackout' ? BLACKOUT_MS : random.between(...holdMs),
    restMs: random.between(...restMs),
    seed: random.word(),
  }
}
