/**
 * Checks whether k3s has applied a manifest (k3s source: pkg/deploy/controller.go). k3s' Addon object has the checksum
 * of the last version that was applied completely, and events explain why a later version failed.
 */

import * as z from 'zod'
import { type ApiRequester, listObjects, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { eventSchema, metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'
import { DRY_RUNS_MAX, type ManifestCheck } from './applier.ts'
import { ClusterObjects } from './cluster-objects.ts'
import type { ApplyRefusal, ApplyVerdict } from './refusals.ts'

const ADDONS_PATH = '/apis/k3s.cattle.io/v1/namespaces/kube-system/addons'
const KINDS_ANNOTATION = 'addon.k3s.cattle.io/gvks'
/**
 * How long to wait for k3s to emit an event that explains why a manifest is not applied. After this time, muster looks
 * for the error with a dry run, because k3s retries every 15 s but repeats an event only every 5 minutes.
 */
const EVENT_TIMEOUT_MS = 40_000

const addonSchema = z.object({
  metadata: metadataSchema.omit({ name: true }),
  spec: section({ checksum: text }),
})
type Addon = z.infer<typeof addonSchema>

export async function readAddonVerdict(check: ManifestCheck): Promise<ApplyVerdict> {
  const addon = await readObject(check.api, `${ADDONS_PATH}/${check.owner}`, addonSchema)
  if (addon?.spec.checksum === check.sha256) return { kind: 'applied' }

  // k3s shows no partial progress, so there is only one stage.
  const isStalled = check.stalledMs('') >= EVENT_TIMEOUT_MS
  const refusal = (await lastFailure(check)) ?? (isStalled ? await dryRun(check) : null)
  if (refusal !== null && addon !== null) await recordPartialApply(check, addon)

  // k3s has neither applied the manifest nor reported an error, as happens if its Addon object was deleted. Update the
  // file's mtime to trigger k3s, which skips unmodified files.
  if (refusal === null && isStalled && check.isLeader) await check.touch()
  return { kind: 'missing', reason: null, ...refusal }
}

/**
 * Returns k3s' latest error for a manifest. Only events from this server that are newer than the manifest file count,
 * because an event does not say which version of the file it is about.
 */
async function lastFailure({ api, owner, node, writtenAt }: ManifestCheck): Promise<ApplyRefusal | null> {
  const fieldSelector = `involvedObject.kind=Addon,involvedObject.name=${owner}`
  const path = '/api/v1/namespaces/kube-system/events'
  const recentEvents = (await listObjects(api, path, eventSchema, { fieldSelector }))
    .filter(({ source }) => source.host === '' || source.host === node)
    .map((event) => ({ ...event, at: event.lastTimestamp ?? 0 }))
    .filter(({ at }) => at > writtenAt)
    .sort((a, b) => b.at - a.at)

  const failure = recentEvents.find(({ reason }) => reason.endsWith('ManifestFailed'))
  // Check that k3s has started to apply the current version of the manifest file. Until it has, an ApplyManifestFailed
  // event may refer to the previous version.
  const hasBegun = recentEvents.some(({ reason }) => reason === 'ApplyingManifest')
  if (failure === undefined || (failure.reason === 'ApplyManifestFailed' && !hasBegun)) return null

  const success = recentEvents.find(({ reason }) => reason === 'AppliedManifest')
  if (success !== undefined && success.at >= failure.at) return null
  return { reason: failure.message.replace(/^.*? manifest at "[^"]*" failed: /, '') }
}

async function dryRun({ api, content }: ManifestCheck): Promise<ApplyRefusal | null> {
  const { objects, parseError } = await content()
  if (parseError !== null) return { reason: 'k3s cannot read it' }

  const cluster = new ClusterObjects(api, 'default')
  const missing = []
  for (const object of objects) if ((await cluster.readMetadata(object)) === null) missing.push(object)

  for (const object of [...new Set([...missing, ...objects])].slice(0, DRY_RUNS_MAX)) {
    const refusal = await cluster.dryRunApply(object)
    if (refusal !== null) return refusal
  }
  return null
}

/**
 * Updates k3s' Addon object after k3s has applied only part of a manifest, which k3s itself does not record.
 *
 * - The checksum is cleared. Otherwise k3s would consider the previous version still applied, and skip a rollback.
 * - The manifest's resource kinds are added. Otherwise k3s would never prune objects of those kinds.
 * - Kinds whose CustomResourceDefinition was deleted are removed. Otherwise k3s would fail on them forever.
 */
async function recordPartialApply(
  { api, owner, content }: ManifestCheck,
  { metadata, spec }: Addon,
): Promise<void> {
  const listedKinds = metadata.annotations[KINDS_ANNOTATION]?.split(';').filter((kind) => kind !== '') ?? []
  const kinds = (await content()).objects
    .filter(({ apiVersion }) => /^([a-z0-9.-]+\/)?[a-z0-9]+$/.test(apiVersion))
    .map(({ group, apiVersion, kind }) => `${group === '' ? '/' : ''}${apiVersion}, Kind=${kind}`)

  const cluster = new ClusterObjects(api, 'default')
  const keptKinds = new Set(kinds)
  for (const formerKind of listedKinds.filter((kind) => !keptKinds.has(kind))) {
    const [apiVersion = '', kind = ''] = formerKind.replace(/^\//, '').split(', Kind=')
    // Keep a kind in the k3s Addon's list of applied kinds for as long as the kind exists, because k3s prunes only
    // objects of listed kinds. If API discovery fails, assume that the kind exists.
    if (await cluster.serves(apiVersion, kind).catch(() => true)) keptKinds.add(formerKind)
  }

  if (
    spec.checksum === '' &&
    keptKinds.size === listedKinds.length &&
    listedKinds.every((kind) => keptKinds.has(kind))
  ) {
    return
  }
  const annotations = { [KINDS_ANNOTATION]: [...keptKinds].join(';') }
  await api.request('PATCH', `${ADDONS_PATH}/${owner}`, {
    metadata: { resourceVersion: metadata.resourceVersion, annotations },
    spec: { checksum: '' },
  })
}

/** Clears the Addon's checksum, so that k3s applies the same manifest again. The objects are not affected. */
export async function clearAddonChecksum(api: ApiRequester, owner: string, sha256: string): Promise<void> {
  const addon = await readObject(api, `${ADDONS_PATH}/${owner}`, addonSchema)
  if (addon?.spec.checksum !== sha256) return
  const { resourceVersion } = addon.metadata
  await api.request('PATCH', `${ADDONS_PATH}/${owner}`, {
    metadata: { resourceVersion },
    spec: { checksum: '' },
  })
}

/** Whether the app's k3s Addon still tracks any object kinds. It tracks none after `muster app remove`. */
export async function addonHasObjects(api: ApiRequester, owner: string): Promise<boolean> {
  const addon = await readObject(api, `${ADDONS_PATH}/${owner}`, addonSchema)
  return (addon?.metadata.annotations[KINDS_ANNOTATION] ?? '') !== ''
}
