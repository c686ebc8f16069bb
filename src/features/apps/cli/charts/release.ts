/** Requests a chart app's Helm release from the daemon. */

import type { Context, SocketOption } from '../../../../cli/framework/context.ts'
import { CliError } from '../../../../cli/framework/errors.ts'
import { DaemonApiError } from '../../../../host/api/errors.ts'
import { CHART_ROUTES } from '../../api.ts'
import type { AppObject, AppReport, ReleaseReport, ReleaseRequest } from '../../app-report.ts'
import { without } from '../deletions.ts'

/** Returns the objects in the manifest of a chart app. */
export const wrapperObjects = (name: string): AppObject[] => [
  { group: '', kind: 'Secret', namespace: 'kube-system', name: `${name}-chart-values` },
  { group: 'helm.cattle.io', kind: 'HelmChart', namespace: 'kube-system', name },
]

export const isChartApp = ({ name, objects }: AppReport): boolean =>
  without(wrapperObjects(name), objects ?? []).length === 0

export async function releaseOf(
  request: ReleaseRequest,
  options: SocketOption,
  context: Context,
): Promise<ReleaseReport> {
  try {
    return await context.connect(options).routes(CHART_ROUTES).release(request)
  } catch (error) {
    if (!(error instanceof DaemonApiError)) throw error
    throw new CliError(
      'MUSTER_E_REFUSED',
      `cannot read the Helm release ${request.name}: ${error.message}`,
      'charts need a ready server with muster 0.4.0 or later: run the command there, or with --cluster and an operator’s key',
    )
  }
}
