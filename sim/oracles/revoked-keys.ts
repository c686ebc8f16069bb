/** Checks rule 29. Simulated operators remove the stolen key only by revoking it, and never lift the revocation. */
import type { Plan } from '../../src/core/plan/plan.ts'
import type { World } from '../engine/world.ts'
import { STOLEN_KEY } from '../faults/stolen-key.ts'
import type { Oracle, Violate } from './watch.ts'

const isAuthorized = (plan: Plan): boolean => plan.settings.operators.includes(STOLEN_KEY)
const isRevoked = (plan: Plan): boolean => plan.revokedKeys?.includes(STOLEN_KEY) === true

export const createRevokedKeyOracle = (violate: Violate, world: () => World): Oracle => ({
  persisted(_, { certified, eras }, before) {
    const own = before?.certified
    if (certified === null || certified === own) return
    const { plan, index } = certified
    // A recovery continues from the survivors' plan, which can be older than this node's.
    const previous = own?.plan.era === plan.era ? own.plan : eras.at(-1)?.start.base.plan
    if (previous === undefined) return
    const wasRemoved = isAuthorized(previous) && !isAuthorized(plan)
    if (wasRemoved) world().counters.add('keys revoked')
    if ((wasRemoved || isRevoked(previous)) && !isRevoked(plan))
      violate(29, `plan ${index} forgets a revocation`)
    if (isRevoked(plan) && isAuthorized(plan)) violate(29, `plan ${index} authorizes a revoked key`)
  },
})
