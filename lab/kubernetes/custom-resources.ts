/**
 * Custom resources, as apiextensions-apiserver serves them: validated, pruned, with generations, status and
 * watches.
 */
import type { IncomingMessage } from 'node:http'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { DEFINITIONS, Kube, KubeError, merge, type Objects, type ResourceKind } from './objects.ts'
import { failed, type HttpAnswer, json } from './response.ts'

/** Structural schemas have a type at every level. The API server refuses others (KEP 1693). */
interface Structure {
  readonly type: string
  readonly properties?: Readonly<Record<string, Structure>> | undefined
  readonly items?: Structure | undefined
  readonly [key: string]: unknown
}
const Structure: z.ZodType<Structure> = z.looseObject({
  type: z.enum(['object', 'array', 'string', 'integer', 'number', 'boolean']),
  get properties() {
    return z.record(z.string(), Structure).optional()
  },
  get items() {
    return Structure.optional()
  },
  additionalProperties: z.never().optional(),
  $schema: z.never().optional(),
  $ref: z.never().optional(),
  const: z.never().optional(),
})

const Column = z.strictObject({
  name: z.string(),
  type: z.enum(['integer', 'number', 'string', 'boolean', 'date']),
  jsonPath: z.string().startsWith('.'),
  description: z.string().optional(),
  priority: z.number().int().optional(),
})

const Version = z.strictObject({
  name: z.string().regex(/^v[1-9]\d*((alpha|beta)[1-9]\d*)?$/),
  served: z.boolean(),
  storage: z.boolean(),
  schema: z.strictObject({ openAPIV3Schema: Structure }),
  subresources: z.strictObject({ status: z.strictObject({}).optional() }).default({}),
  additionalPrinterColumns: z.array(Column).optional(),
})

const Definition = z.strictObject({
  group: z.string().regex(/^[a-z0-9-]+(\.[a-z0-9-]+)+$/),
  scope: z.enum(['Cluster', 'Namespaced']),
  names: z.strictObject({
    kind: z.string(),
    plural: z.string(),
    singular: z.string().optional(),
    listKind: z.string().optional(),
    shortNames: z.array(z.string()).optional(),
    categories: z.array(z.string()).optional(),
  }),
  versions: z.array(Version).min(1),
})

/** Rejects an invalid CRD with the API server's message. */
export function checkDefinition({ metadata, spec }: Kube): void {
  const read = Definition.safeParse(spec)
  const about = `CustomResourceDefinition.apiextensions.k8s.io "${metadata.name}" is invalid`
  if (!read.success) throw new KubeError(422, 'Invalid', `${about}: ${errorsOf(read.error, 'spec')}`)
  const { names, group, versions } = read.data
  if (metadata.name !== `${names.plural}.${group}`)
    throw new KubeError(422, 'Invalid', `${about}: metadata.name: must be spec.names.plural+"."+spec.group`)
  if (versions.filter(({ storage }) => storage).length !== 1)
    throw new KubeError(422, 'Invalid', `${about}: spec.versions: must have exactly one storage version`)
}

const errorsOf = ({ issues }: z.ZodError, root: string): string =>
  issues.map(({ path, message }) => `${[root, ...path].join('.')}: Invalid value: ${message}`).join(', ')

interface Found {
  readonly kind: ResourceKind
  readonly version: z.infer<typeof Version>
  readonly apiVersion: string
  readonly namespace: string
  readonly name: string | null
  readonly isStatus: boolean
}

const ROUTE =
  /^\/apis\/([a-z0-9.-]+)\/(v[a-z0-9]+)(?:\/namespaces\/([^/]+))?\/([a-z]+)(?:\/([^/]+)(\/status)?)?$/

/** Lists the kind of each CRD once per version, without checking its schema. */
export async function definedKinds(objects: Objects): Promise<ResourceKind[]> {
  return (await objects.list(DEFINITIONS, '')).flatMap(({ spec }) => {
    const { group, names, scope, versions } = Definition.parse(spec)
    return versions.map(({ name }) => ({
      group: `/apis/${group}/${name}`,
      plural: names.plural,
      keyPrefix: `${group}/${names.plural}`,
      isNamespaced: scope === 'Namespaced',
      kind: names.kind,
    }))
  })
}

