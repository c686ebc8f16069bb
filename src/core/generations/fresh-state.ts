/** Creates the in-memory state that a node resets after each disaster recovery (`muster recover`). */
import type { Millis } from '../base/ids.ts'
import { startHeartbeats } from '../consensus/heartbeats.ts'
import { startReplication } from '../consensus/roles.ts'
import { initialStaleDiskCheckState } from '../consensus/stale-disk-check.ts'
import { startLocks } from '../locks/permits.ts'
import { startAdmission } from '../membership/admission.ts'
import type { GenerationRoot } from '../plan/plan.ts'
import type { StateOfGeneration } from '../state.ts'
import { startGenerations } from './generations.ts'

export const startOfGeneration = (now: Millis, root: GenerationRoot | null): StateOfGeneration => ({
  root,
  formerPlans: [],
  replication: startReplication(now, root?.first.term),
  heartbeats: startHeartbeats(now),
  staleDiskCheck: initialStaleDiskCheckState(now),
  generations: startGenerations(now),
  admission: startAdmission(now),
  locks: startLocks(now),
  proposals: new Map(),
})
