/** Parses a manifest into the objects that are compared with Kubernetes. */

import * as z from 'zod'
import { fullImageName } from '../../core/status/apps/images.ts'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import { manifestOwnerName } from '../../host/distribution/manifests/files.ts'
import { type AppObject, apiGroupOf } from './app-report.ts'

/** Yields each object of a manifest, and then returns the parse error, or null if there is none. */
export type ReadObjects = (bytes: Uint8Array) => AsyncGenerator<unknown, string | null, undefined>

export interface DesiredObject extends AppObject {
  readonly apiVersion: string
  readonly value: object
}

export interface ManifestContent {
  /** The manifest's Kubernetes objects. If parsing failed, the list is empty and `parseError` holds the error. */
  readonly objects: readonly DesiredObject[]
  readonly parseError: string | null
}

const truncatedName = z.string().transform((text) => text.slice(0, 253))
const objectHeaderSchema = z.object({
  apiVersion: truncatedName,
  kind: truncatedName,
  metadata: z
    .object({ name: truncatedName.catch(''), namespace: truncatedName.catch('') })
    .catch({ name: '', namespace: '' }),
})

export async function parseManifestContent(
  bytes: Uint8Array,
  readObjects: ReadObjects,
): Promise<ManifestContent> {
  const objects: DesiredObject[] = []
  const values = readObjects(bytes)
  for (;;) {
    const { value, done } = await values.next()
    if (done === true) return { objects: value === null ? objects : [], parseError: value }
    const { apiVersion, kind, metadata } = objectHeaderSchema.parse(value)
    const { name, namespace } = metadata
    const group = apiGroupOf(apiVersion)
    objects.push({ apiVersion, group, kind, name, namespace: namespace || null, value: Object(value) })
  }
}

/** The manifest of an app that is being removed. */
export const EMPTY_MANIFEST = '# This app is being removed.\napiVersion: v1\nkind: List\nitems: []\n'
export const EMPTY_MANIFEST_SHA256 = sha256Hex(EMPTY_MANIFEST)

/** Stands for all objects of an app whose manifest is unknown. */
export const wholeAppPlaceholder = (name: string): AppObject[] => [
  { group: 'k3s.cattle.io', kind: 'Addon', namespace: 'kube-system', name: manifestOwnerName(name) },
  { group: 'helm.cattle.io', kind: 'HelmChart', namespace: 'kube-system', name },
]

/**
 * Returns every word of the manifest as a possible image name. Reading only the `image:` fields would miss images that
 * are named in custom resources or Helm values.
 */
export const findImageNames = (manifest: string): Set<string> =>
  new Set([...new Set(manifest.match(/\w[\w./:@-]{0,383}/g))].map(fullImageName))
