/** Builds the report on a Helm release for the `app` commands. It contains secrets, so read-only keys cannot get it. */

import * as z from 'zod'
import { secretPath } from '../../../host/distribution/kubernetes/api.ts'
import { nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { type ApiRequester, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { section, stringMap, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { manifestOwnerName } from '../../../host/distribution/manifests/files.ts'
import { appObjectSchema, type ReleaseReport, type ReleaseRequest } from '../app-report.ts'
import { chartProgress } from './helm-job.ts'
import {
  isKeptOnUninstall,
  joinRenderedYaml,
  listDataObjects,
  orphanNamespace,
  readHelmChart,
  readRevisions,
  releaseObjects,
} from './release.ts'

const CHART_CONFIGS_PATH = '/apis/helm.cattle.io/v1/namespaces/kube-system/helmchartconfigs'
const HELM_CHART_CRD_PATH =
  '/apis/apiextensions.k8s.io/v1/customresourcedefinitions/helmcharts.helm.cattle.io'

export async function releaseReport(
  api: ApiRequester,
  { name, namespace = 'default', protect = false }: ReleaseRequest,
  lastError: string | null,
): Promise<ReleaseReport> {
  const chart = await readHelmChart(api, name)
  const release = chart ?? { name, namespace }
  const revisions = await readRevisions(api, release)
  const currentRevision = (revisions.find(({ status }) => status === 'deployed') ?? revisions[0])?.content()
  // With `isLeader: false`, this only reads, and never suspends or deletes the Job.
  const progress = chart && (await chartProgress(chart, { api, isLeader: false, stalledMs: () => 0 }))
  const objects = await releaseObjects(api, release)

  const valuesSecret = await readObject(
    api,
    secretPath('kube-system', `${name}-chart-values`),
    z.object({ data: stringMap }),
  )
  const valuesFiles = Object.entries(valuesSecret?.data ?? {})
    .sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true }))
    .map(([, file]) => Buffer.from(file, 'base64').toString())

  const chartConfig = await readObject(
    api,
    `${CHART_CONFIGS_PATH}/${name}`,
    z.object({ spec: section({ failurePolicy: text }) }),
  )

  return {
    // The schema of the HelmChart CRD lists the failure policies that the controller supports.
    isSupported:
      (await nullOnStatus(404, api.request('GET', HELM_CHART_CRD_PATH)))?.includes('"retry"') ?? false,
    isNameTaken: chart !== null && chart.owner !== manifestOwnerName(name),
    isPolicyOverridden: (chartConfig?.spec.failurePolicy || 'retry') !== 'retry',
    namespace: release.namespace,
    orphanNamespace: chart === null ? await orphanNamespace(api, name) : null,
    attempt: chart?.attempt ?? '',
    isDeployed: progress?.kind === 'deployed',
    error: progress?.kind === 'failed' ? progress.message : lastError,
    objects: objects.map((object) => appObjectSchema.parse(object)),
    keptOnUninstall: objects.filter(isKeptOnUninstall).map((object) => appObjectSchema.parse(object)),
    withData: await listDataObjects(api, release, protect),
    rendered: currentRevision === undefined ? null : joinRenderedYaml(currentRevision),
    chartName: currentRevision?.chart.metadata.name,
    hasValues: Object.keys(currentRevision?.config ?? {}).length > 0,
    values: valuesFiles.length > 0 ? valuesFiles : [JSON.stringify(currentRevision?.config ?? {})],
  }
}
