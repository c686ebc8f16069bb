/** Collects a cloud-config's local manifests for a disk image, and rewrites their paths to point into /oem. */
import { basename, isAbsolute } from 'node:path'
import { isMap, isScalar, isSeq, parseDocument } from 'yaml'
import { type LocalManifest, normalizeManifestName } from '../cluster/manifests.ts'

/**
 * Returns a manifest's path relative to /oem. The extension is not .yaml, because Kairos and muster would read a .yaml
 * file in /oem as configuration.
 *
 * Prefix the result with /oem/ when writing it into a cloud-config. Kairos copies the cloud-config to another
 * directory, where a relative path would not resolve.
 */
const manifestPathInOem = (name: string): string => `manifests/${name}.manifest`

interface ExtractedManifests {
  readonly text: string
  /** The contents of the manifests, by path relative to /oem. */
  readonly files: ReadonlyMap<string, string>
  /** The positions in the `distribution.manifests` list of the files that are copied into the disk image. */
  readonly copiedIndexes: readonly number[]
}

/** Rewrites manifest entries with relative paths, and leaves the rest of the YAML text unchanged. */
export function extractManifests(
  originalText: string,
  manifests: readonly LocalManifest[],
): ExtractedManifests {
  const list = parseDocument(originalText, { uniqueKeys: false }).getIn([
    'muster',
    'distribution',
    'manifests',
  ])
  const files = new Map<string, string>()
  const copiedIndexes: number[] = []
  let text = originalText

  // Go from the last entry to the first, so that an edit does not shift the offsets of the remaining entries.
  for (const [index, item] of [...(isSeq(list) ? list.items : []).entries()].reverse()) {
    if (!(isMap(item) || isScalar(item)) || item.range == null) continue
    const file = isMap(item) ? item.get('file') : item.value
    const configuredName = isMap(item) ? item.get('name') : undefined
    if (typeof file !== 'string' || isAbsolute(file)) continue

    const name = normalizeManifestName(typeof configuredName === 'string' ? configuredName : basename(file))
    const manifest = manifests.find((candidate) => candidate.name === name)
    if (manifest === undefined) continue

    const [start, end] = item.range
    const length = text.slice(start, end).trimEnd().length
    const entry = JSON.stringify({ name, file: `/oem/${manifestPathInOem(name)}` }, null, 1).replace(
      /\n */g,
      ' ',
    )
    text = text.slice(0, start) + entry + text.slice(start + length)
    files.set(manifestPathInOem(name), manifest.text)
    copiedIndexes.push(index)
  }

  return { text, files, copiedIndexes }
}
