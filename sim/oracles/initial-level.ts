/**
 * Checks the liveness part of rule 16. If all initial members run this release, the cluster starts at the base format
 * level and with its volume backup settings, whichever machines lose power. An older cluster reaches that level without
 * an operator.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { BASE_FORMAT_LEVEL, levelOf } from '../../src/core/base/levels.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import { CURRENT_CORE } from '../engine/releases.ts'
import type { World } from '../engine/world.ts'
import type { Copies, InitialLevelOracle } from './types.ts'

export function createInitialLevelOracle(
  world: () => World,
  copies: Copies,
  byzantineIds: ReadonlySet<NodeId>,
): InitialLevelOracle {
  let isDecided = false
  /** The cluster generation that must start at the level. */
  let expectedGeneration: string | null = null

  const missingAtStart = (plan: Plan): string | null => {
    const initialLevel = plan.raisedFrom ?? levelOf(plan)
    if (initialLevel < BASE_FORMAT_LEVEL) return `the new cluster was left at format level ${initialLevel}`

    const wantsBackups = world().machines.every(
      ({ settings }) => settings.cluster.volumeBackupsMs !== undefined,
    )
    const isLost = wantsBackups && plan.settings.volumeBackupsMs === undefined
    return isLost ? 'the new cluster has no volume backups' : null
  }

  /** Whether all members are up, run this release, have no A/B slots that could hold an older one, and have a leader. */
  const mustBeRaised = ({ members }: Plan): boolean =>
    world().hasEarlierReleases &&
    byzantineIds.size === 0 &&
    members.every(({ id }) => {
      const { core, os, state } = world().machines.find(({ keys }) => keys.id === id) ?? {}
      const takesPart = state != null && state.blocked === null && state.replication.leader !== null
      return core === CURRENT_CORE && os === null && takesPart && !copies.has(id)
    })

  return {
    persisted: (_id, { founding, genesis, certified }) => {
      if (isDecided || (founding.term === 0 && genesis === null)) return
      isDecided = byzantineIds.size > 0 || world().machines.some(({ core }) => core !== CURRENT_CORE)
      const first = certified?.plan.history[0]
      if (isDecided || first === undefined) return

      isDecided = true
      if (first.cause !== 'lead' || first.node === null || copies.has(first.node)) return
      expectedGeneration = certified?.plan.era ?? null
    },
    missing: () => {
      const plan = world().oracles.plans.newest()?.plan
      if (plan === undefined) return null
      if (plan.era === expectedGeneration) return missingAtStart(plan)

      const isOverdue = levelOf(plan) < BASE_FORMAT_LEVEL && mustBeRaised(plan)
      return isOverdue ? `the leader has not raised the cluster from format level ${levelOf(plan)}` : null
    },
  }
}
