/**
 * Checks whether k0s has applied a manifest (k0s source: pkg/applier). k0s emits no events and gives up after ten
 * attempts, so muster finds the error with a dry run and then makes k0s retry.
 */
import { isDeepStrictEqual } from 'node:util'
import { isRecord, jsonOrNull } from '../../host/base/files/json.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import { DRY_RUNS_MAX, type ManifestCheck } from './applier.ts'
import { ClusterObjects, type StoredObject } from './cluster-objects.ts'
import type { DesiredObject } from './manifest-content.ts'
import { objectKey } from './object-identity.ts'
import type { ApplyVerdict } from './refusals.ts'

export const K0S_STACK_LABEL = 'k0s.k0sproject.io/stack'
const LAST_APPLIED_ANNOTATION = 'k0s.k0sproject.io/last-applied-configuration'
/**
 * The time without progress after which k0s counts as stalled. k0s normally takes 1 s per change and 5 s per new kind.
 */
const STALLED_AFTER_MS = 8_000

export async function readStackVerdict(check: ManifestCheck): Promise<ApplyVerdict> {
  const { objects, parseError } = await check.content()
  if (parseError !== null) return { kind: 'missing', reason: 'k0s cannot read it' }

  const cluster = new ClusterObjects(check.api, null)
  // An empty manifest, as after `muster app remove`, is applied once k0s has pruned all objects of the stack.
  if (objects.length === 0) {
    const leftover = await cluster.findUnownedWithLabel(`${K0S_STACK_LABEL}=${check.owner}`)
    if (leftover === null) return { kind: 'applied' }
    if (check.stalledMs(leftover) >= STALLED_AFTER_MS) await check.touch()
    return { kind: 'missing', reason: null }
  }

  const unapplied: { readonly object: DesiredObject; readonly last: unknown }[] = []
  // If the manifest lists an object twice, the last definition wins.
  const objectsByKey = new Map(objects.map((definition) => [objectKey(definition), definition]))
  for (const object of objectsByKey.values()) {
    const previous = lastApplied(await cluster.readMetadata(object))
    if (!isDeepStrictEqual(withoutNamespace(previous), withoutNamespace(object.value))) {
      unapplied.push({ object, last: previous })
    }
  }

  if (unapplied.length === 0) return { kind: 'applied' }
  if (check.stalledMs(String(unapplied.length)) < STALLED_AFTER_MS) return { kind: 'missing', reason: null }

  const refusals = []
  for (const { object, last: previous } of unapplied.slice(0, DRY_RUNS_MAX)) {
    refusals.push(await cluster.dryRunApply(object, previous))
  }
  // Make k0s retry if an object passed its dry run (null), or if some objects were not tried.
  if (refusals.includes(null) || unapplied.length > DRY_RUNS_MAX) await check.touch()
  return { kind: 'missing', reason: null, ...refusals.find((refusal) => refusal !== null) }
}

export const stackHasObjects = async (api: ApiRequester, owner: string): Promise<boolean> =>
  (await new ClusterObjects(api, null).findUnownedWithLabel(`${K0S_STACK_LABEL}=${owner}`)) !== null

function lastApplied(stored: StoredObject | null): unknown {
  return jsonOrNull(stored?.metadata.annotations[LAST_APPLIED_ANNOTATION] ?? 'null')
}

/** Clears an object's namespace so that comparisons ignore it. k0s removes it from cluster-scoped objects. */
const withoutNamespace = (object: unknown): unknown =>
  isRecord(object) && isRecord(object.metadata)
    ? { ...object, metadata: { ...object.metadata, namespace: null } }
    : object
