/** Creates the in-memory state that a node resets after each disaster recovery (`muster recover`). */
import type { Millis } from '../base/ids.ts'
import { initialHeartbeatState } from '../consensus/heartbeats.ts'
import { initialReplicationState } from '../consensus/roles.ts'
import { initialStaleDiskCheckState } from '../consensus/stale-disk-check.ts'
import { initialLockState } from '../locks/permits.ts'
import { initialAdmissionState } from '../membership/admission.ts'
import type { GenerationRoot } from '../plan/plan.ts'
import type { StateOfGeneration } from '../state.ts'
import { initialGenerationsState } from './generations.ts'

export const initialStateOfGeneration = (now: Millis, root: GenerationRoot | null): StateOfGeneration => ({
  root,
  formerPlans: [],
  replication: initialReplicationState(now, root?.first.term),
  heartbeats: initialHeartbeatState(now),
  staleDiskCheck: initialStaleDiskCheckState(now),
  generations: initialGenerationsState(now),
  admission: initialAdmissionState(now),
  locks: initialLockState(now),
  proposals: new Map(),
})
