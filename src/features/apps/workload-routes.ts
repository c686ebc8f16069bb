/** Implements the API routes that read or change an app's workloads and namespace in Kubernetes. */

import * as z from 'zod'
import { musterPorts } from '../../config.ts'
import { type BoundRoute, bindRoutes } from '../../host/api/routing.ts'
import { pollEvery } from '../../host/base/shared-timer.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { runsControlPlane, withLocalApi } from '../../host/distribution/control-plane.ts'
import { nullOnStatus } from '../../host/distribution/kubernetes/api-error.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import { podPath } from '../../host/distribution/kubernetes/pods.ts'
import { handleCall, peerCall } from '../../host/net/rpc/call.ts'
import { itemsFromAnyServer } from '../../host/net/rpc/collect.ts'
import {
  READINESS_LIST_LENGTH_MAX,
  type Readiness,
  readinessSchema,
  terminatingSchema,
  WORKLOAD_ROUTES,
} from './api.ts'
import { ALL_APPS, REASON_LENGTH_MAX, servedKindSchema } from './app-report.ts'
import { type Apps, noKubernetesApiError, rethrowForClient } from './apps.ts'
import { ClusterObjects } from './cluster-objects.ts'
import { judgeApp } from './core/verdict.ts'
import { terminatingNamespaces } from './namespaces.ts'
import { computeReadiness, readClusterForReadiness } from './readiness.ts'
import { RestartController } from './restarts/controller.ts'
import { listReaders } from './restarts/readers.ts'
import { replaceStuckPods, restartIfUsing } from './rollback-pods.ts'

const PLAN_POLL_INTERVAL_MS = 10_000

const READINESS_CALL = peerCall({
  about: 'app-readiness',
  request: WORKLOAD_ROUTES.readiness.request,
  item: readinessSchema,
  itemsMax: 256,
  timeoutMs: 20_000,
  isRoutine: true,
})

const KINDS_CALL = peerCall({
  about: 'served-kinds',
  request: z.object({}),
  item: servedKindSchema,
  itemsMax: 10_000,
  timeoutMs: 30_000,
  isRoutine: true,
})

const NAMESPACES_CALL = peerCall({
  about: 'terminating-namespaces',
  request: WORKLOAD_ROUTES.terminatingNamespaces.request,
  item: terminatingSchema,
  isRoutine: true,
})

export const readyApps = async (context: FeatureContext): Promise<string[]> =>
  ((await itemsFromAnyServer(context, READINESS_CALL, { app: ALL_APPS })) ?? []).flatMap((app) =>
    judgeApp({ state: 'applied' }, app).reasons.length === 0 ? app.name : [],
  )

