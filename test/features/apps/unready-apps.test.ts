import { expect, it } from 'vitest'
import type { Readiness } from '../../../src/features/apps/api.ts'
import { listUnreadyApps, unreadyAppProblems } from '../../../src/features/apps/unready-apps.ts'

const READY: Readiness = { name: 'till', sha256: 'a', blockers: [], urls: [], restarts: 0, isUnknown: false }
const DELETED = { ...READY, blockers: [{ reason: 'Deployment shop/till: it does not exist' }] }

/** Returns the problems after one check every five minutes. */
function problemsAfter(...checks: Readiness[][]) {
  let unready: ReturnType<typeof listUnreadyApps> = []
  for (const [index, apps] of checks.entries()) unready = listUnreadyApps(apps, unready, index * 300_000)
  return unreadyAppProblems(unready, (checks.length - 1) * 300_000)
}

it('the status reports an app whose workload is missing in two checks in a row', () => {
  expect(problemsAfter([READY], [DELETED], [DELETED])).toMatchObject([
    { code: 'app.not-ready.till', message: expect.stringContaining('it does not exist') },
  ])
})

it.for<[string, Readiness[][]]>([
  ['has only just become unready', [[READY], [DELETED]]],
  ['has recovered', [[DELETED], [DELETED], [READY]]],
  ['has a new version', [[DELETED], [{ ...DELETED, sha256: 'b' }]]],
  ['cannot be judged', [[DELETED], [DELETED], []]],
  ['has a failed Job', Array(2).fill([{ ...READY, blockers: [{ reason: 'Job', isFinal: true }] }])],
])('the status does not report an app as unready if it %s', ([, checks]) => {
  expect(problemsAfter(...checks)).toEqual([])
})
