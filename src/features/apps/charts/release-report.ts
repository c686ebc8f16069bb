/** Builds the report on a Helm release for the `app` commands. It contains secrets, so read-only keys cannot get it. */

import * as z from 'zod'
import { secretPath } from '../../../host/distribution/kubernetes/api.ts'
import { nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { type Requests, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { section, stringMap, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { ownerOf } from '../../../host/distribution/manifests/files.ts'
import { appObjectSchema, type ReleaseReport, type ReleaseRequest } from '../app-report.ts'
import { chartProgress } from './helm-job.ts'
import {
  dataObjects,
  isKeptOnUninstall,
  orphanNamespace,
  readHelmChart,
  releaseObjects,
  renderedOf,
  revisionsOf,
} from './release.ts'

const CONFIGS = '/apis/helm.cattle.io/v1/namespaces/kube-system/helmchartconfigs'
const CRD = '/apis/apiextensions.k8s.io/v1/customresourcedefinitions/helmcharts.helm.cattle.io'

export async function releaseReport(
  api: Requests,
  { name, namespace = 'default', protect = false }: ReleaseRequest,
  lastError: string | null,
): Promise<ReleaseReport> {
  const chart = await readHelmChart(api, name)
  const release = chart ?? { name, namespace }
  const revisions = await revisionsOf(api, release)
  const current = (revisions.find(({ status }) => status === 'deployed') ?? revisions[0])?.content()
  const progress = chart && (await chartProgress(chart, { api, isLeader: false, stalledMs: () => 0 }))
  const objects = await releaseObjects(api, release)
  const secret = await readObject(
    api,
    secretPath('kube-system', `${name}-chart-values`),
    z.object({ data: stringMap }),
  )
  const files = Object.entries(secret?.data ?? {})
    .sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true }))
    .map(([, file]) => Buffer.from(file, 'base64').toString())
  const config = await readObject(
    api,
    `${CONFIGS}/${name}`,
    z.object({ spec: section({ failurePolicy: text }) }),
  )
  return {
    isSupported: (await nullOnStatus(404, api.request('GET', CRD)))?.includes('"retry"') ?? false,
    isNameTaken: chart !== null && chart.owner !== ownerOf(name),
    isPolicyOverridden: (config?.spec.failurePolicy || 'retry') !== 'retry',
    namespace: release.namespace,
    orphanNamespace: chart === null ? await orphanNamespace(api, name) : null,
    attempt: chart?.attempt ?? '',
    isDeployed: progress?.kind === 'deployed',
    error: progress?.kind === 'failed' ? progress.message : lastError,
    objects: objects.map((each) => appObjectSchema.parse(each)),
    keptOnUninstall: objects.filter(isKeptOnUninstall).map((each) => appObjectSchema.parse(each)),
    withData: await dataObjects(api, release, protect),
    rendered: current === undefined ? null : renderedOf(current),
    chartName: current?.chart.metadata.name,
    hasValues: Object.keys(current?.config ?? {}).length > 0,
    values: files.length > 0 ? files : [JSON.stringify(current?.config ?? {})],
  }
}
