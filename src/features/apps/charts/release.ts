/** Reads a chart app's Helm release from the Secrets in which Helm stores its revisions, and protects its data. */
import { gunzipSync } from 'node:zlib'
import * as z from 'zod'
import {
  CHART_ATTEMPT_ANNOTATION,
  CHART_DIGEST_ANNOTATION,
  CHART_DOWNLOAD_ANNOTATION,
} from '../../../config/manifest/chart-manifest.ts'
import { manifestObjects } from '../../../config.ts'
import { artefactSchema } from '../../../core/file-sources.ts'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { secretPath } from '../../../host/distribution/kubernetes/api.ts'
import {
  type ApiRequester,
  listObjects,
  namespacedObjectPath,
  type ObjectName,
  parseResponse,
  readObject,
} from '../../../host/distribution/kubernetes/objects.ts'
import { listSchema, metadataSchema, section, text } from '../../../host/distribution/kubernetes/schemas.ts'
import type { AppObject } from '../app-report.ts'
import { ClusterObjects } from '../cluster-objects.ts'
import { type DesiredObject, parseManifestContent } from '../manifest-content.ts'
import { objectKey } from '../object-identity.ts'

/**
 * The key under which k3s stores the hash of a Helm job's configuration. It is an annotation on the job's pod, and a
 * label on each release revision that the job creates.
 */
export const CONFIG_HASH = 'helmcharts.helm.cattle.io/configHash'
const RESOURCE_POLICY = 'helm.sh/resource-policy'
const RELEASE_BYTES_MAX = 32 * 1024 ** 2

const downloadSchema = z.object({ url: z.string(), sha256: artefactSchema.shape.sha256 })
const chartSchema = z
  .object({ metadata: metadataSchema, spec: section({ targetNamespace: text }) })
  .transform(({ metadata, spec }) => ({
    name: metadata.name,
    namespace: spec.targetNamespace || metadata.namespace,
    /** Undefined for a HelmChart that muster did not generate. */
    digest: metadata.annotations[CHART_DIGEST_ANNOTATION],
    attempt: metadata.annotations[CHART_ATTEMPT_ANNOTATION],
    download: downloadSchema.safeParse(jsonOrNull(metadata.annotations[CHART_DOWNLOAD_ANNOTATION] ?? ''))
      .data,
    owner: metadata.annotations['objectset.rio.cattle.io/owner-name'],
    isDeleted: metadata.deletionTimestamp != null,
  }))
export type HelmChart = z.infer<typeof chartSchema>

export const readHelmChart = (api: ApiRequester, name: string): Promise<HelmChart | null> =>
  readObject(
    api,
    namespacedObjectPath('/apis/helm.cattle.io/v1', 'helmcharts', { namespace: 'kube-system', name }),
    chartSchema,
  )

const contentSchema = z.object({
  info: section({ description: text }),
  chart: section({ metadata: section({ name: text }) }),
  manifest: text,
  hooks: listSchema(
    z.object({ name: text, manifest: text, events: listSchema(text), last_run: section({ phase: text }) }),
  ),
  config: z.record(z.string(), z.unknown()).nullish(),
})
const revisionSchema = z
  .object({ metadata: metadataSchema, data: section({ release: text }) })
  .transform(({ metadata: { labels }, data }) => ({
    number: Number(labels.version),
    status: labels.status,
    hash: labels[CONFIG_HASH],
    content() {
      const packed = Buffer.from(atob(data.release), 'base64')
      return parseResponse(
        contentSchema,
        gunzipSync(packed, { maxOutputLength: RELEASE_BYTES_MAX }).toString(),
      )
    },
  }))
type Revision = z.infer<typeof revisionSchema>

/** Returns the YAML of a revision's objects and hooks. */
export const joinRenderedYaml = (content: z.infer<typeof contentSchema>): string =>
  [content, ...content.hooks].map(({ manifest }) => manifest).join('\n---\n')

/** Lists the revisions that are not superseded, newest first. */
export async function readRevisions(api: ApiRequester, { namespace, name }: ObjectName): Promise<Revision[]> {
  const labelSelector = `owner=helm,name=${name},status!=superseded`
  const revisions = await listObjects(api, secretPath(namespace), revisionSchema, { labelSelector })
  return revisions.sort((a, b) => b.number - a.number)
}

