/** Finds the fields that a manifest sets, and that someone has changed in Kubernetes with kubectl. */
import * as z from 'zod'
import { parseQuantity } from '../../../core/kubernetes/quantity.ts'

type Fields = Readonly<Record<string, unknown>>

/** Says which fields below a path kubectl has written, as `managedFields` does. `all` stands for every field. */
type KubectlOwnership = readonly Fields[] | 'all'

const managersSchema = z.object({
  metadata: z.object({
    managedFields: z.array(z.object({ manager: z.string().default(''), fieldsV1: z.unknown().optional() })),
  }),
})

/** The maps and lists from which the API server never drops an entry, so that a missing entry was removed by someone. */
const FREE_FORM_FIELDS: readonly string[] = ['data', 'labels', 'annotations', 'env', 'containers']

/** The maps whose values the API server rewrites in its own spelling. */
const QUANTITY_FIELDS: readonly string[] = ['requests', 'limits', 'hard', 'capacity']

const isMap = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/**
 * Returns the paths of the changed fields, without their values. A value that the API server has normalized, or that a
 * controller such as an autoscaler has changed, does not count.
 */
export function driftedFields(desired: Fields, live: Fields): string[] {
  const { apiVersion: _, status: __, metadata, ...content } = desired
  const { labels, annotations } = isMap(metadata) ? metadata : ({} as Fields)
  return differingPaths(
    { metadata: { labels, annotations }, ...content },
    live,
    readKubectlOwnership(live),
    [],
  )
}

function readKubectlOwnership(live: Fields): KubectlOwnership {
  const managers = managersSchema.safeParse(live).data?.metadata.managedFields
  if (managers === undefined) return 'all'
  return managers
    .filter(({ manager }) => manager.startsWith('kubectl'))
    .map(({ fieldsV1 }) => fieldsV1)
    .filter(isMap)
}

/** Descends into a field, or into a list's items if `field` is null. An entry without children covers its whole value. */
function ownershipBelow(ownership: KubectlOwnership, field: string | null): KubectlOwnership {
  if (ownership === 'all') return 'all'

  const isMatchingKey = (key: string): boolean => (field === null ? /^[kv]:/.test(key) : key === `f:${field}`)
  const entries = ownership.flatMap((fields) => Object.entries(fields))
  const children = entries.flatMap(([key, value]) => (isMatchingKey(key) && isMap(value) ? [value] : []))
  return children.some((child) => Object.keys(child).length === 0) ? 'all' : children
}

function differingPaths(
  desired: unknown,
  live: unknown,
  ownership: KubectlOwnership,
  path: readonly string[],
): string[] {
  if (desired === null || desired === undefined) return []
  if (Array.isArray(desired)) return differingItems(desired, Array.isArray(live) ? live : [], ownership, path)
  if (isMap(desired)) {
    const fields = isMap(live) ? live : {}
    return Object.entries(desired).flatMap(([key, value]) =>
      differingPaths(value, fields[key], ownershipBelow(ownership, key), [...path, key]),
    )
  }

  // `path.at(-2)` is the map or list that contains the field.
  if (live === undefined) return desired !== '' && isFreeForm(path.at(-2)) ? [path.join('.')] : []
  const isByKubectl = ownership === 'all' || ownership.length > 0
  const isSame = QUANTITY_FIELDS.includes(path.at(-2) ?? '')
    ? normalizeQuantity(desired) === normalizeQuantity(live)
    : `${desired}` === `${live}`
  return isByKubectl && !isSame ? [path.join('.')] : []
}

/** Gives all spellings of a quantity the same text, such as 0.5 and 500m, or 1024Mi and 1Gi. */
function normalizeQuantity(quantity: unknown): string {
  return parseQuantity(`${quantity}`)?.toPrecision(12) ?? `${quantity}`
}

/** Pairs the items of two lists by name if they have one, because controllers insert items such as sidecars. */
function differingItems(
  desired: readonly unknown[],
  live: readonly unknown[],
  ownership: KubectlOwnership,
  path: readonly string[],
): string[] {
  const names = desired.map(nameOf)
  const hasNames = !names.includes(null) && new Set(names).size === names.length
  if (!hasNames && ownership === 'all' && desired.length !== live.length) return [path.join('.')]

  return desired.flatMap((item, index) => {
    const name = hasNames ? nameOf(item) : null
    const itemPath = [...path, name ?? String(index)]
    const liveItem = name === null ? live[index] : live.find((candidate) => nameOf(candidate) === name)
    if (liveItem === undefined) return isFreeForm(path.at(-1)) ? [itemPath.join('.')] : []
    return differingPaths(item, liveItem, ownershipBelow(ownership, null), itemPath)
  })
}

const nameOf = (item: unknown): string | null =>
  isMap(item) && typeof item.name === 'string' ? item.name : null

const isFreeForm = (field = ''): boolean => FREE_FORM_FIELDS.includes(field)
