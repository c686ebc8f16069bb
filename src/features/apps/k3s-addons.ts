/**
 * What k3s did with a manifest (its pkg/deploy/controller.go). The Addon has the checksum of the last text that
 * was applied whole, and events say why a later one was not.
 */

import * as z from 'zod'
import { listObjects, type Requests, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { eventSchema, metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'
import { DRY_RUNS_MAX, type Look } from './applier.ts'
import { ClusterObjects } from './cluster-objects.ts'
import { REPLACED, type Verdict } from './refusals.ts'

const ADDONS = '/apis/k3s.cattle.io/v1/namespaces/kube-system/addons'
const KINDS = 'addon.k3s.cattle.io/gvks'
/** k3s looks at its files every 15 s. After some minutes of failures it makes only one event in five minutes. */
const EVENT_PATIENCE_MS = 40_000

const addonSchema = z.object({
  metadata: metadataSchema.omit({ name: true }),
  spec: section({ checksum: text }),
})
type Addon = z.infer<typeof addonSchema>

export async function readAddon(look: Look): Promise<Verdict> {
  const addon = await readObject(look.api, `${ADDONS}/${look.owner}`, addonSchema)
  if (addon?.spec.checksum === look.sha256) return { kind: 'applied' }
  const isSilent = look.stalledMs('') >= EVENT_PATIENCE_MS
  const reason = (await lastFailure(look)) ?? (isSilent ? await dryRun(look) : null)
  if (reason !== null && addon !== null) await noteHalfApplied(look, addon)
  // k3s passes over a file that it has applied once, even if somebody has deleted the Addon since.
  if (reason === null && isSilent && look.isLeader) await look.touch()
  return { kind: 'missing', reason }
}

/** Events do not say which text they are about: only this server's, from after the file was written, count. */
async function lastFailure({ api, owner, node, writtenAt }: Look): Promise<string | null> {
  const fieldSelector = `involvedObject.kind=Addon,involvedObject.name=${owner}`
  const path = '/api/v1/namespaces/kube-system/events'
  const fresh = (await listObjects(api, path, eventSchema, { fieldSelector }))
    .filter(({ source }) => source.host === '' || source.host === node)
    .map((event) => ({ ...event, at: event.lastTimestamp ?? 0 }))
    .filter(({ at }) => at > writtenAt)
    .sort((a, b) => b.at - a.at)
  const failure = fresh.find(({ reason }) => reason.endsWith('ManifestFailed'))
  // A try that fails now may have begun with the former text.
  const hasBegun = fresh.some(({ reason }) => reason === 'ApplyingManifest')
  if (failure === undefined || (failure.reason === 'ApplyManifestFailed' && !hasBegun)) return null
  const success = fresh.find(({ reason }) => reason === 'AppliedManifest')
  if (success !== undefined && success.at >= failure.at) return null
  return failure.message
    .replace(/^.*? manifest at "[^"]*" failed: /, '')
    .replace(/failed to (?:create|update) (\S+) \S*, Kind=(\w+) for +\S+: /g, '$2 $1: ')
    .replace(/DesiredSet - Replace Wait \S*, Kind=(\w+) (\S+) for +[^\s,]+/g, `$1 $2 ${REPLACED}`)
    .replace(
      /failed to list (\S*), Kind=(\w+) for +\S+: (?=the server could not find)/g,
      'the kind $2 of $1 is gone: ',
    )
}

async function dryRun({ api, content }: Look): Promise<string | null> {
  const { objects, fault } = await content()
  if (fault !== null) return 'k3s cannot read it'
  const cluster = new ClusterObjects(api, 'default')
  const missing = []
  for (const object of objects) if ((await cluster.stored(object)) === null) missing.push(object)
  for (const object of [...new Set([...missing, ...objects])].slice(0, DRY_RUNS_MAX)) {
    const refusal = await cluster.refusalOf(object)
    if (refusal !== null) return refusal
  }
  return null
}

/**
 * k3s writes what it can of a refused text, but leaves the Addon as it was. So it would pass over the former
 * text if that came back, and would never delete objects of the kinds that only the refused text has.
 *
 * It also fails for ever on a former kind whose CustomResourceDefinition is gone, so such kinds are dropped.
 */
async function noteHalfApplied({ api, owner, content }: Look, { metadata, spec }: Addon): Promise<void> {
  const known = metadata.annotations[KINDS]?.split(';').filter((kind) => kind !== '') ?? []
  const kinds = (await content()).objects
    .filter(({ apiVersion }) => /^([a-z0-9.-]+\/)?[a-z0-9]+$/.test(apiVersion))
    .map(({ group, apiVersion, kind }) => `${group === '' ? '/' : ''}${apiVersion}, Kind=${kind}`)
  const cluster = new ClusterObjects(api, 'default')
  const kept = new Set(kinds)
  for (const former of known.filter((kind) => !kept.has(kind))) {
    const [apiVersion = '', kind = ''] = former.replace(/^\//, '').split(', Kind=')
    // A group that only does not answer still has its objects.
    if (await cluster.serves(apiVersion, kind).catch(() => true)) kept.add(former)
  }
  if (spec.checksum === '' && kept.size === known.length && known.every((kind) => kept.has(kind))) return
  const annotations = { [KINDS]: [...kept].join(';') }
  await api.request('PATCH', `${ADDONS}/${owner}`, {
    metadata: { resourceVersion: metadata.resourceVersion, annotations },
    spec: { checksum: '' },
  })
}

/** An Addon outlives its file, and k3s would not apply the same text again. Its objects stay. */
export async function forgetAddon(api: Requests, owner: string, sha256: string): Promise<void> {
  const addon = await readObject(api, `${ADDONS}/${owner}`, addonSchema)
  if (addon?.spec.checksum !== sha256) return
  const { resourceVersion } = addon.metadata
  await api.request('PATCH', `${ADDONS}/${owner}`, { metadata: { resourceVersion }, spec: { checksum: '' } })
}

/** An Addon names the kinds of its objects, and none once `muster app remove` has deleted them. */
export async function addonHasObjects(api: Requests, owner: string): Promise<boolean> {
  const addon = await readObject(api, `${ADDONS}/${owner}`, addonSchema)
  return (addon?.metadata.annotations[KINDS] ?? '') !== ''
}
