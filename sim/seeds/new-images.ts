/** Adds A/B slots, and OS upgrades to good and broken images at bad moments. */
import type { RolloutPolicy } from '../../src/core/plan/os.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import type { Schedule, ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'
import { ISOLATING_IMAGES } from '../machine/slots.ts'
import { targetFrom, targetOthers, targetTrialBoot } from './targeted-faults.ts'

const QUIET_MS = 40_000
/** The time from the last fault until an operator checks the cluster again. */
const CALM_MS = 60_000
/** The time from an upgrade until isolated machines have fallen back. */
const ON_TRIAL_MS = 300_000
/** The time for all servers to reboot in sequence and be seen as healthy. */
const BOUND_MS = 2_400_000

export const withNewImages: ScheduleExtension = (schedule, random) => {
  const isLarge = schedule.machines.length > 9
  const isSameExpect = schedule.machines.every(({ expect }) => expect === schedule.machines[0]?.expect)
  if (isLarge || !isSameExpect || !random.perMille(200)) return schedule
  const calmAt = Math.max(schedule.calmAt, random.pick([120_000, 250_000]))
  const upgrades = drawUpgrades(random, schedule.machines.length, calmAt)
  const rollbackFaults = drawRollback(random, upgrades)
  const trialFaults = drawTrialBootFaults(schedule.seed, upgrades)
  const ends = [...rollbackFaults, ...trialFaults].map(
    (fault) => fault.at + ('ms' in fault ? fault.ms : 0) + 20_000,
  )
  return {
    ...schedule,
    hasSlots: true,
    calmAt: Math.max(calmAt, ...ends),
    boundMs: BOUND_MS,
    faults: [
      ...schedule.faults,
      ...upgrades.map(withoutPods(schedule)).map(cuttingOff(schedule.seed)),
      ...rollbackFaults,
      ...trialFaults,
    ],
  }
}

function drawTrialBootFaults(seed: number, upgrades: readonly Fault[]): Fault[] {
  const random = randomFrom(seed, 'hunts on trial')
  const last = upgrades.findLast(({ kind }) => kind === 'upgrade')
  if (last === undefined || !random.perMille(300)) return []
  return [targetTrialBoot(random, last.at, last.at + ON_TRIAL_MS)]
}

/** With Kubernetes, some images fail only the serving checks. */
function withoutPods({ seed, cluster }: Schedule): (fault: Fault) => Fault {
  const random = randomFrom(seed, 'images without pods')
  return (fault) =>
    fault.kind === 'upgrade' && cluster.k3s !== null && random.perMille(600)
      ? { ...fault, image: fault.image.replace(/^(sick|panics|missing)/, 'podless') }
      : fault
}

/** Replaces some images with ones that break the network, using a separate random stream. */
function cuttingOff(seed: number): (fault: Fault) => Fault {
  const random = randomFrom(seed, 'images that cut off')
  return (fault) =>
    fault.kind === 'upgrade' && random.perMille(250)
      ? { ...fault, image: fault.image.replace(/^[a-z]+/, random.pick(ISOLATING_IMAGES)) }
      : fault
}

function drawUpgrades(random: Random, count: number, calmAt: number): Fault[] {
  const faults: Fault[] = []
  // Few rollout steps overrun a maintenance window, so half of the seeds need a window to cover that case.
  const window = random.perMille(500) ? '22:00-05:00' : null
  const when = (): number => random.between(Math.min(calmAt, QUIET_MS), calmAt)
  for (let i = random.pick([1, 1, 1, 2]); i > 0; i--) {
    const at = when()
    faults.push({
      kind: 'upgrade',
      at,
      machine: random.below(count),
      image: `${random.pick(['good', 'good', 'good', 'panics', 'sick', 'missing'] as const)}-${i}`,
      policy: drawPolicy(random, window),
    })
    const how = ['crash', 'crash', 'cut', 'pause'] as const
    if (random.perMille(500))
      faults.push(targetFrom(random, at, { calmAt, how, perMille: 250, holderPerMille: 500 }))
  }
  for (const to of ['pause', 'resume', 'resume', 'abort', 'rollback'] as const) {
    if (random.perMille(150)) faults.push({ kind: 'steer-os', at: when(), machine: random.below(count), to })
  }
  // Create the worst moment for a reboot: another datastore member is unhealthy although its machine is up.
  for (const { at } of faults.filter(({ kind }) => kind === 'upgrade')) {
    if (!random.perMille(500)) continue
    const from = Math.min(calmAt, at + random.pick([0, 5_000, 15_000]))
    const ms = Math.min(calmAt - from, random.pick([30_000, 90_000]))
    faults.push({ kind: 'datastore-fails', at: from, machine: random.below(count), ms })
  }
  // The rollout must finish in the fault-free phase.
  if (random.perMille(700)) {
    const policy = { ...drawPolicy(random, window), canary: 0, acceptDowntime: true }
    const image = random.perMille(800) ? 'good-9' : `${random.pick(['panics', 'sick'] as const)}-9`
    faults.push({ kind: 'steer-os', at: calmAt, machine: 0, to: 'resume' })
    faults.push({ kind: 'upgrade', at: calmAt + CALM_MS, machine: 0, image, policy })
  }
  if (random.perMille(400)) faults.push(targetOthers(random, Math.min(calmAt, QUIET_MS), calmAt))
  if (random.perMille(250))
    faults.push({ kind: 'steer-os', at: when(), machine: random.below(count), to: 'limit' })
  return faults
}

/** Rolls back a good image, during its rollout or afterwards. */
function drawRollback(random: Random, upgrades: readonly Fault[]): Fault[] {
  const last = upgrades.findLast((fault) => fault.kind === 'upgrade' && fault.image.startsWith('good'))
  if (last === undefined || !random.perMille(500)) return []
  const { machine } = last
  const pausedAt = last.at + random.pick([30_000, 60_000, 120_000, 400_000])
  const at = pausedAt + random.pick([30_000, 60_000])
  const calmAt = at + random.pick([1_000, 60_000, 150_000])
  const how = ['crash', 'crash', 'cut', 'pause'] as const
  return [
    { kind: 'steer-os', at: pausedAt, machine, to: 'pause' },
    { kind: 'steer-os', at, machine, to: 'rollback' },
    targetFrom(random, at, { calmAt, how, perMille: 250, holderPerMille: 500 }),
  ]
}

const drawPolicy = (random: Random, window: string | null): RolloutPolicy => ({
  canary: random.pick([0, 0, 0, 1, 2]),
  maxUnavailable: random.pick([1, 1, 2]),
  acceptDowntime: random.perMille(500),
  healthDeadlineMs: random.pick([60_000, 120_000]),
  snapshot: false,
  window,
})
