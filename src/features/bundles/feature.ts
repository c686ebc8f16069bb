/** Loads offline bundles, which bring programs and images to sites without internet access. */

import type { ClusterSettings } from '../../core/base/settings.ts'
import { bindRoutes } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { BUNDLE_ROUTES } from './api.ts'
import { startBundles } from './loaded-bundles.ts'

export function bundlesFeature(context: FeatureContext): Feature {
  const { config, driver } = context
  const plannedSettings = (): ClusterSettings | null => driver.settings()?.settings ?? null
  const bundles = startBundles({
    ...config,
    ...context,
    configuredSettings: config.settings.cluster,
    plannedSettings,
  })
  return {
    routes: bindRoutes(BUNDLE_ROUTES, {
      loadBundle: ({ path }, signal) => bundles.load(path, signal),
      bundleFile: bundles.get,
    }),
    bundledK3s: bundles.k3s,
    bundledSystem: bundles.system,
  }
}
