/** Finds the fields that a manifest sets, and that someone has changed in Kubernetes with kubectl. */
import * as z from 'zod'

type Fields = Readonly<Record<string, unknown>>

/** Says which fields below a path kubectl has written, as `managedFields` does. `all` stands for every field. */
type Written = readonly Fields[] | 'all'

const managersSchema = z.object({
  metadata: z.object({
    managedFields: z.array(z.object({ manager: z.string().default(''), fieldsV1: z.unknown().optional() })),
  }),
})

/** The maps and lists from which the API server never drops an entry, so that a missing entry was removed by someone. */
const FREE_FORM: readonly string[] = ['data', 'labels', 'annotations', 'env', 'containers']

/** The maps whose values the API server rewrites in its own spelling. */
const QUANTITIES: readonly string[] = ['requests', 'limits', 'hard', 'capacity']

const isMap = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/**
 * Returns the paths of the changed fields, without their values. A value that the API server has normalized, or that a
 * controller such as an autoscaler has changed, does not count.
 */
export function driftedFields(wanted: Fields, live: Fields): string[] {
  const { apiVersion: _, status: __, metadata, ...content } = wanted
  const { labels, annotations } = isMap(metadata) ? metadata : ({} as Fields)
  return differing({ metadata: { labels, annotations }, ...content }, live, writtenByKubectl(live), [])
}

function writtenByKubectl(live: Fields): Written {
  const managers = managersSchema.safeParse(live).data?.metadata.managedFields
  if (managers === undefined) return 'all'
  return managers
    .filter(({ manager }) => manager.startsWith('kubectl'))
    .map(({ fieldsV1 }) => fieldsV1)
    .filter(isMap)
}

/** Descends into a field, or into a list's items if `field` is null. An entry without children covers its whole value. */
function below(written: Written, field: string | null): Written {
  if (written === 'all') return 'all'
  const isWanted = (key: string): boolean => (field === null ? /^[kv]:/.test(key) : key === `f:${field}`)
  const entries = written.flatMap((fields) => Object.entries(fields))
  const children = entries.flatMap(([key, value]) => (isWanted(key) && isMap(value) ? [value] : []))
  return children.some((child) => Object.keys(child).length === 0) ? 'all' : children
}

function differing(wanted: unknown, live: unknown, written: Written, path: readonly string[]): string[] {
  if (wanted === null || wanted === undefined) return []
  if (Array.isArray(wanted)) return differingItems(wanted, Array.isArray(live) ? live : [], written, path)
  if (isMap(wanted)) {
    const fields = isMap(live) ? live : {}
    return Object.entries(wanted).flatMap(([key, value]) =>
      differing(value, fields[key], below(written, key), [...path, key]),
    )
  }
  if (live === undefined) return wanted !== '' && isFreeForm(path.at(-2)) ? [path.join('.')] : []
  const isByKubectl = written === 'all' || written.length > 0
  const isSame = QUANTITIES.includes(path.at(-2) ?? '')
    ? amountOf(wanted) === amountOf(live)
    : `${wanted}` === `${live}`
  return isByKubectl && !isSame ? [path.join('.')] : []
}

/** Gives all spellings of a quantity the same text, such as 0.5 and 500m, or 1024Mi and 1Gi. */
function amountOf(quantity: unknown): string {
  const [, digits, unit = '', binary] = /^([\d.]+)([mkKMGT]?)(i?)$/.exec(`${quantity}`) ?? []
  if (digits === undefined) return `${quantity}`
  const exponent = unit === 'm' ? -1 : ['', 'K', 'M', 'G', 'T'].indexOf(unit.toUpperCase())
  return (Number(digits) * (binary ? 1_024 : 1_000) ** exponent).toPrecision(12)
}

/** Pairs the items of two lists by name if they have one, because controllers insert items such as sidecars. */
function differingItems(
  wanted: readonly unknown[],
  live: readonly unknown[],
  written: Written,
  path: readonly string[],
): string[] {
  const names = wanted.map(nameOf)
  const hasNames = !names.includes(null) && new Set(names).size === names.length
  if (!hasNames && written === 'all' && wanted.length !== live.length) return [path.join('.')]
  return wanted.flatMap((item, index) => {
    const name = hasNames ? nameOf(item) : null
    const itemPath = [...path, name ?? String(index)]
    const other = name === null ? live[index] : live.find((each) => nameOf(each) === name)
    if (other === undefined) return isFreeForm(path.at(-1)) ? [itemPath.join('.')] : []
    return differing(item, other, below(written, null), itemPath)
  })
}

const nameOf = (item: unknown): string | null =>
  isMap(item) && typeof item.name === 'string' ? item.name : null

const isFreeForm = (field = ''): boolean => FREE_FORM.includes(field)
