/** Detects mistakes that Kubernetes would reject in an object, without contacting the API server. */
import { formatKeyPath } from '../config-error.ts'
import type { ManifestIssue } from './kubernetes-yaml.ts'

export const valueAtPath = (value: unknown, ...path: readonly string[]): unknown =>
  path.reduce<unknown>(
    (parent, key) => (typeof parent === 'object' && parent !== null ? Reflect.get(parent, key) : undefined),
    value,
  )

export function objectWarnings(
  value: unknown,
  { apiVersion, kind, name }: ObjectIdentity,
  file: string,
): ManifestIssue[] {
  const objectLabel = name === '' ? `a ${kind.slice(0, 63)}` : `${kind.slice(0, 63)} ${name.slice(0, 253)}`
  const warnings: ManifestIssue[] = []

  if (name === '') {
    warnings.push({
      message: `${file} has ${objectLabel} without a name, which Kubernetes will reject`,
      hint: 'set metadata.name to a string',
    })
  }

  if ((valueAtPath(value, 'metadata', 'resourceVersion') ?? '') !== '') {
    warnings.push({
      message: `${file} has a resourceVersion in ${objectLabel}, probably copied from \`kubectl get\`: Kubernetes will refuse to create the object`,
      hint: 'remove resourceVersion, uid and status from each object',
    })
  }

  if (/test|delete|rollback/.test(String(valueAtPath(value, 'metadata', 'annotations', 'helm.sh/hook')))) {
    warnings.push({
      message: `${file} has ${objectLabel}, a Helm hook for tests, deletion or rollback: muster applies manifests without Helm, so the object is created immediately`,
      hint: 'pass the chart itself to `muster app apply`, or remove the object',
    })
  }

  if (apiVersion === 'helm.cattle.io/v1' && valueAtPath(value, 'spec', 'failurePolicy') === 'reinstall') {
    warnings.push({
      message: `${file} has ${objectLabel} with the failure policy reinstall: after a failed upgrade, k3s uninstalls the release and deletes its volumes`,
      hint: 'remove spec.failurePolicy, and muster sets a policy that keeps the release',
    })
  }

  const containers = containersOf(value)
  const stringMapPaths = [
    ...STRING_MAP_PATHS,
    ...(apiVersion === 'v1' ? (DATA_PATHS_BY_KIND.get(kind) ?? []) : []),
  ]
  const stringFields = [
    ...stringMapPaths.flatMap((path) =>
      entriesOrEmpty(valueAtPath(value, ...path)).map(([key, text]) => ({ key, text })),
    ),
    ...containers
      .flatMap((container) => arrayOrEmpty(valueAtPath(container, 'env')))
      .map((variable) => ({
        key: String(valueAtPath(variable, 'name')),
        text: valueAtPath(variable, 'value'),
      })),
  ]
  const nonStringField = stringFields.find(
    ({ text }) => typeof text === 'number' || typeof text === 'boolean',
  )
  if (nonStringField !== undefined) {
    warnings.push({
      message: `${file} has a ${typeof nonStringField.text} for ${formatKeyPath([nonStringField.key])} in ${objectLabel}: Kubernetes requires a string there`,
      hint: 'put the value in quotes',
    })
  }

  const templatedFields = [
    name,
    valueAtPath(value, 'metadata', 'namespace'),
    ...containers.map((container) => valueAtPath(container, 'image')),
  ]
  if (templatedFields.some((field) => typeof field === 'string' && /\$\{|\{\{/.test(field))) {
    warnings.push({
      message: `${file} has a template’s placeholder in the name, the namespace or an image of ${objectLabel}: muster does not render templates`,
      hint: 'render the template before you apply the manifest',
    })
  }

  return warnings
}

interface ObjectIdentity {
  readonly apiVersion: string
  readonly kind: string
  readonly name: string
}

const STRING_MAP_PATHS = [
  ['metadata', 'labels'],
  ['metadata', 'annotations'],
]
const DATA_PATHS_BY_KIND = new Map([
  ['ConfigMap', [['data']]],
  ['Secret', [['data'], ['stringData']]],
])

/** The paths to the pod spec in a Pod, in a Deployment or similar workload, and in a CronJob. */
export const POD_SPEC_PATHS = [
  ['spec'],
  ['spec', 'template', 'spec'],
  ['spec', 'jobTemplate', 'spec', 'template', 'spec'],
]

export const containersOf = (value: unknown): unknown[] =>
  POD_SPEC_PATHS.flatMap((path) =>
    ['initContainers', 'containers'].flatMap((key) => arrayOrEmpty(valueAtPath(value, ...path, key))),
  )

export const arrayOrEmpty = (value: unknown): unknown[] => (Array.isArray(value) ? value : [])

const entriesOrEmpty = (value: unknown): [string, unknown][] =>
  typeof value === 'object' && value !== null ? Object.entries(value) : []
