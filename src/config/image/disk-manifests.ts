/**
 * Takes the manifests that lie beside a cloud-config into a disk image, and makes the cloud-config name them
 * there.
 */
import { basename, isAbsolute } from 'node:path'
import { isMap, isScalar, isSeq, parseDocument } from 'yaml'
import { type LocalManifest, manifestName } from '../cluster/manifests.ts'

/**
 * The path is absolute, because Kairos hands the cloud-config over in another directory. The name does not end
 * in .yaml, because Kairos and muster would read such a file in /oem as a configuration.
 */
const inOem = (name: string): string => `manifests/${name}.manifest`

interface WithManifests {
  readonly text: string
  /** By their paths below /oem. */
  readonly files: ReadonlyMap<string, string>
  /** The indexes of these entries in the list. */
  readonly taken: readonly number[]
}

/** All else in the text stays as it was written. */
export function takeManifests(written: string, manifests: readonly LocalManifest[]): WithManifests {
  const list = parseDocument(written, { uniqueKeys: false }).getIn(['muster', 'distribution', 'manifests'])
  const files = new Map<string, string>()
  const taken: number[] = []
  let text = written
  for (const [index, item] of [...(isSeq(list) ? list.items : []).entries()].reverse()) {
    if (!(isMap(item) || isScalar(item)) || item.range == null) continue
    const [file, called] = isMap(item) ? [item.get('file'), item.get('name')] : [item.value, undefined]
    if (typeof file !== 'string' || isAbsolute(file)) continue
    const name = manifestName(typeof called === 'string' ? called : basename(file))
    const manifest = manifests.find((each) => each.name === name)
    if (manifest === undefined) continue
    const [start, end] = item.range
    const length = text.slice(start, end).trimEnd().length
    const entry = JSON.stringify({ name, file: `/oem/${inOem(name)}` }, null, 1).replace(/\n */g, ' ')
    text = text.slice(0, start) + entry + text.slice(start + length)
    files.set(inOem(name), manifest.text)
    taken.push(index)
  }
  return { text, files, taken }
}
