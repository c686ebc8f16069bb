/** Updates a modelled Deployment at random, and checks the version that `muster app rollback` would choose each time. */
import {
  computeOutcome,
  type Outcome,
  rollbackTarget,
  withOutcome,
} from '../../src/features/apps/core/outcomes.ts'
import { randomFrom } from '../engine/random.ts'
import { MINUTE } from './site.ts'
import { VIOLATIONS } from './violations.ts'

const FATES = ['works', 'works', 'refused', 'lacks its image', 'crashes at once', 'crashes later'] as const
const UPDATES = 40
const DAY = 1_440 * MINUTE
const CRASH_AFTER_MS = 3 * MINUTE

interface Version {
  readonly content: string
  readonly archives: []
  readonly fate: (typeof FATES)[number]
  readonly appliedAt: number
  readonly outcome?: Outcome
}
type Readiness = NonNullable<Parameters<typeof computeOutcome>[1]>

/** Returns the first violation, or null. */
export function checkRollbacks(seed: number): string | null {
  const random = randomFrom(seed, 'app rollbacks')
  const versions: Version[] = []
  let now = 0
  for (let number = 1; number <= UPDATES; number++) {
    const fate = number === 1 ? 'works' : random.pick(FATES)
    const staysMs = number === 1 ? DAY : random.pick([MINUTE, 2 * MINUTE, 10 * MINUTE, DAY])
    const applied: Version = { content: String(number), archives: [], fate, appliedAt: now }
    const early = observed(versions, applied, now + MINUTE)
    now += staysMs
    versions.push(observed(versions, early, now))
    const violation = checkTarget(versions, now)
    if (violation !== null) return `${violation}: ${JSON.stringify(versions.slice(-4))}`
  }
  return null
}

/** Like the servers, records the outcome of the current version only. */
function observed(earlier: readonly Version[], current: Version, now: number): Version {
  const readiness = readinessOf([...earlier, current], now)
  const outcome = computeOutcome({ state: current.fate === 'refused' ? 'refused' : 'applied' }, readiness)
  return outcome === null ? current : withOutcome(current, outcome, now - current.appliedAt)
}

/** A rolling update replaces the running pods only if its own pods become ready. */
const becomesReady = ({ fate }: Version): boolean => fate === 'works' || fate === 'crashes later'

const hasCrashed = (version: Version | undefined, now: number): boolean =>
  version?.fate === 'crashes later' && now >= version.appliedAt + CRASH_AFTER_MS

function readinessOf(versions: readonly Version[], now: number): Readiness {
  const running = versions.findLast(becomesReady)
  const wanted = versions.findLast(({ fate }) => fate !== 'refused')
  const ready = { blockers: [], restarts: 0, isUnknown: false, steadyMs: now - (running?.appliedAt ?? 0) }
  const crashing = {
    ...ready,
    blockers: [{ reason: 'a crash' }],
    restarts: 5,
    steadyMs: 0,
    sinceRestartMs: 0,
  }
  if (wanted?.fate === 'crashes at once') return crashing
  if (hasCrashed(running, now))
    return { ...crashing, crashingRevision: wanted === running ? 'only' : 'previous' }
  return wanted === running ? ready : { ...ready, blockers: [{ reason: 'a missing image' }], steadyMs: 0 }
}

function checkTarget(versions: readonly Version[], now: number): string | null {
  const current = versions.at(-1)
  const running = versions.findLast(becomesReady)
  const readiness = readinessOf(versions, now)
  const target = rollbackTarget(versions, current, readiness)
  // If the pods of two versions crash at once, the readiness does not tell that the earlier version is affected.
  if (readiness.crashingRevision !== undefined) return target?.fate === 'works' ? null : VIOLATIONS.unrepaired
  if (running === current || hasCrashed(running, now)) return null
  const targetWithoutReadiness = rollbackTarget(versions, current, undefined)
  return target === running && targetWithoutReadiness === running ? null : VIOLATIONS.downgraded
}
