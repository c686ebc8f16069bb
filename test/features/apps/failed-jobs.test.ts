import { expect, it } from 'vitest'
import { computeOutcome } from '../../../src/features/apps/core/outcomes.ts'
import { judgeApp } from '../../../src/features/apps/core/verdict.ts'
import { readJobFailures } from '../../../src/features/apps/jobs/failures.ts'
import { jobProblem } from '../../../src/features/apps/jobs/watch.ts'
import { computeReadiness, readClusterForReadiness } from '../../../src/features/apps/readiness.ts'
import { appHealth } from '../../../src/features/fleet/core/health.ts'
import { listObjects } from '../../../src/host/distribution/kubernetes/objects.ts'
import { readPods } from '../../../src/host/observe/health/read-workloads.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import { apiOf, type Lists, named, pod, waiting } from '../../host/observe/health/kubernetes.ts'

const templateOf = (image: string) => ({ template: { spec: { containers: [{ image }] } } })
const CRON_JOB = { metadata: named('report'), spec: { jobTemplate: { spec: templateOf('report:2') } } }
const ownedBy = (kind: string, name: string) => ({ ownerReferences: [{ kind, name, controller: true }] })

const job = (minute: number, type: string, image = 'report:2') => ({
  metadata: {
    ...named(`report-${minute}`),
    ...ownedBy('CronJob', 'report'),
    creationTimestamp: `2001-01-01T00:0${minute}:00Z`,
  },
  spec: templateOf(image),
  status: { conditions: [{ type, status: 'True', message: 'too many retries' }] },
})
const STUCK_POD = {
  metadata: { ...named('report-3-x'), ...ownedBy('Job', 'report-3') },
  status: waiting('ErrImagePull'),
}

it.for<[string, object[], object[]]>([
  [
    'reports a CronJob whose latest Job has failed',
    [job(1, 'Complete'), job(2, 'Failed')],
    [{ name: 'shop/report', reason: 'the Job report-2 has failed: too many retries', isFinal: true }],
  ],
  ['ignores a failed Job once a later Job has succeeded', [job(1, 'Failed'), job(2, 'Complete')], []],
  ['ignores a failed Job of the CronJob’s previous version', [job(1, 'Failed', 'report:1')], []],
  [
    'reports a running Job whose image cannot be pulled',
    [job(3, 'Active')],
    [{ name: 'shop/report', reason: expect.stringContaining('cannot pull'), isFinal: false }],
  ],
])('every view of an app %s', async ([, jobs, failingCronJobs]) => {
  const lists = { cronjobs: [CRON_JOB], jobs, pods: [STUCK_POD] }
  const cluster = await readClusterForReadiness(apiOf(lists), readyStatus(), Date.now())
  const manifest = [{ group: 'batch', kind: 'CronJob', namespace: 'shop', name: 'report' }]
  const app = { name: 'report', sha256: '', state: 'applied', reason: null } as const
  const readiness = { ...app, ...computeReadiness(manifest, cluster) }
  expect(readiness).toMatchObject({ blockers: [], failingCronJobs })

  const isFailing = failingCronJobs.length > 0
  expect(judgeApp(app, readiness).verdict).toBe(isFailing ? 'failing' : 'ready')
  expect(computeOutcome(app, readiness)).toBe(isFailing ? 'not-ready' : 'ready')
  expect(appHealth([app], [readiness], []).faults).toHaveLength(failingCronJobs.length)
  expect((await problemsOf(lists)).map(({ code }) => code)).toEqual(
    isFailing ? ['app.cronjob-failing.shop/report'] : [],
  )
})

async function problemsOf(lists: Lists) {
  const api = apiOf(lists)
  const failures = await readJobFailures(
    (path, schema) => listObjects(api, path, schema),
    () => readPods(api, {}),
  )
  return failures.map(jobProblem)
}

const failedJob = ({ restartPolicy = 'Never', reason = 'BackoffLimitExceeded', metadata = {} } = {}) => ({
  metadata: { ...named('import'), ...metadata },
  spec: { template: { spec: { restartPolicy } } },
  status: { failed: 1, conditions: [{ type: 'Failed', status: 'True', reason, message: 'it gave up' }] },
})

it('the status blames a drain for a failed Job whose pod is gone, and says how to run the Job again', async () => {
  expect(await problemsOf({ jobs: [failedJob()] })).toEqual([
    {
      code: 'app.job-failed.shop/import',
      message: expect.stringContaining('lost a pod to a drain'),
      hint: expect.stringContaining('`kubectl -n shop delete job import`'),
    },
  ])
})

it.for<[string, object, object[]]>([
  [
    'whose pod failed by itself',
    failedJob(),
    [pod('import', 'rack-1', { kind: 'Job', status: { phase: 'Failed' } })],
  ],
  ['whose failed pods Kubernetes always deletes', failedJob({ restartPolicy: 'OnFailure' }), []],
  ['that exceeded its deadline', failedJob({ reason: 'DeadlineExceeded' }), []],
])('the status gives Kubernetes’ reason for a Job %s', async ([, failed, pods]) => {
  expect(await problemsOf({ jobs: [failed], pods })).toMatchObject([
    { message: 'the Job shop/import has failed: it gave up' },
  ])
})

it.for<[string, Lists]>([
  ['a Job that is retrying', { jobs: [{ ...failedJob(), status: { failed: 1, active: 1 } }] }],
  ['k3s’ Helm job', { jobs: [failedJob({ metadata: ownedBy('HelmChart', 'till') })] }],
  [
    'a suspended CronJob',
    { cronjobs: [{ ...CRON_JOB, spec: { ...CRON_JOB.spec, suspend: true } }], jobs: [job(1, 'Failed')] },
  ],
])('the status reports no problem for %s', async ([, lists]) => {
  expect(await problemsOf(lists)).toEqual([])
})

it('a CronJob’s problem lasts while its next run is in progress, so that its alert is sent once', async () => {
  expect(await problemsOf({ cronjobs: [CRON_JOB], jobs: [job(1, 'Failed'), job(2, 'Active')] })).toHaveLength(
    1,
  )
})

it('the readiness check blames no drain for a Job that starts and fails between two of its requests', async () => {
  const pods = [pod('import', 'rack-1', { kind: 'Job', status: { phase: 'Failed' } })]
  const [before, after] = [apiOf({}), apiOf({ jobs: [failedJob()], pods })]
  const request = (method: string, path: string): Promise<string> =>
    (before.asked.includes('pods') ? after : before).request(method, path)

  const { jobFailures } = await readClusterForReadiness({ request }, readyStatus(), Date.now())
  expect(jobFailures.map(({ reason }) => reason).join()).not.toContain('drain')
})