async function find(objects: Objects, path: string): Promise<Found | null> {
  const [, group, wanted, namespace = '', plural, name, status] = ROUTE.exec(path) ?? []
  if (group === undefined) return null
  const definition = await objects.get(DEFINITIONS, '', `${plural}.${group}`).catch(() => null)
  if (definition === null || !isEstablished(definition)) return null
  const { names, scope, versions } = Definition.parse(definition.spec)
  const version = versions.find((each) => each.name === wanted && each.served)
  if (version === undefined || (status !== undefined && version.subresources.status === undefined))
    return null
  const isNamespaced = scope === 'Namespaced'
  if (!isNamespaced && namespace !== '') return null
  return {
    kind: {
      group: `/apis/${group}/${wanted}`,
      plural: names.plural,
      keyPrefix: `${group}/${names.plural}`,
      isNamespaced,
      kind: names.kind,
    },
    version,
    apiVersion: `${group}/${wanted}`,
    namespace,
    name: name === undefined ? null : decodeURIComponent(name),
    isStatus: status !== undefined,
  }
}

/** The API server takes this long to serve a new kind. */
const ESTABLISHED_MS = 300
const isEstablished = ({ metadata }: Kube): boolean =>
  Date.now() - Date.parse(metadata.creationTimestamp ?? '') > ESTABLISHED_MS

/** Handles a custom resource request. Returns null for any other request. */
export async function serveCustom(
  objects: Objects,
  request: IncomingMessage,
  path: string,
  body: string,
): Promise<HttpAnswer | null> {
  const found = await find(objects, path)
  if (found === null) return null
  const { kind, apiVersion, namespace, name, isStatus } = found
  const { searchParams } = new URL(request.url ?? '/', 'https://server')
  const isStrict = searchParams.get('fieldValidation') === 'Strict'
  const admit = (object: unknown): Kube => admitted(found, object, isStrict)
  if (request.method === 'GET' && name !== null) return json(await objects.get(kind, namespace, name))
  if (request.method === 'GET') {
    if (['1', 'true'].includes(searchParams.get('watch') ?? ''))
      return { status: 200, body: watched(objects, found, request, searchParams) }
    const { items, revision } = await objects.listed(kind, namespace)
    return json({ kind: `${kind.kind}List`, apiVersion, metadata: { resourceVersion: revision }, items })
  }
  if (request.method === 'POST' && name === null) {
    const { status: _, ...given } = admit(JSON.parse(body))
    const metadata = { ...given.metadata, generation: 1 }
    if (searchParams.has('dryRun')) return json({ ...given, metadata }, 201)
    return json(await objects.create(kind, namespace, { ...given, metadata }), 201)
  }
  if (name === null) return null
  if (request.method === 'DELETE') return json(await objects.delete(kind, namespace, name))
  if (request.method !== 'PUT' && request.method !== 'PATCH') return null
  const type = request.headers['content-type']?.split(';')[0]
  if (request.method === 'PATCH' && type !== 'application/merge-patch+json')
    return failed(415, 'UnsupportedMediaType', `the body of the request was in an unknown format: ${type}`)
  const given: unknown = JSON.parse(body)
  if (searchParams.has('dryRun')) return json(admit(merge(await objects.get(kind, namespace, name), given)))
  const changed = await objects.change(kind, namespace, name, (old) => {
    const next = admit(request.method === 'PATCH' ? merge(old, given) : given)
    const expected = next.metadata.resourceVersion
    if (expected !== undefined && expected !== old.metadata.resourceVersion)
      throw new KubeError(409, 'Conflict', `the object has been modified: ${kind.plural} "${name}"`)
    return isStatus ? { ...old, status: next.status } : withoutStatus(old, next)
  })
  return json(changed)
}

