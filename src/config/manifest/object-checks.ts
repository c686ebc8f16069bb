/** Detects mistakes that Kubernetes would reject in an object, without contacting the API server. */
import { keyText } from '../config-error.ts'
import type { ManifestIssue } from './kubernetes-yaml.ts'

export const at = (value: unknown, ...path: readonly string[]): unknown =>
  path.reduce<unknown>(
    (inside, key) => (typeof inside === 'object' && inside !== null ? Reflect.get(inside, key) : undefined),
    value,
  )

export function objectWarnings(
  value: unknown,
  { apiVersion, kind, name }: Names,
  file: string,
): ManifestIssue[] {
  const called = name === '' ? `a ${kind.slice(0, 63)}` : `${kind.slice(0, 63)} ${name.slice(0, 253)}`
  const warnings: ManifestIssue[] = []
  if (name === '') {
    warnings.push({
      message: `${file} has ${called} without a name, which Kubernetes will reject`,
      hint: 'set metadata.name to a string',
    })
  }
  if ((at(value, 'metadata', 'resourceVersion') ?? '') !== '') {
    warnings.push({
      message: `${file} has a resourceVersion in ${called}, probably copied from \`kubectl get\`: Kubernetes will refuse to create the object`,
      hint: 'remove resourceVersion, uid and status from each object',
    })
  }
  if (/test|delete|rollback/.test(String(at(value, 'metadata', 'annotations', 'helm.sh/hook')))) {
    warnings.push({
      message: `${file} has ${called}, a Helm hook for tests, deletion or rollback: muster applies manifests without Helm, so the object is created immediately`,
      hint: 'pass the chart itself to `muster app apply`, or remove the object',
    })
  }
  if (
    apiVersion === 'helm.cattle.io/v1' &&
    (at(value, 'spec', 'failurePolicy') || 'reinstall') === 'reinstall'
  ) {
    warnings.push({
      message: `${file} has ${called} with the failure policy reinstall: after a failed upgrade, k3s uninstalls the release and deletes its volumes`,
      hint: 'set spec.failurePolicy to abort, or pass the chart itself to `muster app apply`',
    })
  }
  const containers = containersOf(value)
  const maps = [...TEXT_MAPS, ...(apiVersion === 'v1' ? (DATA.get(kind) ?? []) : [])]
  const texts = [
    ...maps.flatMap((path) => entriesOf(at(value, ...path)).map(([key, text]) => ({ key, text }))),
    ...containers
      .flatMap((container) => listOf(at(container, 'env')))
      .map((variable) => ({ key: String(at(variable, 'name')), text: at(variable, 'value') })),
  ]
  const noText = texts.find(({ text }) => typeof text === 'number' || typeof text === 'boolean')
  if (noText !== undefined) {
    warnings.push({
      message: `${file} has a ${typeof noText.text} for ${keyText([noText.key])} in ${called}: Kubernetes requires a string there`,
      hint: 'put the value in quotes',
    })
  }
  const words = [name, at(value, 'metadata', 'namespace'), ...containers.map((each) => at(each, 'image'))]
  if (words.some((word) => typeof word === 'string' && /\$\{|\{\{/.test(word))) {
    warnings.push({
      message: `${file} has a template’s placeholder in the name, the namespace or an image of ${called}: muster does not render templates`,
      hint: 'render the template before you apply the manifest',
    })
  }
  return warnings
}

interface Names {
  readonly apiVersion: string
  readonly kind: string
  readonly name: string
}

const TEXT_MAPS = [
  ['metadata', 'labels'],
  ['metadata', 'annotations'],
]
const DATA = new Map([
  ['ConfigMap', [['data']]],
  ['Secret', [['data'], ['stringData']]],
])

/** The paths to the pod spec in a Pod, in a Deployment or similar workload, and in a CronJob. */
export const POD_SPECS = [
  ['spec'],
  ['spec', 'template', 'spec'],
  ['spec', 'jobTemplate', 'spec', 'template', 'spec'],
]

export const containersOf = (value: unknown): unknown[] =>
  POD_SPECS.flatMap((path) =>
    ['initContainers', 'containers'].flatMap((key) => listOf(at(value, ...path, key))),
  )

const listOf = (value: unknown): unknown[] => (Array.isArray(value) ? value : [])

const entriesOf = (value: unknown): [string, unknown][] =>
  typeof value === 'object' && value !== null ? Object.entries(value) : []
