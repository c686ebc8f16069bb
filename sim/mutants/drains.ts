/** Planted bugs in the decision which pods a drain evicts (rule 28). */
import type { Mutant } from './mutant.ts'

export const drainMutants: readonly Mutant[] = [
  {
    name: 'drain: the last ready replica is evicted',
    file: 'status/apps/disruption.ts',
    from: "? 'no-place' : 'last-replica'",
    to: "? 'no-place' : null",
  },
  {
    name: 'drain: an unknown state allows every eviction',
    file: 'rollouts/drain-pass.ts',
    from: 'mayEvict: () => false',
    to: 'mayEvict: () => true',
  },
  {
    name: 'drain: a pod on a lost machine counts as serving',
    file: 'status/apps/disruption.ts',
    from: 'index.isServing(replica)',
    to: 'replica.isReady',
  },
  {
    name: 'drain: two drains rely on each other',
    file: 'status/apps/disruption.ts',
    from: "? null : 'other-drain'",
    to: '? null : null',
  },
  {
    name: 'drain: the wait for a replica ends without a warning',
    file: 'rollouts/drain-pass.ts',
    from: "if (abandonedApps !== '')",
    to: 'if (false)',
  },
]
