/**
 * Checks rule 16: if all initial members run this release, the cluster gets its format level and volume backup
 * settings, whichever machines lose power. A run is exempt if the first leader never saw an initial member's record.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { levelOf, MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { CURRENT_CORE } from '../engine/releases.ts'
import type { World } from '../engine/world.ts'
import type { Copies } from './copies.ts'
import type { Oracle } from './watch.ts'

export interface InitialLevelOracle extends Oracle {
  /** Describes what the new cluster still lacks, or returns null. */
  missing(): string | null
}

export function createInitialLevelOracle(
  world: () => World,
  copies: Copies,
  byzantineIds: ReadonlySet<NodeId>,
): InitialLevelOracle {
  /** The records that each machine held when it wrote its state during bootstrap. */
  const seenBy = new Map<NodeId, Set<NodeId>>()
  let isDecided = false
  /** The cluster generation that must reach the level. */
  let expectedGeneration: string | null = null

  return {
    persisted: (id, { founding, genesis, certified }, before) => {
      if (isDecided || (founding.term === 0 && genesis === null)) return
      const { machines, counters } = world()
      isDecided = byzantineIds.size > 0 || machines.some(({ core }) => core !== CURRENT_CORE)
      if (isDecided) return
      const first = certified?.plan.history[0]
      if (first === undefined) {
        if (before?.voting.accepted != null) return
        const records = machines.find(({ keys }) => keys.id === id)?.state?.gossip.records.keys() ?? []
        seenBy.set(id, new Set([...(seenBy.get(id) ?? []), ...records]))
        return
      }
      isDecided = true
      if (first.cause !== 'lead' || first.node === null || copies.has(first.node)) return
      const seen = seenBy.get(first.node)
      if (genesis?.genesis.members.every((member) => seen?.has(member.id)))
        expectedGeneration = certified?.plan.era ?? null
      else if (levelOf(certified?.plan) < MAX_FORMAT_LEVEL) {
        counters.add('exempt: the first leader never saw an initial member')
        counters.unchecked(16)
      }
    },
    missing: () => {
      const { machines, oracles } = world()
      const plan = oracles.plans.newest()?.plan
      if (plan === undefined || plan.era !== expectedGeneration) return null
      const initial = plan.raisedFrom ?? levelOf(plan)
      if (initial < MAX_FORMAT_LEVEL) return `the new cluster was left at format level ${initial}`
      const wantsBackups = machines.every(({ settings }) => settings.cluster.volumeBackupsMs !== undefined)
      const isLost = wantsBackups && plan.settings.volumeBackupsMs === undefined
      return isLost ? 'the new cluster has no volume backups' : null
    },
  }
}
