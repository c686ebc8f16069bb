/** Adds an operator's public key to the copy of a cloud-config that goes into a disk image. */
import { isMap, isNode, isScalar, type Pair, parseDocument, type YAMLMap } from 'yaml'

/**
 * Sets `muster.operators` by editing the text in place. Serialising the file again could change its meaning, because
 * muster writes YAML 1.2 and cloud-init reads YAML 1.1.
 * @param operators the complete new list
 * @returns null if the `muster:` block cannot be edited, for example because it is an alias
 */
export function withOperators(text: string, operators: readonly string[]): string | null {
  const root = parseDocument(text, { uniqueKeys: false }).contents
  if (!isMap(root)) return null
  const list = JSON.stringify(operators)
  const block = pairOf(root, 'muster')
  if (block === undefined) return inserted(text, root, [`muster: {remote: {}, operators: ${list}}`])
  const { value: muster } = block
  if (!isMap(muster) || pairOf(muster, '<<') !== undefined) return null
  const remote = pairOf(muster, 'remote') === undefined ? ['remote: {}'] : []
  const former = pairOf(muster, 'operators')
  if (former === undefined) return inserted(text, muster, [...remote, `operators: ${list}`])
  const start = isNode(former.key) ? former.key.range?.[0] : undefined
  const end = isNode(former.value) ? former.value.range?.[1] : undefined
  if (start === undefined || end === undefined) return null
  const length = text.slice(start, end).trimEnd().length
  return inserted(`${text.slice(0, start)}operators: ${list}${text.slice(start + length)}`, muster, remote)
}

const pairOf = (map: YAMLMap, name: string): Pair | undefined =>
  map.items.find(({ key }) => isScalar(key) && key.value === name)

/** Inserts key-value pairs into the YAML text, before the map's first key. */
function inserted(text: string, map: YAMLMap, pairs: readonly string[]): string | null {
  const first = map.items[0]?.key
  const at = isNode(first) ? first.range?.[0] : undefined
  if (at === undefined) return null
  const between = map.flow === true ? ', ' : `\n${' '.repeat(at - text.lastIndexOf('\n', at) - 1)}`
  return `${text.slice(0, at)}${pairs.map((pair) => pair + between).join('')}${text.slice(at)}`
}
