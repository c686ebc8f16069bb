/** Reports the state of the apps in the plan, and imports their images on every machine. */

import { join } from 'node:path'
import * as z from 'zod'
import { manifestObjects } from '../../config.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { artefactSchema } from '../../core/file-sources.ts'
import { fileNameSchema } from '../../core/kubernetes/settings.ts'
import type { BoundRoute, Handlers } from '../../host/api/routing.ts'
import { bindRoutes } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { DEFAULT_DATA_DIRECTORY } from '../../host/distribution/kubernetes/paths.ts'
import { manifestDirectory, manifestPath, ownerOf } from '../../host/distribution/manifests/files.ts'
import { peerCall } from '../../host/net/rpc/protocol.ts'
import { platformArchitecture } from '../../host/os/images/oci.ts'
import { APP_ROUTES } from './api.ts'
import type { Apps } from './apps.ts'
import { startApps } from './apps.ts'
import { imageReports } from './image-reports.ts'
import { AppImages } from './images/app-images.ts'
import { localContainerd } from './images/containerd.ts'

export function appsFeature(context: FeatureContext): Feature {
  const { config, driver } = context
  const { bin, binDirectory, dataDirectory } = config.k3s
  const apps = startApps({
    ...context,
    manifests: () => driver.settings()?.settings.k3s?.manifests ?? [],
    readObjects: manifestObjects,
    find: context.content.find,
    placeOf: (kind, name) => ({
      path: manifestPath(manifestDirectory(kind, dataDirectory), name),
      owner: ownerOf(name),
    }),
  })
  const images = new AppImages({
    ...context,
    architecture: platformArchitecture(),
    plan: driver.plan,
    containerd(stopped) {
      const kind = context.settings().distribution
      if (!isKubernetes(kind)) return null
      const installed = join(binDirectory ?? join(config.stateDirectory, kind, 'bin'), kind)
      const data = dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind]
      return localContainerd({ kind, data, binaries: [installed, bin ?? []].flat() }, stopped)
    },
  })
  const [name, sha256] = [fileNameSchema, artefactSchema.shape.sha256]
  const listing = { objects: z.boolean(), checked: z.string().max(253).optional() }
  return {
    stop: () => Promise.all([apps.stop(), images.stop()]),
    problems: () => [...apps.problems(), ...images.problems()],
    routes: appRoutes(apps, async ({ machines }) => ({
      archives: driver.plan()?.archives ?? [],
      machines: machines ? await imageReports(context) : [],
    })),
    peerCalls: [
      peerCall('manifests', listing, { isRoutine: true }, ({ objects, checked }) =>
        apps.answer(objects, checked),
      ),
      peerCall('apply-again', { name, sha256 }, { isForServers: true }, (app) => {
        apps.applyAgainHere(app)
        return []
      }),
      peerCall('app-images', {}, { isRoutine: true }, () => [images.report()]),
      peerCall('leftovers', { name }, {}, async (app) => [
        { hasLeftovers: await apps.answerLeftovers(app.name) },
      ]),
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
    hasLeftovers: async ({ app }) => ({
      apiVersion,
      hasLeftovers: fileNameSchema.safeParse(app).success && (await apps.hasLeftovers(app)),
    }),
  })
