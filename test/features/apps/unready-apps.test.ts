import { expect, it } from 'vitest'
import type { Readiness } from '../../../src/features/apps/api.ts'
import { computeReadiness, readClusterForReadiness } from '../../../src/features/apps/readiness.ts'
import { listUnreadyApps, unreadyAppProblems } from '../../../src/features/apps/unready-apps.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import { apiOf, named, pod, waiting } from '../../host/observe/health/kubernetes.ts'

const READY: Readiness = {
  name: 'till',
  sha256: 'a',
  blockers: [],
  failingCronJobs: [],
  urls: [],
  restarts: 0,
  isUnknown: false,
  steadyMs: 0,
}
const DELETED = { ...READY, blockers: [{ reason: 'Deployment shop/till: it does not exist' }] }

/** Returns the problems after one check every five minutes. */
function problemsAfter(...checks: Readiness[][]) {
  let unready: ReturnType<typeof listUnreadyApps> = []
  for (const [index, apps] of checks.entries()) unready = listUnreadyApps(apps, unready, index * 300_000)
  return unreadyAppProblems(unready, (checks.length - 1) * 300_000, [])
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

it('the status does not report a refused app as unready too', () => {
  const unready = listUnreadyApps([DELETED], [], 0)
  expect(unreadyAppProblems(unready, 300_000, [{ name: 'till', state: 'refused' }])).toEqual([])
  expect(unreadyAppProblems(unready, 300_000, [{ name: 'other', state: 'refused' }])).toHaveLength(1)
})

it.for<[string, object[], number]>([
  ['does not report an app whose Job is still running', [pod('import', 'rack-1', { kind: 'Job' })], 0],
  ['reports an app whose Job has no pod', [], 1],
  ['reports an app whose Job cannot be scheduled', [pod('import', null, { kind: 'Job', status: {} })], 1],
  [
    'reports an app whose Job cannot pull its image',
    [pod('import', 'rack-1', { kind: 'Job', status: waiting('ErrImagePull') })],
    1,
  ],
])('the status %s', async ([, pods, problemCount]) => {
  const api = apiOf({ jobs: [{ metadata: named('import') }], pods })
  const cluster = await readClusterForReadiness(api, readyStatus(), Date.now())
  const job = { group: 'batch', kind: 'Job', namespace: 'shop', name: 'import' }
  const app = { ...READY, ...computeReadiness([job], cluster) }

  expect(app.blockers).toHaveLength(1)
  expect(problemsAfter([app], [app])).toHaveLength(problemCount)
})
