import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { appHealth, type ObservedReadiness } from '../../../src/features/fleet/core/health.ts'
import {
  computeObservation,
  NEW_SOAK,
  type SoakObservation,
  soakAfter,
} from '../../../src/features/fleet/core/soak.ts'

const APP = { name: 'till', sha256: 'a', state: 'applied', reason: null } as const
const seen = (more: Partial<ObservedReadiness> = {}, unchecked: string[] = []): SoakObservation =>
  computeObservation(
    appHealth(
      [APP],
      [{ ...APP, blockers: [], restarts: 0, isUnknown: false, steadyMs: 100, ...more }],
      unchecked,
    ),
  )
const [READY, UNREADY, UNKNOWN] = [seen(), seen({ blockers: [{ reason: 'down' }] }), seen({ sha256: 'old' })]
const FRESH = seen({ steadyMs: 0 })
const NO_APPS = computeObservation(appHealth([], [], []))
const RULES = { soakMs: 3, timeoutMs: 5, hasChanges: true }

it.for<[string, SoakObservation[], string, boolean?]>([
  ['the site passes at once if the apps were already ready for that long', [seen({ steadyMs: 3 })], 'passed'],
  [
    'the wait continues if the apps have been ready for only part of that duration',
    [seen({ steadyMs: 1 }), READY],
    'soaking',
    false,
  ],
  ['a run with changes waits in full at a site without apps', [NO_APPS, NO_APPS, NO_APPS], 'soaking'],
  ['periods of unknown readiness are not counted', [FRESH, UNKNOWN, UNKNOWN, READY, READY], 'soaking'],
  [
    'an unreadable Helm release prolongs the wait instead of failing the site',
    [seen({ isUnknown: true, isUnreadable: true })],
    'waiting',
  ],
  ['the site fails if repeated polls return no readiness data', Array(6).fill(UNKNOWN), 'failed'],
  [
    'the wait starts again if an app is unready once, and the site can still pass',
    [FRESH, UNREADY, READY, READY, READY, READY],
    'passed',
  ],
  [
    'the site fails at the second pod restart',
    [FRESH, seen({ restarts: 1 }), UNKNOWN, seen({ restarts: 2 })],
    'failed',
  ],
  ['the site fails if its pods keep being replaced', Array(10).fill(seen({ steadyMs: 1 })), 'failed'],
  ['the site fails if muster cannot evaluate an app’s readiness', [seen({ isUnknown: true })], 'failed'],
  ['apps that the user has exempted are ignored', [seen({ isUnknown: true }, ['till'])], 'passed', false],
])(
  'when `sites apply` requires a site’s apps to stay ready for the `soak` duration, %s',
  ([, observations, verdict, hasChanges = true]) => {
    const last = observations.reduce(
      (soak, each) => soakAfter(soak, each, 1, { ...RULES, hasChanges }),
      NEW_SOAK,
    )
    expect(last.verdict).toBe(verdict)
  },
)

it('`sites apply` never passes a site before its apps have stayed ready for the `soak` duration, despite random crashes and lost replies (rule 26 in docs/protocol.md)', async () => {
  const events = fc.array(
    fc.constantFrom('tick', 'tick', 'crash', 'unseen crash', 'down', 'lost', 'killed'),
    { size: 'medium' },
  )
  await fc.assert(
    fc.property(events, (schedule) => {
      let [soak, restarts, steadyMs] = [NEW_SOAK, 0, 0]
      for (const event of schedule) {
        restarts += Number(event.includes('crash'))
        steadyMs = /crash|down/.test(event) ? 0 : steadyMs + 1
        if (event === 'killed' || soak.verdict === 'failed') soak = NEW_SOAK
        const answer = event === 'down' ? UNREADY : seen({ restarts, steadyMs })
        soak = soakAfter(soak, /lost|unseen/.test(event) ? UNKNOWN : answer, 1, RULES)
        if (soak.verdict === 'passed') expect(steadyMs).toBeGreaterThanOrEqual(RULES.soakMs)
      }
    }),
  )
})
