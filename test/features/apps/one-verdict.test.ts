/** Gives the same apps to the status, `app list`, the history, alerts and fleet waves. */
import { Command } from 'commander'
import { expect, it } from 'vitest'
import type { Context } from '../../../src/cli/framework/context.ts'
import { withSeverity } from '../../../src/core/base/problem.ts'
import { buildClusterEvents } from '../../../src/core/status/cluster-events.ts'
import { buildOverview } from '../../../src/core/status/overview/overview.ts'
import { initialOutageState, watchApps } from '../../../src/features/alerts/core/outages.ts'
import { addAppList } from '../../../src/features/apps/cli/list.ts'
import { computeOutcome } from '../../../src/features/apps/core/outcomes.ts'
import { jobProblem } from '../../../src/features/apps/jobs/watch.ts'
import { computeReadiness, readClusterForReadiness } from '../../../src/features/apps/readiness.ts'
import { appHealth } from '../../../src/features/fleet/core/health.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import {
  ago,
  apiOf,
  appsOf,
  type Lists,
  named,
  pod,
  waiting,
  workload,
} from '../../host/observe/health/kubernetes.ts'

const APP = { name: 'till', sha256: '', state: 'applied', reason: null } as const
const MANIFEST = [
  { group: 'apps', kind: 'Deployment', namespace: 'shop', name: 'till' },
  { group: 'batch', kind: 'Job', namespace: 'shop', name: 'import' },
  { group: 'batch', kind: 'CronJob', namespace: 'shop', name: 'report' },
]

const deployment = (wanted: number, replicas = wanted, updatedReplicas = wanted) => ({
  ...workload('till', wanted),
  status: { replicas, updatedReplicas },
})
const RUNNING = pod('till', 'rack-1')
const BROKEN = pod('till', 'rack-2', { status: waiting('ErrImagePull') })

const job = (name: string, type: string, ownerReferences: object[] = []) => ({
  metadata: { ...named(name), ownerReferences },
  status: { conditions: [{ type, status: 'True' }] },
})
const run = (type: string) => job('report-1', type, [{ kind: 'CronJob', name: 'report' }])

async function isListedAsReady(readiness: object): Promise<unknown> {
  const routes = { apps: async () => [APP], readiness: async () => ({ apps: [readiness] }) }
  const printed: { apps: { ready: unknown }[] }[] = []
  const context = { connect: () => ({ routes: () => routes }), printJson: printed.push.bind(printed) }
  const command = new Command()
  addAppList(command, context as unknown as Context)
  await command.parseAsync(['list', '--json'], { from: 'user' })
  return printed[0]?.apps[0]?.ready
}

// An app that still serves sends no alert, unless one of its Jobs fails.
it.for<[string, Lists, boolean, string[]]>([
  ['that works', { jobs: [job('import', 'Complete'), run('Complete')] }, true, []],
  ['that is scaled to zero', { deployments: [deployment(0)], pods: [] }, true, []],
  ['without a ready pod', { pods: [BROKEN] }, false, ['app.down']],
  ['that lacks a replica', { deployments: [deployment(2)], pods: [RUNNING, BROKEN] }, false, []],
  ['whose update is stuck', { deployments: [deployment(1, 2, 1)], pods: [RUNNING, BROKEN] }, false, []],
  ['whose Job has failed', { jobs: [job('import', 'Failed')] }, false, ['problem.appeared']],
  ['whose CronJob fails', { jobs: [run('Failed')] }, false, ['problem.appeared']],
])('all views agree about an app %s', async ([, changes, isHealthy, alerts]) => {
  const lists = {
    deployments: [deployment(1)],
    pods: [RUNNING],
    cronjobs: [{ metadata: named('report') }],
    ...changes,
  }
  const now = Date.now()
  const cluster = await readClusterForReadiness(apiOf(lists), readyStatus(), now)
  const readiness = { ...APP, ...computeReadiness(MANIFEST, cluster) }

  const apps = await appsOf(lists)
  const problems = cluster.jobFailures.map((failure) => ({
    ...withSeverity(jobProblem(failure)),
    since: ago(600),
  }))
  const health = { apiVersion: 'muster/v1' as const, machines: [], apps, backup: null }
  const status = { ...readyStatus(), problems }
  expect({
    status: buildOverview(status, health, new Date(now)).verdict.tone === 'good',
    list: await isListedAsReady(readiness),
    history: computeOutcome(APP, readiness) === 'ready',
    wave: appHealth([APP], [readiness], []).faults.length === 0,
  }).toEqual({ status: isHealthy, list: isHealthy, history: isHealthy, wave: isHealthy })

  const { outages } = [now, now + 600_000].reduce(
    (state, time) => watchApps(state, { apps, isWhole: true }, status, time),
    initialOutageState([]),
  )
  const events = [...outages.map(({ down }) => down), ...buildClusterEvents(null, status, [], now).events]
  expect(events.map(({ event }) => event)).toEqual(alerts)
})
