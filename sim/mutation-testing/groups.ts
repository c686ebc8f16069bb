/** The files whose conditions `npm run sim:conditions` mutates, and the tests that must notice. */

export interface ConditionGroup {
  readonly files: readonly string[]
  readonly tests: readonly string[]
  /** For tests that wait in real time: a mutation that keeps them waiting this long is noticed. */
  readonly waitMs?: number
}

export const GROUPS: readonly ConditionGroup[] = [
  // Rule 13
  { files: ['src/core/datastore/manifest-lease.ts'], tests: ['test/core/datastore/manifest-lease.test.ts'] },
  {
    files: ['src/host/distribution/manifests/manifest-reconciler.ts'],
    tests: ['test/host/distribution/manifests/manifest-reconciler.extended.test.ts'],
    waitMs: 8_000,
  },
  // Rule 14
  {
    files: ['src/core/failover/lost-machines.ts', 'src/core/failover/witness.ts'],
    tests: ['test/core/failover/*.test.ts'],
  },
  {
    files: ['src/host/distribution/failover/mark-failed.ts'],
    tests: ['test/host/distribution/failover.test.ts'],
    waitMs: 8_000,
  },
  // Rule 15
  {
    files: [
      'src/core/shutdown/order.ts',
      ...['calls', 'stages', 'return'].map((name) => `src/features/shutdown/core/${name}.ts`),
    ],
    tests: ['test/core/shutdown/order.test.ts', 'test/features/shutdown/{calls,stages,return}.test.ts'],
  },
  // Recovery
  { files: ['src/core/in-recovery.ts'], tests: ['test/core/in-recovery.test.ts'] },
  {
    files: ['src/host/os/boots/stand-in.ts', 'src/host/os/engines/kairos/boot-counting.ts'],
    tests: ['test/host/os/boots/stand-in.test.ts', 'test/host/os/engines/kairos/boot-counting.test.ts'],
  },
]

const TYPES = 'the compiler needs it to narrow a type'
const SPEED = 'it only saves work'

/** Mutations that change nothing that a test could see, by file, with why the condition stays. `(2)`: its second place. */
export const HARMLESS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'src/core/datastore/manifest-lease.ts': {
    'until !== null → true': TYPES,
    'at !== null → true': TYPES,
    'lease.planned === planned → false': SPEED,
  },
  'src/core/failover/lost-machines.ts': {
    'failoverAfterMs(plan) > 0 → true': 'without it, exploring would tell more states apart',
    'plan === null → false': TYPES,
    'now < dueAt → false (2)': SPEED,
    'suspects.size === 0 → false': SPEED,
  },
  'src/host/distribution/manifests/manifest-reconciler.ts': {
    'placed.size > 0 → true': SPEED,
    'order.until !== null → true': TYPES,
    'order === null → false (2)': TYPES,
  },
  'src/host/distribution/failover/mark-failed.ts': {
    'hostName === null → false': SPEED,
    'lease !== null → true': TYPES,
  },
  'src/core/in-recovery.ts': { "message.kind === 'trouble' → true": TYPES },
}