/** Updates of the main resource keep the status. Any change outside `metadata` increments the generation. */
function withoutStatus(old: Kube, next: Kube): Kube {
  const { status, metadata, ...rest } = old
  const { status: _, metadata: given, ...wanted } = next
  const before = Number(metadata.generation)
  const generation = isDeepStrictEqual(rest, wanted) ? before : before + 1
  const { resourceVersion } = metadata
  const own = { ...given, generation, ...(resourceVersion === undefined ? {} : { resourceVersion }) }
  return { ...wanted, metadata: own, ...(status === undefined ? {} : { status }) }
}

function admitted({ kind, version, apiVersion }: Found, given: unknown, isStrict: boolean): Kube {
  const { openAPIV3Schema: schema } = version.schema
  const unknown: string[] = []
  const { metadata, ...rest } = Kube.parse(given)
  if (rest.kind !== kind.kind || rest.apiVersion !== apiVersion)
    throw new KubeError(400, 'BadRequest', `the object is no ${kind.kind} of ${apiVersion}`)
  const { kind: _, apiVersion: __, ...content } = rest
  const known = pruned(schema, content, '', unknown)
  if (isStrict && unknown.length > 0)
    throw new KubeError(
      400,
      'BadRequest',
      `strict decoding error: ${unknown.map((field) => `unknown field "${field}"`).join(', ')}`,
    )
  const read = z.fromJSONSchema(JSON.parse(JSON.stringify(schema))).safeParse(known)
  if (!read.success) {
    const [group] = apiVersion.split('/')
    const about = `${kind.kind}.${group} "${metadata.name}" is invalid`
    const errors = read.error.issues.map(
      ({ path, message }) => `${path.join('.')}: Invalid value: ${message}`,
    )
    throw new KubeError(422, 'Invalid', `${about}: ${errors.join(', ')}`)
  }
  return Kube.parse({ apiVersion, kind: kind.kind, metadata, ...Object(read.data) })
}

/** Removes the fields that the schema does not define. */
function pruned(schema: Structure, value: unknown, path: string, unknown: string[]): unknown {
  const { properties, items } = schema
  if (Array.isArray(value))
    return items === undefined ? value : value.map((item, i) => pruned(items, item, `${path}[${i}]`, unknown))
  if (typeof value !== 'object' || value === null || properties === undefined) return value
  const kept: Record<string, unknown> = {}
  for (const [name, field] of Object.entries(value)) {
    const at = path === '' ? name : `${path}.${name}`
    const known = properties[name]
    if (known === undefined) unknown.push(at)
    else kept[name] = pruned(known, field, at, unknown)
  }
  return kept
}

/** Streams one watch event per line, until the client disconnects or the watch times out. */
async function* watched(
  objects: Objects,
  { kind, namespace }: Found,
  request: IncomingMessage,
  wanted: URLSearchParams,
): AsyncGenerator<string, void, undefined> {
  const left = new AbortController()
  request.socket.once('close', () => left.abort())
  const seconds = Number(wanted.get('timeoutSeconds') ?? 1_800)
  const signal = AbortSignal.any([left.signal, AbortSignal.timeout(seconds * 1_000)])
  const line = (type: string, object: unknown): string => `${JSON.stringify({ type, object })}\n`
  let after = wanted.get('resourceVersion') ?? ''
  try {
    if (after === '' || after === '0') {
      const { items, revision } = await objects.listed(kind, namespace)
      for (const item of items) yield line('ADDED', item)
      after = revision
    }
    const events = objects.watch(kind, namespace, after, signal)
    for (;;) {
      const { value, done } = await events.next()
      if (done !== true) yield line(value.type, value.object)
      else if (value === 'ended') return
      else return yield line('ERROR', EXPIRED(after))
    }
  } catch (error) {
    if (!signal.aborted) throw error
  }
}

const EXPIRED = (after: string): unknown =>
  JSON.parse(String(failed(410, 'Expired', `too old resource version: ${after}`).body))
