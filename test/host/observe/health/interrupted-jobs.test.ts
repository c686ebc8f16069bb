import { expect, it } from 'vitest'
import { listInterruptedJobs } from '../../../../src/core/status/apps/interrupted-jobs.ts'
import { readJobs, readPods } from '../../../../src/host/observe/health/read-workloads.ts'
import { apiOf, named, pod } from './kubernetes.ts'

const failure = (reason: string) => ({ failed: 1, conditions: [{ type: 'Failed', status: 'True', reason }] })

function job(
  name: string,
  {
    restartPolicy = 'Never',
    status = failure('BackoffLimitExceeded') as object,
    cronJob = '',
    age = 60,
  } = {},
): object {
  const ownerReferences = cronJob === '' ? [] : [{ kind: 'CronJob', name: cronJob, controller: true }]
  return {
    metadata: { ...named(name, 'shop', age), ownerReferences },
    spec: { template: { spec: { restartPolicy } } },
    status,
  }
}

async function linesOf(jobs: object[], pods: object[] = []): Promise<string[]> {
  const api = apiOf({ jobs, pods })
  return listInterruptedJobs(await readJobs(api), await readPods(api, {}))
}

it('the status names a Job that failed because its pod was evicted, and says how to run it again', async () => {
  expect(await linesOf([job('import')])).toEqual([
    expect.stringMatching(/^shop\/import has no retries left.*drain.*`kubectl -n shop delete job import`/),
  ])
})

it.for<[string, object, object[]]>([
  [
    'whose pod failed by itself',
    job('import'),
    [pod('import', 'rack-1', { kind: 'Job', status: { phase: 'Failed' } })],
  ],
  ['whose failed pods Kubernetes always deletes', job('import', { restartPolicy: 'OnFailure' }), []],
  ['that exceeded its deadline', job('import', { status: failure('DeadlineExceeded') }), []],
  ['that is retrying', job('import', { status: { failed: 1, active: 1 } }), []],
])('the status does not blame a drain for a Job %s', async ([, failed, pods]) => {
  expect(await linesOf([failed], pods)).toEqual([])
})

it('the status names an interrupted run of a CronJob only until the next run', async () => {
  const interrupted = job('report-1', { cronJob: 'report' })
  expect(await linesOf([interrupted])).toEqual([expect.stringContaining('create job --from=cronjob/report')])
  const next = job('report-2', { cronJob: 'report', status: { active: 1 }, age: 5 })
  expect(await linesOf([interrupted, next])).toEqual([])
})