/** Returns the hooks that never succeeded, because k3s retried a failed installation as an upgrade. */
export async function skippedInstallHooks(
  api: ApiRequester,
  { namespace, name }: ObjectName,
  deployed: Revision,
): Promise<string[]> {
  if (deployed.number === 1) return []

  const firstRevision = (
    await readObject(api, secretPath(namespace, firstRevisionName(name)), revisionSchema)
  )?.content()
  if (firstRevision === undefined || firstRevision.info.description === 'Install complete') return []

  const succeededHooks = firstRevision.hooks
    .filter((hook) => hook.last_run.phase === 'Succeeded')
    .map((hook) => hook.name)
  return deployed
    .content()
    .hooks.filter(({ events }) => events.join().includes('install') && !events.join().includes('upgrade'))
    .flatMap((hook) => (succeededHooks.includes(hook.name) ? [] : hook.name))
}

export const firstRevisionName = (release: string): string => `sh.helm.release.v1.${release}.v1`

/** Returns the objects of the deployed and the newest revision. These revisions differ after a failed upgrade. */
export async function releaseObjects(api: ApiRequester, release: ObjectName): Promise<DesiredObject[]> {
  const revisions = (await readRevisions(api, release)).filter(
    ({ status }, index) => index === 0 || status === 'deployed',
  )
  const yaml = revisions.map((revision) => revision.content().manifest).join('\n---\n')
  const { objects, parseError } = await parseManifestContent(Buffer.from(yaml), manifestObjects)
  // An empty list would hide the release's claims. The parser's error is left out, because it can quote a Secret.
  if (parseError !== null) throw new Error(`muster cannot parse the manifest of the release ${release.name}`)

  const cluster = new ClusterObjects(api, release.namespace)
  const objectsByKey = new Map<string, DesiredObject>()
  for (const object of objects.toReversed()) {
    const namespacedObject = { ...object, namespace: await cluster.namespaceOf(object) }
    objectsByKey.set(objectKey(namespacedObject), namespacedObject)
  }
  return [...objectsByKey.values()]
}

export const isKeptOnUninstall = ({ value }: DesiredObject): boolean =>
  storedObjectSchema.safeParse(value).data?.metadata.annotations[RESOURCE_POLICY] === 'keep'

const storedObjectSchema = z.object({ metadata: metadataSchema })

/** Returns the namespace of a release that k3s installed and whose HelmChart is gone, or null if there is none. */
export async function orphanNamespace(api: ApiRequester, name: string): Promise<string | null> {
  const fieldSelector = `metadata.name=${name}`
  const charts = await listObjects(api, '/apis/helm.cattle.io/v1/helmcharts', chartSchema, { fieldSelector })

  const labelSelector = `owner=helm,name=${name},status!=superseded,${CONFIG_HASH}`
  const revisions = await listObjects(api, '/api/v1/secrets', storedObjectSchema, { labelSelector })
  const namespaces = revisions.map(({ metadata }) => metadata.namespace)
  return namespaces.find((candidate) => !charts.some(({ namespace }) => namespace === candidate)) ?? null
}

/** The kinds whose deletion destroys data, with their API groups. */
const DATA_KINDS = {
  PersistentVolumeClaim: '',
  PersistentVolume: '',
  Namespace: '',
  CustomResourceDefinition: 'apiextensions.k8s.io',
}

/**
 * Returns the release's PersistentVolumeClaims, PersistentVolumes, Namespaces and CRDs, including those from earlier
 * revisions. With `protect`, also annotates them with `helm.sh/resource-policy: keep`, so that no upgrade deletes them.
 * `helm uninstall` still deletes them, because it reads that annotation only from the chart.
 */
export async function listDataObjects(
  api: ApiRequester,
  release: ObjectName,
  protect: boolean,
): Promise<AppObject[]> {
  const objects: AppObject[] = []
  for (const [kind, group] of Object.entries(DATA_KINDS)) {
    const apiPath = group === '' ? '/api/v1' : `/apis/${group}/v1`
    const plural = `${kind.toLowerCase()}s`
    const query = { labelSelector: 'app.kubernetes.io/managed-by=Helm', limit: 10 }
    for (const { metadata } of await listObjects(api, `${apiPath}/${plural}`, storedObjectSchema, query)) {
      const { name, namespace, annotations } = metadata
      if (annotations['meta.helm.sh/release-name'] !== release.name) continue
      if (annotations['meta.helm.sh/release-namespace'] !== release.namespace) continue
      objects.push({ group, kind, namespace: namespace || null, name })

      if (!protect || annotations[RESOURCE_POLICY] === 'keep') continue
      const path =
        namespace === '' ? `${apiPath}/${plural}/${name}` : namespacedObjectPath(apiPath, plural, metadata)
      await api.request('PATCH', path, { metadata: { annotations: { [RESOURCE_POLICY]: 'keep' } } })
    }
  }
  return objects
}
