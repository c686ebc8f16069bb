/** Builds the report on a Helm release for the `app` commands. It contains secrets, so readers cannot request it. */

import { nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import type { Requests } from '../../../host/distribution/kubernetes/objects.ts'
import { ownerOf } from '../../../host/distribution/manifests/files.ts'
import { appObjectSchema, type ReleaseReport, type ReleaseRequest } from '../app-report.ts'
import { chartProgress } from './helm-job.ts'
import { dataObjects, isKeptOnUninstall, readHelmChart, releaseObjects, revisionsOf } from './release.ts'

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
  return {
    isSupported: (await nullOnStatus(404, api.request('GET', CRD)))?.includes('"retry"') ?? false,
    isNameTaken: chart !== null && chart.owner !== ownerOf(name),
    namespace: release.namespace,
    attempt: chart?.attempt ?? '',
    isDeployed: progress?.kind === 'deployed',
    error: progress?.kind === 'failed' ? progress.message : lastError,
    objects: objects.map((each) => appObjectSchema.parse(each)),
    keptOnUninstall: objects.filter(isKeptOnUninstall).map((each) => appObjectSchema.parse(each)),
    withData: await dataObjects(api, release, protect),
    rendered:
      current === undefined
        ? null
        : [current, ...current.hooks].map(({ manifest }) => manifest).join('\n---\n'),
    values: current?.config ?? {},
  }
}
