/** Parses a manifest into complete Kubernetes objects for the daemon. */
import { setImmediate } from 'node:timers/promises'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { storedDocuments } from './kubernetes-yaml.ts'
import { expandListItems, identifyManifestObject, MANIFEST_BYTES_MAX, readManifest } from './read-manifest.ts'

/**
 * Parses a manifest's objects, and yields to the event loop after each document, so that a large manifest does not
 * delay the daemon's heartbeats.
 * @returns why k3s and k0s cannot read the manifest, or null
 */
export async function* manifestObjects(bytes: Uint8Array): AsyncGenerator<unknown, string | null, undefined> {
  const errorMessage = (): string => {
    const parsedManifest = readManifest(bytes, 'it')
    return parsedManifest.kind === 'error' ? parsedManifest.message : 'it is not a manifest'
  }

  const text = bytes.length > MANIFEST_BYTES_MAX ? null : decodeText(bytes).text
  if (text === null) return errorMessage()
  if (bytes.subarray(0, 4).includes(0)) return 'it is in UTF-16, which `muster app apply URL` converts'

  for (const document of storedDocuments(text)) {
    if ('error' in document) return errorMessage()
    for (const item of document.value === null ? [] : expandListItems(document.value)) {
      if (identifyManifestObject(item) === null) return errorMessage()
      yield item
    }
    await setImmediate()
  }

  return null
}
