import fc from 'fast-check'
import { expect, it } from 'vitest'
import {
  NEW_SOAK,
  type Observation,
  type ObservedReadiness,
  observationOf,
  soakAfter,
} from '../../../src/features/fleet/core/soak.ts'

const APP = { name: 'till', sha256: 'a', state: 'applied', reason: null } as const
const seen = (more: Partial<ObservedReadiness> = {}, unchecked: string[] = []): Observation =>
  observationOf([APP], [{ ...APP, blockers: [], restarts: 0, isUnknown: false, ...more }], unchecked)
const [READY, UNREADY, UNKNOWN] = [seen(), seen({ blockers: [{ reason: 'down' }] }), seen({ sha256: 'old' })]
const RULES = { soakMs: 3, timeoutMs: 5, hasChanges: true }

it.for<[string, Observation[], string, boolean?]>([
  ['passes at once after a reported steady time', [seen({ steadyMs: 3 })], 'passed'],
  ['waits for the rest of an unfinished soak', [seen({ steadyMs: 1 }), READY], 'soaking', false],
  ['watches a 0.4.0 site if the run has changes', [READY, READY, READY], 'soaking'],
  ['accepts a ready 0.4.0 site if the run has no changes', [READY], 'passed', false],
  ['watches a 0.4.0 site with restarts in any run', [seen({ restarts: 1 })], 'soaking', false],
  ['does not count time with unknown readiness', [READY, UNKNOWN, UNKNOWN, READY, READY], 'soaking'],
  ['fails if the readiness stays unknown', Array(6).fill(UNKNOWN), 'failed'],
  ['starts again after one interruption', [READY, UNREADY, READY, READY, READY, READY], 'passed'],
  ['fails at the second restart', [READY, seen({ restarts: 1 }), UNKNOWN, seen({ restarts: 2 })], 'failed'],
  ['does not pass while pods are replaced unseen', Array(10).fill(seen({ steadyMs: 1 })), 'failed'],
  ['fails for an app that has no readiness', [seen({ isUnknown: true })], 'failed'],
  ['ignores an unchecked app', [seen({ isUnknown: true }, ['till'])], 'passed', false],
])('a soak %s', ([, observations, verdict, hasChanges = true]) => {
  const last = observations.reduce(
    (soak, each) => soakAfter(soak, each, 1, { ...RULES, hasChanges }),
    NEW_SOAK,
  )
  expect(last.verdict).toBe(verdict)
})

it('no schedule of crashes, lost answers and killed runs passes a site before a whole steady soak (rule 26)', () => {
  const events = fc.array(
    fc.constantFrom('tick', 'tick', 'crash', 'unseen crash', 'down', 'lost', 'killed'),
    { size: 'medium' },
  )
  fc.assert(
    fc.property(events, fc.boolean(), (schedule, isOld) => {
      let [soak, restarts, steadyMs] = [NEW_SOAK, 0, 0]
      for (const event of schedule) {
        restarts += Number(event.includes('crash'))
        steadyMs = /crash|down/.test(event) ? 0 : steadyMs + 1
        if (event === 'killed' || soak.verdict === 'failed') soak = NEW_SOAK
        const answer = event === 'down' ? UNREADY : seen({ restarts, ...(!isOld && { steadyMs }) })
        soak = soakAfter(soak, /lost|unseen/.test(event) ? UNKNOWN : answer, 1, RULES)
        if (soak.verdict === 'passed') expect(steadyMs).toBeGreaterThanOrEqual(RULES.soakMs)
      }
    }),
  )
})
