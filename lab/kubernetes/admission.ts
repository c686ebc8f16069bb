/** Common validation errors of the API server, with its original messages. */
import * as z from 'zod'
import { checkDefinition } from './custom-resources.ts'
import {
  apiVersionOf,
  CONFIG_MAPS,
  DEFINITIONS,
  Kube,
  KubeError,
  NAMESPACES,
  type Objects,
  type ResourceKind,
  SECRETS,
} from './objects.ts'

const BUILT_IN_NAMESPACES = ['default', 'kube-system', 'kube-public', 'kube-node-lease']
const Labels = z.record(z.string(), z.string()).default({})
const Workload = z.object({
  selector: z.object({ matchLabels: Labels }),
  template: z.object({ metadata: z.object({ labels: Labels }).default({ labels: {} }) }),
})

export async function admit(
  objects: Objects,
  kind: ResourceKind,
  namespace: string,
  given: unknown,
): Promise<Kube> {
  const unreadable = (why: string): KubeError =>
    new KubeError(
      400,
      'BadRequest',
      `${kind.kind} in version "v1" cannot be handled as a ${kind.kind}: ${why}`,
    )
  const read = Kube.safeParse(given)
  if (!read.success) throw unreadable(z.prettifyError(read.error))
  const object = read.data
  if (kind === CONFIG_MAPS || kind === SECRETS)
    for (const field of ['data', 'stringData'])
      for (const value of Object.values(Object(object[field]))) {
        if (typeof value !== 'string' && value !== null) {
          const type = typeof value === 'boolean' ? 'bool' : typeof value
          throw unreadable(
            `json: cannot unmarshal ${type} into Go struct field ${kind.kind}.${field} of type string`,
          )
        }
        const at = kind === SECRETS && field === 'data' ? (value ?? '').search(/[^A-Za-z0-9+/=\n]/) : -1
        if (at >= 0) throw unreadable(`illegal base64 data at input byte ${at}`)
      }
  if (kind.isNamespaced && namespace === '')
    throw new KubeError(404, 'NotFound', 'the server could not find the requested resource')
  if (kind.isNamespaced && !BUILT_IN_NAMESPACES.includes(namespace))
    await objects.get(NAMESPACES, '', namespace)
  if (kind === DEFINITIONS) checkDefinition(object)
  if (apiVersionOf(kind) === 'apps/v1') checkSelector(kind, object)
  return object
}

function checkSelector({ kind }: ResourceKind, { metadata, spec }: Kube): void {
  const invalid = (why: string): KubeError =>
    new KubeError(422, 'Invalid', `${kind}.apps "${metadata.name}" is invalid: ${why}`)
  const read = Workload.safeParse(spec)
  if (!read.success) throw invalid('spec.selector: Required value')
  const { labels } = read.data.template.metadata
  if (Object.entries(read.data.selector.matchLabels).some(([key, value]) => labels[key] !== value))
    throw invalid(
      `spec.template.metadata.labels: Invalid value: ${JSON.stringify(labels)}: \`selector\` does not match template \`labels\``,
    )
}
