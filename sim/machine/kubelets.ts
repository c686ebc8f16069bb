/** Simulates probes of the kubelet port. A machine responds even without its daemon, but not without power. */
import { PROBE_MS } from '../../src/core/base/timing.ts'
import type { Effect } from '../../src/core/events.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from './machine.ts'

export function probeKubelets(world: World, from: Machine, effect: Extract<Effect, { kind: 'probe' }>): void {
  const { state } = from
  const unanswered = effect.machines.flatMap(({ id }) => {
    const other = world.machineOf(id)
    const answers =
      other?.mesh.isUp() === true &&
      from.mesh.isUp() &&
      world.network.canExchangePackets(from.index, other.index)
    if (answers) world.counters.add('kubelets that answered')
    // A failed probe does not count if the prober's own mesh is down.
    else if (state?.mesh.up === true) world.oracles.failover.missed(from, id)
    return answers ? [] : id
  })
  world.at(world.now + PROBE_MS, () => {
    if (from.state === state) from.handle({ kind: 'probed', at: effect.at, unanswered })
  })
}
