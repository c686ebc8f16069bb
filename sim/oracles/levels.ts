/**
 * Checks rule 16, using the real schemas and voters of the previous release to determine what it can read and compute.
 */

import type { NodeId } from '../../src/core/base/ids.ts'
import { BASE_FORMAT_LEVEL, FIRST_LEVEL } from '../../src/core/base/levels.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'
import { CURRENT_CORE } from '../engine/releases.ts'
import type { World } from '../engine/world.ts'
import type { LevelOracle } from './types.ts'
import type { Violate } from './watch.ts'

/** Every release must be able to read these messages, or it could form a second cluster. */
const OF_ALL_LEVELS: ReadonlySet<Message['kind']> = new Set(['digest', 'records', 'genesis.share'])

export function createLevelOracle(violate: Violate, world: () => World): LevelOracle {
  /** The highest level of the releases that each machine has run. */
  const supported = new Map<NodeId, number>()
  const ranEarlier = new Set<NodeId>()
  const raised = new Set<string>()
  let highest = FIRST_LEVEL

  const supportedBy = (id: NodeId): number => supported.get(id) ?? CURRENT_CORE.level

  const checkRaised = (plan: Plan, level: number): void => {
    const old = plan.members.find(({ id }) => supportedBy(id) < level)
    if (old !== undefined) violate(16, `${old.id} is a member at level ${plan.level}, and was never updated`)
    if (/MUSTER_|reader:|etcd-heartbeat:/.test(JSON.stringify([plan.settings, plan.rollout])))
      violate(16, `a plan of level ${plan.level} still stores a value in a field of the old format`)
    if (raised.has(`${plan.era} ${level}`)) return
    raised.add(`${plan.era} ${level}`)
    world().counters.add(plan.raisedFrom === undefined ? 'clusters begun at the new level' : 'levels raised')

    const raise = plan.history.findLast(({ cause }) => cause === 'raised')
    if (raise?.by?.who !== 'muster') return
    world().counters.add('levels raised by the leader')
    // The simulated slots report no format level, so only an operator may give them up.
    if (world().hasSlots) violate(16, 'the leader raised the level although a fallback slot may be too old')
  }

  return {
    started: ({ core, keys: { id }, disk: { durable } }) => {
      supported.set(id, Math.max(core.level, supported.get(id) ?? 0))
      if (core === CURRENT_CORE) return
      ranEarlier.add(id)
      if (durable !== null && !core.durableSchema.safeParse(durable).success)
        violate(16, `an earlier release treats the state of ${id} as corrupt, and moves it aside`)
    },
    reads: ({ core }, message) => {
      if (core === CURRENT_CORE || core.messageSchema.safeParse(message).success) return true
      if (core.level >= BASE_FORMAT_LEVEL || OF_ALL_LEVELS.has(message.kind))
        violate(16, `an earlier release cannot read a '${message.kind}'`)
      return false
    },
    logged: ({ keys, core }, event, { why }) => {
      if (
        ranEarlier.size > 0 &&
        // A machine that has just fallen back refuses to raise the level beyond its own.
        core.level >= highest &&
        event === 'message.refused' &&
        /does not follow from its base/.test(String(why))
      )
        violate(16, `${keys.id} computes another plan than the leader`)
    },
    persisted: (id, { certified, voting }, before) => {
      const plans = [voting.accepted?.plan, certified?.plan]
      // Track the level from the start, because the first fallback to an earlier release can come after the last raise.
      highest = Math.max(highest, ...plans.map((plan) => plan?.level ?? FIRST_LEVEL))
      if (ranEarlier.size === 0) return
      for (const plan of plans) if (plan?.level !== undefined) checkRaised(plan, plan.level)
      const [was, is] = [before?.certified?.plan, certified?.plan]
      if (is === undefined || was?.era !== is.era) return
      if ((is.level ?? 0) < (was.level ?? 0)) violate(16, `the level goes down on ${id}`)
      const hidden = was.settings.k3s?.server.env.MUSTER_FAILOVER_AFTER_MS
      const isOnlyRaised = is.level !== was.level && certified?.index === (before?.certified?.index ?? 0) + 1
      if (isOnlyRaised && hidden !== undefined && String(is.settings.failoverAfterMs) !== hidden)
        violate(
          16,
          `raising the level changes failover_after from ${hidden} to ${is.settings.failoverAfterMs}`,
        )
    },
  }
}