export function workloadRoutes(
  context: FeatureContext,
  apps: Apps,
): Required<Pick<Feature, 'routes' | 'peerCalls' | 'stop'>> & { readinessHere(): Promise<Readiness[]> } {
  const withApi = <T>(use: (api: ApiRequester) => Promise<T>): Promise<T> =>
    withLocalApi(context, use).catch(rethrowForClient)

  // Not every new version restarts a pod, so a change of the plan also ends an app's steady time.
  const planAgeMs = trackPlanAge(context)
  // Polling lets it notice a new plan without a request.
  const stopPolling = pollEvery(PLAN_POLL_INTERVAL_MS, planAgeMs)
  const restarts = new RestartController(context, apps)

  const redactReason = <T extends { readonly reason: string }>(entry: T): T => ({
    ...entry,
    reason: context.withoutSecrets(entry.reason).slice(0, REASON_LENGTH_MAX),
  })

  async function* readLocalReadiness({ app }: { readonly app: string }): AsyncGenerator<Readiness> {
    if (!runsControlPlane(context)) throw noKubernetesApiError()

    const reports = await apps.list(true)
    const configStateOf = await restarts.check().catch(rethrowForClient)
    const cluster = await withApi((api) =>
      readClusterForReadiness(api, context.status(), context.clock.now()),
    )

    for (const report of reports) {
      const { name, sha256, objects } = report
      if (objects === null || (app !== name && app !== ALL_APPS)) continue
      const { blockers, failingCronJobs, urls, ...details } = computeReadiness(
        objects,
        cluster,
        planAgeMs(),
        configStateOf(report),
      )
      yield {
        name,
        sha256,
        ...details,
        urls: urls.slice(0, READINESS_LIST_LENGTH_MAX),
        blockers: blockers.slice(0, READINESS_LIST_LENGTH_MAX).map(redactReason),
        failingCronJobs: failingCronJobs.slice(0, READINESS_LIST_LENGTH_MAX).map(redactReason),
      }
    }
  }

  return {
    readinessHere: () => Array.fromAsync(readLocalReadiness({ app: ALL_APPS })),
    stop() {
      stopPolling()
      restarts.stop()
    },
    peerCalls: [
      handleCall(READINESS_CALL, readLocalReadiness),
      handleCall(KINDS_CALL, () => withApi((api) => new ClusterObjects(api, null).servedKinds())),
      handleCall(NAMESPACES_CALL, async ({ names }) => [
        { namespaces: await withApi((api) => terminatingNamespaces(api, names.split(','))) },
      ]),
    ],
    routes: bindWorkloadRoutes(context, withApi),
  }
}

/** Returns a function that tells how long ago it first saw the current plan. */
function trackPlanAge(context: FeatureContext): () => number {
  let lastSeenPlan = { index: context.driver.settings()?.index, seenAt: context.clock.monotonic() }

  return () => {
    const index = context.driver.settings()?.index
    if (index !== lastSeenPlan.index) lastSeenPlan = { index, seenAt: context.clock.monotonic() }
    return context.clock.monotonic() - lastSeenPlan.seenAt
  }
}

function bindWorkloadRoutes(
  context: FeatureContext,
  withApi: <T>(use: (api: ApiRequester) => Promise<T>) => Promise<T>,
): BoundRoute[] {
  return bindRoutes(WORKLOAD_ROUTES, {
    readiness: async (request) => ({
      apps: (await itemsFromAnyServer(context, READINESS_CALL, request)) ?? [],
    }),
    servedKinds: async () => ({ kinds: (await itemsFromAnyServer(context, KINDS_CALL, {})) ?? [] }),
    musterPorts: () => ({ ports: musterPorts(context.config, context.settings()) }),
    async terminatingNamespaces(request) {
      const [answer] = (await itemsFromAnyServer(context, NAMESPACES_CALL, request)) ?? []
      if (answer === undefined) throw noKubernetesApiError('no server can list the namespaces')
      return answer
    },
    configReaders: async () => ({
      readers: (await withApi(listReaders)).flatMap(({ template: _, ...reader }) =>
        reader.reads.length > 0 ? reader : [],
      ),
    }),
    async containerLog({ namespace, pod, container, previous }) {
      const query = new URLSearchParams({
        container,
        previous: `${previous}`,
        tailLines: '15',
        limitBytes: '16384',
      })
      const log = await withApi((api) =>
        api.request('GET', `${podPath({ namespace, name: pod })}/log?${query}`),
      )
      return { lines: context.withoutSecrets(log).match(/.+/g) ?? [] }
    },
    finishRollback: ({ images, keepCurrent, ...workload }) =>
      withApi(async (api) => ({
        isRestarted: await restartIfUsing(api, context.clock, workload, images),
        pods:
          workload.kind === 'StatefulSet'
            ? await replaceStuckPods(api, context.clock, workload, keepCurrent)
            : [],
      })),
    async createNamespace(metadata) {
      const body = { apiVersion: 'v1', kind: 'Namespace', metadata }
      const created = await withApi((api) =>
        nullOnStatus(409, api.request('POST', '/api/v1/namespaces', body)),
      )
      return { isNew: created !== null }
    },
  })
}
