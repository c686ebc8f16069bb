/** Requests a chart app's Helm release from the daemon. */

import { CliError, UsageError } from '../../../../cli/framework/errors.ts'
import { queryDaemon } from '../../../../cli/framework/query-daemon.ts'
import { isDaemonUnavailable } from '../../../../cli/status/daemon-unavailable.ts'
import { CHARTS_NEED_K3S } from '../../../../config/manifest/chart-manifest.ts'
import { redactDecryptedValues } from '../../../../config/manifest/helm-values.ts'
import type { DaemonClient } from '../../../../host/api/client.ts'
import { CHART_ROUTES } from '../../api.ts'
import type { AppObject, AppReport, ReleaseReport, ReleaseRequest } from '../../app-report.ts'
import { withoutObjects } from '../../object-identity.ts'

/** Returns the two objects that muster generates for a chart app: the Secret with the values, and the HelmChart. */
export const chartWrapperObjects = (name: string): AppObject[] => [
  { group: '', kind: 'Secret', namespace: 'kube-system', name: `${name}-chart-values` },
  { group: 'helm.cattle.io', kind: 'HelmChart', namespace: 'kube-system', name },
]

export const isChartApp = ({ name, objects }: AppReport): boolean =>
  withoutObjects(chartWrapperObjects(name), objects ?? []).length === 0

export async function fetchRelease(request: ReleaseRequest, client: DaemonClient): Promise<ReleaseReport> {
  const reply = await queryDaemon(() => client.routes(CHART_ROUTES).release(request))
  if (reply.kind === 'answered') {
    const { error, values } = reply.value
    return { ...reply.value, error: error && redactDecryptedValues(error, values) }
  }

  const { message } = reply.error
  if (isDaemonUnavailable(reply.error)) throw reply.error
  throw new CliError(
    'MUSTER_E_REFUSED',
    `cannot read the Helm release ${request.name}: ${message}`,
    'charts need a ready server: run the command there, or with --cluster and an operator’s key',
  )
}

/** Returns the current release, and throws if the cluster cannot safely install a chart with this name. */
export async function fetchInstallableRelease(
  request: ReleaseRequest,
  client: DaemonClient,
): Promise<ReleaseReport> {
  const { name } = request
  const release = await fetchRelease(request, client)

  if (!release.isSupported) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      'the Helm controller of this k3s is disabled, or is too old to retry a failed upgrade without deleting data',
      `upgrade to k3s v1.36.5+k3s1 or later, or ${CHARTS_NEED_K3S.hint}`,
    )
  }
  if (release.isNameTaken) {
    throw new UsageError(
      `the HelmChart kube-system/${name} exists, and does not belong to this app`,
      'choose a different name for the app',
    )
  }
  if (release.isPolicyOverridden) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the HelmChartConfig kube-system/${name} overrides the failure policy "retry", which muster needs to upgrade the chart safely`,
      'delete it, or set its spec.failurePolicy to retry',
    )
  }

  const keepsNamespace = request.namespace == null || request.namespace === release.namespace
  if (keepsNamespace) return release
  throw new UsageError(
    `${name} is installed in the namespace ${release.namespace}, and Helm cannot move a release`,
    'keep that namespace, or choose a different app name to install a second release',
  )
}
