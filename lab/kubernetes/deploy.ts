/** What k3s' deploy controller and k0s' applier have in common: they read, write and prune objects. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseAllDocuments } from 'yaml'
import * as z from 'zod'
import { admit } from './admission.ts'
import { goErrorText, log } from './log.ts'
import { apiVersionOf, Kube, KubeError, merge, type Objects, type ResourceKind } from './objects.ts'

const ManifestObject = z.looseObject({
  kind: z.string(),
  apiVersion: z.string().default(''),
  metadata: z
    .looseObject({ name: z.string().default(''), namespace: z.string().optional() })
    .default({ name: '' }),
})
export type ManifestObject = z.infer<typeof ManifestObject>

/** Parses YAML 1.1 as Go does: the last duplicate key wins. A List is expanded into its items. */
export function objectsIn(text: string): ManifestObject[] {
  if (text.includes('\0')) throw new Error('yaml: control characters are not allowed')
  const options = { version: '1.1', uniqueKeys: false, logLevel: 'error' } as const
  return parseAllDocuments(text, options).flatMap((document) => {
    const [error] = document.errors.filter(({ code }) => !['BAD_INDENT', 'MISSING_CHAR'].includes(code))
    if (error !== undefined) throw new Error(`yaml: line ${error.linePos?.[0].line}: ${error.code}`)
    const json = JSON.stringify(document.toJS({ maxAliasCount: -1 }))
    const value: unknown = JSON.parse(json)
    if (value === null) return []
    if (typeof value !== 'object') throw new Error(`json: cannot unmarshal ${typeof value} into Go value`)
    // The real error message also includes the whole document.
    if (!('kind' in value)) throw new Error(`Object 'Kind' is missing in '${json}'`)
    return z.array(ManifestObject).parse('items' in value ? value.items : [value])
  })
}

/** Reads the static pod manifests in a directory, sorted by file name. Invalid files are logged and skipped. */
export function manifestsIn(directory: string): Kube[] {
  if (!existsSync(directory)) return []
  const names = readdirSync(directory).filter((name) => /\.(yaml|yml|json)$/.test(name))
  return names.sort().flatMap((name) => {
    try {
      return objectsIn(readFileSync(join(directory, name), 'utf8')).map((object) => Kube.parse(object))
    } catch (error) {
      log('error', `Could not process manifest file ${join(directory, name)}: ${goErrorText(error)}`)
      return []
    }
  })
}

export const kindOf = (kinds: readonly ResourceKind[], object: ManifestObject): ResourceKind | undefined =>
  kinds.find((each) => each.kind === object.kind && apiVersionOf(each) === object.apiVersion)

/** How an applier marks its objects. */
export interface Owner {
  readonly label: string
  readonly value: string
  /** The annotation that holds the object as it was last applied. */
  readonly applied: string
  readonly annotations?: Readonly<Record<string, string>>
}

export const existing = (
  objects: Objects,
  kind: ResourceKind,
  namespace: string,
  name: string,
): Promise<Kube | null> =>
  objects.get(kind, namespace, name).catch((error: unknown) => {
    if (error instanceof KubeError && error.reason === 'NotFound') return null
    throw error
  })

/** Creates the object, or sets its fields and removes those that were applied last time and are gone now. */
export async function write(
  objects: Objects,
  kind: ResourceKind,
  namespace: string,
  object: ManifestObject,
  { label, value, applied, annotations }: Owner,
): Promise<void> {
  const { name, resourceVersion } = object.metadata
  const marks = {
    labels: { [label]: value },
    annotations: { ...annotations, [applied]: JSON.stringify(object) },
  }
  const marked = await admit(objects, kind, namespace, merge(object, { metadata: marks }))
  if ((await existing(objects, kind, namespace, name)) === null) {
    if (resourceVersion !== undefined && resourceVersion !== '')
      throw new KubeError(500, 'InternalError', 'resourceVersion should not be set on objects to be created')
    try {
      await objects.create(kind, namespace, marked)
      return
    } catch (error) {
      // Another server has just created the object. Like k3s (wrangler's desiredset_process.go), update it instead.
      if (!(error instanceof KubeError && error.reason === 'AlreadyExists')) throw error
    }
  }
  await objects.change(kind, namespace, name, (old) => {
    const last: unknown = JSON.parse(old.metadata.annotations?.[applied] ?? '{}')
    return Kube.parse(merge(merge(old, removed(last, marked)), marked))
  })
}

/** A merge patch that deletes the fields which `next` no longer has. */
function removed(last: unknown, next: unknown): object {
  const isMap = (value: unknown): boolean =>
    typeof value === 'object' && value !== null && !Array.isArray(value)
  return Object.fromEntries(
    Object.entries(Object(last)).flatMap(([key, value]): [string, object | null][] => {
      const now: unknown = Object(next)[key]
      if (now === undefined) return key === 'namespace' ? [] : [[key, null]]
      return isMap(value) && isMap(now) ? [[key, removed(value, now)]] : []
    }),
  )
}

/** Deletes the owner's objects of this kind that are not wanted. No namespace means `default`. */
export async function prune(
  objects: Objects,
  kind: ResourceKind,
  wanted: readonly ManifestObject[],
  { label, value }: Owner,
): Promise<void> {
  for (const { metadata } of await objects.list(kind, '')) {
    const { name, namespace = '', labels } = metadata
    const isWanted = wanted.some(
      (each) =>
        each.kind === kind.kind &&
        each.metadata.name === name &&
        (!kind.isNamespaced || (each.metadata.namespace ?? 'default') === namespace),
    )
    if (isWanted || labels?.[label] !== value) continue
    await (metadata.finalizers?.length
      ? objects.markForDeletion(name, kind, namespace)
      : objects.delete(kind, namespace, name))
    log('info', `Deleted ${kind.kind} ${namespace}/${name}`)
  }
}
