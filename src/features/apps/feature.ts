/** Reports the state of the apps in the plan, keeps their history, and imports their images on every machine. */

import { join } from 'node:path'
import { manifestObjects } from '../../config.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { clusterK3sSettings } from '../../core/kubernetes/k3s-settings.ts'
import { fileNameSchema } from '../../core/kubernetes/settings.ts'
import { type BoundRoute, bindRoutes, type Handlers } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { withLocalApi } from '../../host/distribution/control-plane.ts'
import { hasNode } from '../../host/distribution/k0s/arguments.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import { DEFAULT_DATA_DIRECTORY } from '../../host/distribution/kubernetes/paths.ts'
import {
  manifestDirectory,
  manifestOwnerName,
  manifestPath,
} from '../../host/distribution/manifests/files.ts'
import { handleCall } from '../../host/net/rpc/call.ts'
import { platformArchitecture } from '../../host/os/images/oci.ts'
import { APP_ROUTES, CHART_ROUTES, HISTORY_ROUTES } from './api.ts'
import { type Apps, noKubernetesApiError, rethrowForClient, startApps } from './apps.ts'
import { chartSupplier } from './charts/archives.ts'
import { type ClaimProtection, guardAppCommands } from './command-guard.ts'
import { HistoryRecorder } from './history/recorder.ts'
import { readHistory, readVersionManifest } from './history/store.ts'
import { collectImageReports, IMAGES_CALL, isDiskLow } from './image-reports.ts'
import { AppImages } from './images/app-images.ts'
import { localContainerd } from './images/containerd.ts'
import { watchJobs } from './jobs/watch.ts'
import { releaseRoutes } from './release-routes.ts'
import { watchUnreadyApps } from './unready-apps.ts'
import { workloadRoutes } from './workload-routes.ts'

export function appsFeature(context: FeatureContext, volumes: ClaimProtection): Feature {
  const { config, driver } = context
  const { bin, binDirectory, dataDirectory } = config.k3s
  const apps = startApps({
    ...context,
    readObjects: manifestObjects,
    find: context.content.find,
    supplyChart: chartSupplier(context.content, context.clock, dataDirectory ?? DEFAULT_DATA_DIRECTORY.k3s),
    locationOf: (kind, name) => ({
      path: manifestPath(manifestDirectory(kind, dataDirectory), name),
      owner: manifestOwnerName(name),
    }),
  })

  const images = new AppImages({
    ...context,
    architecture: platformArchitecture(),
    runsPods() {
      const { k3s: settings, distribution } = context.settings()
      if (settings === null || context.status().self.role !== 'server') return true
      return distribution === 'k0s'
        ? hasNode({ role: 'server', settings })
        : !clusterK3sSettings(settings, 'server').isOn('disable-agent')
    },
    containerd(stopped) {
      const kind = context.settings().distribution
      if (!isKubernetes(kind)) return null
      const installedBinary = join(binDirectory ?? join(config.stateDirectory, kind, 'bin'), kind)
      const data = dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind]
      return localContainerd(
        { kind, dataDirectory: data, binaries: [installedBinary, bin ?? []].flat() },
        stopped,
      )
    },
  })

  const jobs = watchJobs(context)
  const workloads = workloadRoutes(context, apps)
  const unready = watchUnreadyApps(context, workloads.readinessHere, apps.states)
  const history = new HistoryRecorder(context, {
    states: () => apps.list(false),
    readiness: workloads.readinessHere,
  })

  const withApi = async <T>(use: (api: ApiRequester) => Promise<T>): Promise<T> => {
    if (context.status().self.role !== 'server' || context.settings().k3s === null) {
      throw noKubernetesApiError()
    }
    return await withLocalApi(context, use).catch(rethrowForClient)
  }

  const diskPaths = [config.stateDirectory, dataDirectory ?? Object.values(DEFAULT_DATA_DIRECTORY)].flat()
  return {
    aroundCommand: guardAppCommands({ context, apps, history, volumes }),
    stop: () => Promise.all([history, apps, images, workloads, jobs, unready].map((part) => part.stop())),
    problems: () => [apps, images, history, jobs, unready].flatMap((part) => part.problems()),
    routes: appRoutes(apps, async ({ machines }) => ({
      archives: driver.plan()?.archives ?? [],
      machines: machines ? await collectImageReports(context) : [],
    })).concat(
      workloads.routes,
      bindRoutes(CHART_ROUTES, apps),
      historyRoutes(history, withApi),
      releaseRoutes(context, withApi),
    ),
    peerCalls: [
      ...workloads.peerCalls,
      ...apps.peerCalls,
      handleCall(IMAGES_CALL, async () => [{ ...images.report(), isDiskLow: await isDiskLow(diskPaths) }]),
    ],
  }
}

const apiVersion = 'muster/v1' as const

export const appRoutes = (
  apps: Pick<Apps, 'list' | 'applyAgain' | 'hasLeftovers'>,
  appImages: Handlers<typeof APP_ROUTES>['appImages'],
): BoundRoute[] =>
  bindRoutes(APP_ROUTES, {
    apps: async ({ objects, check }) => ({ apiVersion, apps: await apps.list(objects === '1', check) }),
    appImages,
    applyAgain: async (app) => ({ hasBegun: await apps.applyAgain(app) }),
    async hasLeftovers({ app }) {
      const hasLeftovers = fileNameSchema.safeParse(app).success && (await apps.hasLeftovers(app))
      return { apiVersion, hasLeftovers: hasLeftovers ?? true, isChecked: hasLeftovers !== null }
    },
  })

const historyRoutes = (
  history: HistoryRecorder,
  withApi: <T>(use: (api: ApiRequester) => Promise<T>) => Promise<T>,
): BoundRoute[] =>
  bindRoutes(HISTORY_ROUTES, {
    async appHistory({ app }) {
      // If this fails, the stored history is still correct, and only the newest outcomes are missing.
      await history.recordOutcomes().catch(() => undefined)
      const apps = (await withApi(readHistory)).apps.filter(({ versions }) => versions.length > 0)
      const { versions = [], rollback } = apps.find(({ name }) => name === app) ?? {}
      return { versions, rollback, names: apps.map(({ name }) => name) }
    },
    async markRollback({ app, rollback }) {
      await withApi((api) => history.markRollback(api, app, rollback))
      return {}
    },
    appManifest: ({ app, number }) =>
      withApi(async (api) => {
        const version = (await readHistory(api)).apps
          .find(({ name }) => name === app)
          ?.versions.find((keptVersion) => keptVersion.number === number)
        return { text: version === undefined ? null : await readVersionManifest(api, app, version) }
      }),
  })
