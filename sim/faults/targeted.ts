/** Repeatedly injects faults into the machine that all others wait for, as in figure 8 of the Raft paper. */
import { assertNever } from '../../src/core/base/ids.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import type { Machine } from '../machine/machine.ts'
import type { ComponentFault } from './components.ts'
import type { Crash } from './crash.ts'
import type { Cut } from './cut.ts'
import type { FaultContext, FaultType } from './fault.ts'
import type { Pause } from './pause.ts'
import type { Sever } from './sever.ts'
import type { Target } from './target.ts'

export interface TargetedFault {
  readonly kind: 'targeted'
  readonly ms: number
  readonly everyMs: number
  readonly how: 'crash' | 'cut' | 'sever' | 'pause' | 'hang' | 'fail'
  readonly offMs: number
  readonly perMille: number
  /** Targets holders of the disruption lock, instead of leaders and bootstrap candidates. */
  readonly holder?: boolean
  /** Targets the other servers while one server holds the disruption lock to go down. */
  readonly beside?: boolean
  /** Targets the lock holder during its trial boot. */
  readonly trial?: boolean
  /** Makes one random decision per candidacy, leadership or lock, instead of one per check. */
  readonly once?: boolean
}

export const targeted: FaultType<TargetedFault> = {
  weight: 2,
  isEverywhere: true,
  counters: ['leaders targeted'],
  draw: ({ random, ms }) => ({
    kind: 'targeted',
    everyMs: random.pick([20, 200, 1_500, 4_000, 9_000]),
    how: random.pick(['crash', 'cut', 'pause']),
    offMs: random.pick([0, 100, 3_000, 6_000, 20_000]),
    ms: ms(),
    perMille: 400,
  }),
  inject: (context, fault) => {
    const random = randomFrom(context.world.seed, `hunt ${fault.at} ${fault.machine}`)
    poll(context, fault, random, new Set())
  },
}

function poll(
  context: FaultContext,
  fault: TargetedFault & Target,
  random: Random,
  known: Set<number>,
): void {
  const { world, calmAt } = context
  const until = Math.min(fault.at + fault.ms, calmAt)
  if (world.now >= until) return
  world.at(Math.min(until, world.now + fault.everyMs), () => poll(context, fault, random, known))
  const candidates = world.machines.filter((machine) => isTarget(machine, fault))
  const fresh = fault.once === true ? candidates.filter(({ index }) => !known.has(index)) : candidates
  known.clear()
  for (const { index } of candidates) known.add(index)
  const victim = fresh.find(() => random.perMille(fault.perMille))
  if (victim === undefined) return
  world.counters.add('leaders targeted')
  context.inject<InjectedFault>({
    at: fault.at,
    machine: victim.index,
    ...faultFor(fault, victim.index, world.machines.length, random),
  })
}

function isTarget({ state, paused, keys, os }: Machine, { holder, beside, trial }: TargetedFault): boolean {
  if (state === null || paused) return false
  const plan = state.durable.certified?.plan
  if (beside === true) {
    const goesDown = plan?.act?.kind === 'upgrade' || plan?.act?.kind === 'reboot'
    return goesDown && plan.act?.node !== keys.id && plan.voters.includes(keys.id)
  }
  if (trial === true && os?.isOnTrial !== true) return false
  return holder === true || trial === true
    ? plan?.act?.node === keys.id
    : state.replication.leadership !== null || state.bootstrap.candidacy !== null
}

function faultFor(
  { how, offMs }: TargetedFault,
  index: number,
  count: number,
  random: Random,
): InjectedFault {
  switch (how) {
    case 'crash': {
      const point = random.pick(['in-write', 'after-write', 'after-write', 'between-effects', null] as const)
      return { kind: 'crash', point, power: random.perMille(500), skip: random.pick([0, 1, 1, 2]), offMs }
    }
    case 'cut': {
      const others = Array.from({ length: count }, (_, i) => i).filter((i) => i !== index)
      const together = others.filter(() => random.perMille(300))
      return { kind: 'cut', with: together, oneWay: random.perMille(400), ms: offMs }
    }
    case 'sever':
      return { kind: 'sever', other: random.below(count), oneWay: random.perMille(400), ms: offMs }
    case 'pause':
      return { kind: 'pause', ms: offMs }
    case 'hang':
      return { kind: 'datastore-hang', ms: offMs }
    case 'fail':
      return { kind: 'datastore-fails', ms: offMs }
    default:
      return assertNever(how)
  }
}

type InjectedFault =
  Crash | Cut | Sever | Pause | ComponentFault<'datastore-hang'> | ComponentFault<'datastore-fails'>
