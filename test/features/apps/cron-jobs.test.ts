import { expect, it } from 'vitest'
import { computeReadiness, readClusterForReadiness } from '../../../src/features/apps/readiness.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import { apiOf, named, waiting } from '../../host/observe/health/kubernetes.ts'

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
])('the readiness check of an app %s', async ([, jobs, failingCronJobs]) => {
  const api = apiOf({ cronjobs: [CRON_JOB], jobs, pods: [STUCK_POD] })
  const cluster = await readClusterForReadiness(api, readyStatus(), Date.now())
  const manifest = [{ group: 'batch', kind: 'CronJob', namespace: 'shop', name: 'report' }]
  expect(computeReadiness(manifest, cluster)).toMatchObject({ blockers: [], failingCronJobs })
})
