/** Serves the read-only dashboard and the metrics over HTTP. */

import { stackOf } from '../../host/base/as-error.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { startDashboardServer } from './server.ts'

export function dashboardFeature(context: FeatureContext): Feature {
  const onFailure = (error: unknown): void => context.log('error', 'api.failed', { message: stackOf(error) })
  const server = startDashboardServer({ ...context, ...context.config.dashboard, onFailure })
  context.mesh.watchAddress(server.setMeshAddress)
  return { stop: server.close, problems: server.problems }
}
