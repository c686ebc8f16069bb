/** Reports the state of the apps in the plan, and imports their images on every machine. */

import { join } from 'node:path'
import { manifestObjects } from '../../config.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { fileNameSchema } from '../../core/kubernetes/settings.ts'
import { type BoundRoute, bindRoutes, type Handlers } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { DEFAULT_DATA_DIRECTORY } from '../../host/distribution/kubernetes/paths.ts'
import { manifestDirectory, manifestPath, ownerOf } from '../../host/distribution/manifests/files.ts'
import { handleCall } from '../../host/net/rpc/call.ts'
import { platformArchitecture } from '../../host/os/images/oci.ts'
import { APP_ROUTES, CHART_ROUTES } from './api.ts'
import { type Apps, startApps } from './apps.ts'
import { chartSupplier } from './charts/archives.ts'
import { IMAGES_CALL, imageReports } from './image-reports.ts'
import { AppImages } from './images/app-images.ts'
import { localContainerd } from './images/containerd.ts'
import { workloadRoutes } from './workload-routes.ts'

export function appsFeature(context: FeatureContext): Feature {
  const { config, driver } = context
  const { bin, binDirectory, dataDirectory } = config.k3s
  const apps = startApps({
    ...context,
    readObjects: manifestObjects,
    find: context.content.find,
    supplyChart: chartSupplier(context.content, context.clock, dataDirectory ?? DEFAULT_DATA_DIRECTORY.k3s),
    placeOf: (kind, name) => ({
      path: manifestPath(manifestDirectory(kind, dataDirectory), name),
      owner: ownerOf(name),
    }),
  })
  const images = new AppImages({
    ...context,
    architecture: platformArchitecture(),
    containerd(stopped) {
      const kind = context.settings().distribution
      if (!isKubernetes(kind)) return null
      const installed = join(binDirectory ?? join(config.stateDirectory, kind, 'bin'), kind)
      const data = dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind]
      return localContainerd({ kind, data, binaries: [installed, bin ?? []].flat() }, stopped)
    },
  })
  const workloads = workloadRoutes(context, apps)
  return {
    stop: () => Promise.all([apps.stop(), images.stop()]),
    problems: () => [...apps.problems(), ...images.problems()],
    routes: appRoutes(apps, async ({ machines }) => ({
      archives: driver.plan()?.archives ?? [],
      machines: machines ? await imageReports(context) : [],
    })).concat(workloads.routes, bindRoutes(CHART_ROUTES, apps)),
    peerCalls: [...workloads.peerCalls, ...apps.peerCalls, handleCall(IMAGES_CALL, () => [images.report()])],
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
    hasLeftovers: async ({ app }) => ({
      apiVersion,
      hasLeftovers: fileNameSchema.safeParse(app).success && (await apps.hasLeftovers(app)),
    }),
  })
