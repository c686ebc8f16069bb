/** Reads a manifest as Kubernetes' programs do, and says beforehand what they will not take. */
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { notText } from '../reading/config-files.ts'
import { CODE_FENCE, ODD_SPACE } from '../reading/document.ts'
import { stray } from '../reading/pasted-text.ts'
import { type Remark, yamlDocuments } from './kubernetes-yaml.ts'
import { at, objectWarnings } from './object-checks.ts'

/** etcd accepts objects up to 1.5 MiB; the largest sets of CRDs have about four megabytes. */
export const MANIFEST_BYTES_MAX = 8 * 1024 ** 2
export const TOO_LARGE: Remark = {
  message: 'is larger than 8 MiB, the limit for one manifest',
  hint: 'split it into several manifests, at the lines with ---',
}
/** A generated file may repeat one mistake in each of its objects. */
const WARNINGS_MAX = 10

export interface ManifestObject {
  readonly apiVersion: string
  readonly kind: string
  /** Null if the manifest names none. */
  readonly namespace: string | null
  /** Empty if the manifest names none; a warning says so. */
  readonly name: string
}

export type ManifestReading =
  | {
      readonly kind: 'manifest'
      /** In UTF-8 with plain line ends, as k3s and k0s need it. */
      readonly text: string
      /** The items of a `List` stand in its place. */
      readonly objects: readonly ManifestObject[]
      readonly warnings: readonly Remark[]
    }
  | ({ readonly kind: 'fault' } & Remark)

/** @param source the file or address, with which every message begins */
export function readManifest(bytes: Uint8Array, source: string): ManifestReading {
  const named = ({ message, hint }: Remark): Remark => ({ message: `${source} ${message}`, hint })
  const refuse = (remark: Remark): ManifestReading => ({ kind: 'fault', ...named(remark) })
  if (bytes.length > MANIFEST_BYTES_MAX) return refuse(TOO_LARGE)
  const { text, brokenLine } = decodeText(bytes)
  if (text === null) {
    const [message, hint] = notText(bytes, brokenLine)
    return refuse({ message, hint })
  }
  const objects: ManifestObject[] = []
  // With such a space as its indentation a key is valid YAML, but another key.
  const warnings: Remark[] = [pasted(text) ?? []].flat()
  let number = 0
  for (const document of yamlDocuments(text)) {
    if ('fault' in document) return refuse(otherFile(text) ?? pasted(text) ?? document.fault)
    warnings.push(...document.warnings.slice(0, WARNINGS_MAX))
    if (document.value === null) continue
    number += 1
    for (const item of itemsOf(document.value)) {
      if (isKustomization(item)) return refuse(KUSTOMIZATION)
      const object = objectOf(item)
      if (object === null) return refuse(otherFile(text) ?? pasted(text) ?? noObject(number, document.line))
      objects.push(object)
      if (warnings.length < WARNINGS_MAX) warnings.push(...objectWarnings(item, object))
    }
  }
  if (number === 0) return refuse({ message: 'is empty', hint: 'write Kubernetes’ objects into it' })
  return { kind: 'manifest', text, objects, warnings: warnings.slice(0, WARNINGS_MAX).map(named) }
}

/** Kubernetes takes whatever has `items` for a list. Those of a `PodList` need not say that they are Pods. */
export function itemsOf(value: unknown): unknown[] {
  const [items, kind] = [at(value, 'items'), at(value, 'kind')]
  if (typeof kind !== 'string') return [value]
  if (!Array.isArray(items)) return kind === 'List' && items == null ? [] : [value]
  const implied = { apiVersion: at(value, 'apiVersion'), kind: kind.replace(/List$/, '') }
  return items.map((item: unknown) => (typeof item === 'object' ? { ...implied, ...item } : item))
}

export function objectOf(value: unknown): ManifestObject | null {
  const word = (...path: string[]): string | null => {
    const found = at(value, ...path)
    return typeof found === 'string' && found !== '' ? found : null
  }
  const [apiVersion, kind] = [word('apiVersion'), word('kind')]
  if (apiVersion === null || kind === null) return null
  return { apiVersion, kind, namespace: word('metadata', 'namespace'), name: word('metadata', 'name') ?? '' }
}

const noObject = (number: number, line: number): Remark => ({
  message: `lacks apiVersion or kind in document ${number}, from line ${line} on`,
  hint: 'a manifest holds Kubernetes’ objects, as for `kubectl apply -f`; a compose file or Helm’s values are none',
})

/** Flux has a Kustomization, too, which is an ordinary object of another group. */
function isKustomization(value: unknown): boolean {
  const apiVersion = at(value, 'apiVersion')
  if (typeof apiVersion === 'string') return apiVersion.startsWith('kustomize.config.k8s.io/')
  return at(value, 'kind') === 'Kustomization' || Array.isArray(at(value, 'resources'))
}

const KUSTOMIZATION: Remark = {
  message: 'is a file for kustomize, which k3s and k0s do not run',
  hint: 'make a manifest of it: `kubectl kustomize DIRECTORY > app.yaml`',
}

/** Only asked about a file that has a fault: valid manifests have `{{` in their texts, too. */
function otherFile(text: string): Remark | null {
  const first = text.trimStart().slice(0, 64)
  const why = /^(<[!?h]|PK|\{\\rtf)/i.test(first) ? stray(first) : null
  if (why !== null) return { message: 'is not a manifest', hint: why }
  if (!/\{\{-? *(\.(Values|Release|Chart)\b|include ")/.test(text)) return null
  return {
    message: 'is a template of Helm, not a manifest',
    hint: 'make a manifest of it: `helm template NAME CHART > app.yaml`',
  }
}

/** In the indentation, after a list's dash, or after a key's colon. */
const ODD_SYNTAX = new RegExp(`^[ -]*(?:\\w[\\w./-]*:)?${ODD_SPACE.source}`, 'm')

/** What copying from a page brings along. muster changes no manifest, because its texts may mean these characters. */
function pasted(text: string): Remark | null {
  const lineAt = (offset: number): number => text.slice(0, offset).split('\n').length
  const [fence, space] = [text.search(CODE_FENCE), text.search(ODD_SYNTAX)]
  if (fence >= 0)
    return { message: `has a code fence at line ${lineAt(fence)}`, hint: 'delete the lines with ```' }
  if (space < 0) return null
  return {
    message: `has a no-break space or another unusual space at line ${lineAt(space)}`,
    hint: 'YAML needs plain spaces: type them anew, or download the file instead of copying it from a page',
  }
}
