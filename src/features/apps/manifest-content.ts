/** Parses a manifest into the objects that are compared with Kubernetes. */
import * as z from 'zod'
import { type AppObject, groupOf } from './app-report.ts'

/** Yields each object of a manifest, and then returns the parse error, or null if there is none. */
export type ReadObjects = (bytes: Uint8Array) => AsyncGenerator<unknown, string | null, undefined>

export interface WantedObject extends AppObject {
  readonly apiVersion: string
  readonly value: object
}

export interface ManifestContent {
  /** The manifest's Kubernetes objects. If parsing failed, the list is empty and `fault` holds the error. */
  readonly objects: readonly WantedObject[]
  readonly parseError: string | null
}

const word = z.string().transform((text) => text.slice(0, 253))
const headSchema = z.object({
  apiVersion: word,
  kind: word,
  metadata: z.object({ name: word.catch(''), namespace: word.catch('') }).catch({ name: '', namespace: '' }),
})

export async function contentOf(bytes: Uint8Array, read: ReadObjects): Promise<ManifestContent> {
  const objects: WantedObject[] = []
  const values = read(bytes)
  for (;;) {
    const { value, done } = await values.next()
    if (done === true) return { objects: value === null ? objects : [], parseError: value }
    const { apiVersion, kind, metadata } = headSchema.parse(value)
    const { name, namespace } = metadata
    const group = groupOf(apiVersion)
    objects.push({ apiVersion, group, kind, name, namespace: namespace || null, value: Object(value) })
  }
}
