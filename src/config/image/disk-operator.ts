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

  const operatorList = JSON.stringify(operators)
  const block = findPair(root, 'muster')
  if (block === undefined) {
    return insertPairs(text, root, [`muster: {remote: {}, operators: ${operatorList}}`])
  }
  const { value: muster } = block
  if (!isMap(muster) || findPair(muster, '<<') !== undefined) return null

  const remotePairs = findPair(muster, 'remote') === undefined ? ['remote: {}'] : []
  const existingPair = findPair(muster, 'operators')
  if (existingPair === undefined) {
    return insertPairs(text, muster, [...remotePairs, `operators: ${operatorList}`])
  }
  const start = isNode(existingPair.key) ? existingPair.key.range?.[0] : undefined
  const end = isNode(existingPair.value) ? existingPair.value.range?.[1] : undefined
  if (start === undefined || end === undefined) return null
  const length = text.slice(start, end).trimEnd().length
  return insertPairs(
    `${text.slice(0, start)}operators: ${operatorList}${text.slice(start + length)}`,
    muster,
    remotePairs,
  )
}

const findPair = (map: YAMLMap, name: string): Pair | undefined =>
  map.items.find(({ key }) => isScalar(key) && key.value === name)

/** Inserts key-value pairs into the YAML text, before the map's first key. */
function insertPairs(text: string, map: YAMLMap, pairs: readonly string[]): string | null {
  const firstKey = map.items[0]?.key
  const offset = isNode(firstKey) ? firstKey.range?.[0] : undefined
  if (offset === undefined) return null

  const separator = map.flow === true ? ', ' : `\n${' '.repeat(offset - text.lastIndexOf('\n', offset) - 1)}`
  return `${text.slice(0, offset)}${pairs.map((pair) => pair + separator).join('')}${text.slice(offset)}`
}
