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
  [
    'passes at once if the site reports that they have already been ready for that long',
    [seen({ steadyMs: 3 })],
    'passed',
  ],
  [
    'keeps waiting if they have been ready for only part of that time',
    [seen({ steadyMs: 1 }), READY],
    'soaking',
    false,
  ],
  [
    'waits the full time on a muster 0.4.0 site if the command has changes to apply',
    [READY, READY, READY],
    'soaking',
  ],
  [
    'passes at once on a ready muster 0.4.0 site if the command has nothing to change',
    [READY],
    'passed',
    false,
  ],
  [
    'keeps waiting on a muster 0.4.0 site whose pods have restarted, even if the command has nothing to change',
    [seen({ restarts: 1 })],
    'soaking',
    false,
  ],
  ['does not count time with unknown readiness', [READY, UNKNOWN, UNKNOWN, READY, READY], 'soaking'],
  ['waits if a Helm release cannot be read', [seen({ isUnknown: true, isUnreadable: true })], 'waiting'],
  ['fails if the readiness stays unknown', Array(6).fill(UNKNOWN), 'failed'],
  [
    'starts over, and then passes, if an app is unready once',
    [READY, UNREADY, READY, READY, READY, READY],
    'passed',
  ],
  [
    'fails at the second pod restart',
    [READY, seen({ restarts: 1 }), UNKNOWN, seen({ restarts: 2 })],
    'failed',
  ],
  ['fails if pods keep being replaced between two polls', Array(10).fill(seen({ steadyMs: 1 })), 'failed'],
  ['fails for an app whose readiness the site cannot determine', [seen({ isUnknown: true })], 'failed'],
  [
    'ignores an app that the user has exempted from the check',
    [seen({ isUnknown: true }, ['till'])],
    'passed',
    false,
  ],
])(
  'the check in `sites apply` that a site’s apps stay ready for the soak time %s',
  ([, observations, verdict, hasChanges = true]) => {
    const last = observations.reduce(
      (soak, each) => soakAfter(soak, each, 1, { ...RULES, hasChanges }),
      NEW_SOAK,
    )
    expect(last.verdict).toBe(verdict)
  },
)

it('`sites apply` never accepts a site before its apps have stayed ready for the whole soak time, despite random app crashes, lost replies and killed runs (rule 26)', () => {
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
