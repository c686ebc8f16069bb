/** Implements API discovery, and the label and field selectors of list requests. */
import { definedKinds } from './custom-resources.ts'
import { apiVersionOf, KINDS, type Kube, type Objects, type ResourceKind } from './objects.ts'

export const servedKinds = async (objects: Objects): Promise<ResourceKind[]> => [
  ...KINDS,
  ...(await definedKinds(objects)),
]

/** Returns null unless the path is `/api` or `/apis`, or names a version of a group that is served. */
export async function discover(objects: Objects, path: string): Promise<object | null> {
  if (path === '/api') return { kind: 'APIVersions', versions: ['v1'] }
  if (!/^\/(api\/v1|apis|apis\/[^/]+\/[^/]+)$/.test(path)) return null
  const kinds = await servedKinds(objects)
  if (path === '/apis') {
    const versions = new Map(kinds.map(apiVersionOf).map((each) => [each.split('/')[0], each]))
    versions.delete('v1')
    const groups = [...versions].map(([name, groupVersion]) => {
      const preferredVersion = { groupVersion, version: groupVersion.split('/')[1] }
      return { name, versions: [preferredVersion], preferredVersion }
    })
    return { kind: 'APIGroupList', apiVersion: 'v1', groups }
  }
  const verbs = ['create', 'delete', 'get', 'list', 'patch', 'update']
  const resources = kinds
    .filter(({ group }) => group === path)
    .map(({ kind, plural, isNamespaced }) => ({ name: plural, kind, namespaced: isNamespaced, verbs }))
  return resources.length === 0 ? null : { kind: 'APIResourceList', resources }
}

/** Supports only the selectors `a=b,c=d`, `a!=b` for fields, and a bare key for the existence of a label. */
export function selected(items: readonly Kube[], query: URLSearchParams): Kube[] {
  const pairsOf = (name: string): string[][] =>
    (query.get(name) ?? '').split(',').flatMap((pair) => (pair === '' ? [] : [pair.split('=')]))
  const fieldOf = (item: Kube, path: string): unknown =>
    path.split('.').reduce<unknown>((value, key) => Object(value)[key], item)
  return items.filter(
    (item) =>
      pairsOf('labelSelector').every(([key = '', value]) =>
        value === undefined ? key in (item.metadata.labels ?? {}) : item.metadata.labels?.[key] === value,
      ) &&
      pairsOf('fieldSelector').every(([path = '', value]) =>
        path.endsWith('!') ? fieldOf(item, path.slice(0, -1)) !== value : fieldOf(item, path) === value,
      ),
  )
}
