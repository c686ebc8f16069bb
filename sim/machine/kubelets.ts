/** Simulates probes of the kubelet port. A machine responds even without its daemon, but not without power. */
import { KUBELET_PROBE_TIMEOUT_MS } from '../../src/core/base/timing.ts'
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
    return answers ? [] : id
  })
  const startedAt = world.now
  // A failed probe does not count if the host has reported that the prober's own mesh is down.
  const missed = from.mesh.isReportedUp() ? unanswered : []
  world.at(startedAt + KUBELET_PROBE_TIMEOUT_MS, () => {
    if (from.state !== state) return
    for (const id of missed) world.oracles.failover.missed(from, id, startedAt)
    from.handle({ kind: 'probed', at: effect.at, unanswered })
  })
}
