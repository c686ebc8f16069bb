/** Simulates the host's part of a drain. The production code decides which pods it evicts. */
import { DRAIN_ANSWER_TTL_MS } from '../../src/core/base/timing.ts'
import { type DrainPass, planDrainPass } from '../../src/core/rollouts/drain-pass.ts'
import { evictionHoldsOn } from '../../src/core/status/apps/disruption.ts'
import { randomFrom } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import { checkEviction } from '../oracles/evictions.ts'
import type { Machine } from './machine.ts'

/** The times from a server's answer to the evictions. */
const DELAYS_MS = [0, 2_000, 12_000] as const

interface Drain {
  readonly attempt: number
  /** A restarted daemon begins its drain again. */
  readonly daemon: Machine['state']
  readonly cordonedAt: number
  pending: { readonly askedAt: number; readonly dueAt: number; readonly pass: DrainPass } | null
}

/** Returns a function that continues the machine's drain, and tells whether the machine is empty. */
export function createDrain(world: World, machine: Machine): (attempt: number) => boolean {
  const random = randomFrom(world.seed, `drain ${machine.index}`)
  let drain: Drain | null = null
  return (attempt) => {
    const { pods, now } = world
    if (pods === null || world.machines.length === 1) return true
    if (drain?.attempt !== attempt || drain.daemon !== machine.state || !pods.cordoned.has(machine))
      drain = { attempt, daemon: machine.state, cordonedAt: now, pending: null }
    pods.cordoned.add(machine)
    const own = pods.all.filter((pod) => pod.machine === machine)
    if (own.length === 0) return true
    const waitedMs = now - drain.cordonedAt
    if (drain.pending === null) {
      const voters = machine.state?.durable.certified?.plan.voters ?? []
      const servers = voters.flatMap((id) => world.machineOf(id) ?? [])
      const holds = pods.observe(servers, (index) => evictionHoldsOn(machine.name, index, []))
      const pass = planDrainPass(holds, { machine: machine.name, waitedMs, timeoutMs: 0 })
      drain.pending = { askedAt: now, dueAt: now + random.pick(DELAYS_MS), pass }
    }
    const { askedAt, dueAt, pass } = drain.pending
    if (now < dueAt) return false
    drain.pending = null
    if (now - askedAt > DRAIN_ANSWER_TTL_MS) return false
    for (const pod of own.filter(({ uid }) => pass.mayEvict(uid))) {
      world.trace?.machine(machine, `evicts ${pod.uid}`)
      checkEviction(world, pods, pod, { waitedMs, warnings: pass.warnings })
      pods.replace(pod, 'eviction')
    }
    return false
  }
}
