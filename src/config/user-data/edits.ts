/** Edits a cloud-config as text, so that everything else stays as the user wrote it. */
import {
  isAlias,
  isCollection,
  isMap,
  isNode,
  isScalar,
  isSeq,
  type Node,
  type YAMLMap,
  type YAMLSeq,
} from 'yaml'
import { type CloudConfig, listNodes, nodeStart, refuseUserData } from './cloud-config.ts'
import { countOpenStatements, PLACEHOLDER, STATEMENT_LINE, VALUE_LINE } from './placeholders.ts'

/** A command or a file. A file's last field must be a single line, or the user's next lines could become part of it. */
export type ListItem = string | Readonly<Record<string, string>>

/** A key and its value. */
export interface Entry {
  readonly key: string
  readonly start: number
  /** The value, with an alias resolved. */
  readonly value: Node
  readonly writtenNode: Node
  readonly map: YAMLMap
}

interface TextSpan {
  readonly start: number
  readonly end: number
  readonly text: string
}

export const resolveAlias = ({ document }: CloudConfig, node: unknown): unknown =>
  isAlias(node) ? node.resolve(document) : node

export const isEmptyNode = (node: unknown): boolean => isScalar(node) && node.value === null

/** Finds a key in a map, or in the maps that it merges with `<<`. */
export function findEntry(
  input: CloudConfig,
  node: unknown,
  key: string,
  visitedMaps = new Set<unknown>(),
): Entry | null {
  const map = resolveAlias(input, node)
  if (!isMap(map) || visitedMaps.has(map)) return null
  visitedMaps.add(map)

  const entriesNamed = (name: string): Entry[] =>
    map.items.flatMap(({ key: keyNode, value: writtenNode }) => {
      const value = resolveAlias(input, writtenNode) ?? writtenNode
      const isFound = isScalar(keyNode) && keyNode.value === name && isNode(writtenNode) && isNode(value)
      return isFound ? { key, start: nodeStart(keyNode), value, writtenNode, map } : []
    })

  const [entry, duplicate] = entriesNamed(key)
  if (duplicate) {
    refuseUserData(input, duplicate.start, key, 'appears twice in the same map', 'combine both into one key')
  }
  const mergedMaps = entriesNamed('<<').flatMap(({ value }) => (isSeq(value) ? value.items : [value]))
  return (
    entry ?? mergedMaps.flatMap((mergedMap) => findEntry(input, mergedMap, key, visitedMaps) ?? [])[0] ?? null
  )
}

const lineStart = (text: string, offset: number): number => text.slice(0, offset).lastIndexOf('\n') + 1
const nextLine = (text: string, offset: number): number => text.indexOf('\n', offset) + 1 || text.length
const indentAt = (text: string, offset: number): string => ' '.repeat(offset - lineStart(text, offset))

/** The end of a value, without the comments that follow it. */
const valueEnd = (value: Node): number =>
  listNodes(value).reduce(
    (end, node) => (isCollection(node) && !node.flow ? end : Math.max(end, node.range?.[1] ?? 0)),
    0,
  )

/** Statements of a template stay in their column, because an engine may join their indentation to the next line. */
const indented = (text: string, indent: string): string =>
  text.replace(/^.+/gm, (line) => (line.search(STATEMENT_LINE) === 0 ? line : indent + line))

/** The end of a value's last line. Indented placeholders below it, and the ends of its loops, belong to the value. */
function blockEnd(input: CloudConfig, start: number, value: Node): number {
  const { text, document } = input
  let end = nextLine(text, valueEnd(value) - 1)
  const nextNodeStart =
    listNodes(document)
      .map(nodeStart)
      .find((offset) => offset >= end) ?? text.length

  const childIndent = `${indentAt(text, start)}${isSeq(value) ? '' : ' '}`
  const lastPlaceholder = [...text.slice(end, nextNodeStart).matchAll(VALUE_LINE)].findLast(([line]) =>
    line.startsWith(childIndent || ' '),
  )
  if (lastPlaceholder !== undefined) end = nextLine(text, end + lastPlaceholder.index)

  while (countOpenStatements(text.slice(start, end)) > 0 && end < nextNodeStart) end = nextLine(text, end)
  if (end > nextNodeStart || countOpenStatements(text.slice(start, end)) !== 0) {
    refuseUserData(
      input,
      start,
      null,
      'has a value here that is partly inside a condition or loop',
      'fill in the template first',
    )
  }

  return end
}

/** Returns where an entry is, and its text as a file of its own. */
export function extractEntry(input: CloudConfig, { start, writtenNode, map }: Entry): TextSpan {
  const { text } = input
  let end = valueEnd(writtenNode)
  if (map.flow) {
    const comma = /^(\s|#.*\n)*,/.exec(text.slice(end))?.[0] ?? ''
    return { start, end: end + comma.length, text: `{${text.slice(start, end)}}\n` }
  }

  end = blockEnd(input, start, writtenNode)
  const indent = new RegExp(`^${indentAt(text, start)}`, 'gm')
  return {
    start: lineStart(text, start),
    end,
    text: text.slice(start, end).replace(indent, '').replace(/\n*$/, '\n'),
  }
}

/** Double-quotes text. Placeholders, which `split` puts at the odd positions, stay unescaped except in a script. */
const quoteString = (text: string): string =>
  `"${text
    .split(PLACEHOLDER)
    .map((part, index) =>
      index % 2 === 1 && !text.startsWith('#!') ? part : JSON.stringify(part).slice(1, -1),
    )
    .join('')}"`

function formatFlowItems(items: readonly ListItem[]): string {
  const formatField = ([key, value]: [string, string]): string => `"${key}": ${quoteString(value)}`
  return items
    .map((item) =>
      typeof item === 'string' ? quoteString(item) : `{${Object.entries(item).map(formatField).join(', ')}}`,
    )
    .join(', ')
}

function formatBlockItems(items: readonly ListItem[], indent: string): string {
  const formatField = ([key, value]: [string, string]): string =>
    value.includes('\n')
      ? `${key}: |\n${indented(value, '    ')}`
      : `${key}: ${/^\d/.test(value) ? quoteString(value) : value}\n`

  const texts = items.map((item) =>
    typeof item === 'string' ? `- ${item}\n` : `- ${Object.entries(item).map(formatField).join('  ')}`,
  )
  return indented(texts.join(''), indent)
}

const insertion = (start: number, text: string): TextSpan => ({ start, end: start, text })

const beforeFlowItems = (list: YAMLSeq, items: readonly ListItem[]): string =>
  formatFlowItems(items) + (items.length > 0 && list.items.length > 0 ? ', ' : '')

/** Replaces an alias of a list with `items` and a copy of the list. */
function expandAlias(input: CloudConfig, alias: Node, list: YAMLSeq, items: readonly ListItem[]): TextSpan {
  const { text } = input
  const start = nodeStart(list)
  // The comment ends a multi-line string in the last item.
  const copy = list.flow
    ? `[${beforeFlowItems(list, items)}${text.slice(start + 1, valueEnd(list))}`
    : `\n${formatBlockItems(items, indentAt(text, start))}${text.slice(lineStart(text, start), blockEnd(input, start, list))}# End of the copied list.`
  return { start: nodeStart(alias), end: valueEnd(alias), text: copy }
}

/** Whether an alias of `list` can be replaced with a copy of the list's text. */
function canCopyList({ text, document }: CloudConfig, map: YAMLMap, alias: Node, list: YAMLSeq): boolean {
  const isAliasInMap = map.items.some((pair) => pair.value === alias)
  const startsItsLine = text.slice(lineStart(text, nodeStart(list)), nodeStart(list)).trim() === ''
  const hasCopyableLayout = list.flow === true || (map === document.contents && startsItsLine)
  const hasInnerAnchors = listNodes(list).some((node) => node !== list && node.anchor !== undefined)
  return isAliasInMap && hasCopyableLayout && !hasInnerAnchors
}

/** Returns the edits that put `items` at the start of a list, without adding them to the aliases of that list. */
function prependItems(input: CloudConfig, entry: Entry, items: readonly ListItem[]): TextSpan[] {
  const { text, document } = input
  const { key, start, value, writtenNode, map } = entry

  const aliases = isAlias(writtenNode)
    ? [writtenNode]
    : listNodes(document).filter((node) => isAlias(node) && node.source === value.anchor)
  const copies = aliases.map((alias) => {
    if (!isSeq(value) || !canCopyList(input, map, alias, value)) {
      refuseUserData(
        input,
        start,
        key,
        'shares its list with another key',
        'replace the YAML aliases with their values',
      )
    }
    return expandAlias(input, alias, value, alias === writtenNode ? items : [])
  })

  if (isAlias(writtenNode)) return copies
  if (isSeq(value) && value.flow) {
    return [...copies, insertion(nodeStart(value) + 1, beforeFlowItems(value, items))]
  }

  if (isSeq(value)) {
    // The items go directly below the key and its anchor or tag, which is outside of any loop of a template.
    const keyLines = /^.*\n((\s|#.*\n)*[&!].*\n)*/.exec(text.slice(start))?.[0] ?? ''
    return [
      ...copies,
      insertion(start + keyLines.length, formatBlockItems(items, indentAt(text, nodeStart(value)))),
    ]
  }

  const isGenerated = text.slice(valueEnd(value)).trimStart().search(PLACEHOLDER) === 0
  if (!isEmptyNode(value) || isGenerated) {
    refuseUserData(
      input,
      start,
      key,
      'must be a list',
      'begin each entry with "- ". If a placeholder stands for the list, fill it in first',
    )
  }

  const list = map.flow
    ? ` [${formatFlowItems(items)}]`
    : `\n${formatBlockItems(items, `${indentAt(text, start)}  `)}`
  return [{ start, end: valueEnd(value), text: `${key}:${list}` }]
}

/** Removes an entry, and puts items at the start of lists in the same map. A missing list takes the entry's place. */
export function replaceWithItems(
  input: CloudConfig,
  removed: Entry,
  lists: Readonly<Record<string, readonly ListItem[]>>,
): string {
  const { text } = input
  const { map } = removed
  const indent = indentAt(text, removed.start)
  const edits: TextSpan[] = []
  // The comment also ends a multi-line string before it, as the removed key did.
  let replacement = map.flow ? '' : `${indent}# The ${removed.key} block has moved into write_files.\n`

  for (const [key, items] of Object.entries(lists)) {
    const entry = findEntry(input, map, key)
    if (entry === null) {
      replacement += map.flow
        ? `"${key}": [${formatFlowItems(items)}],`
        : `${indent}${key}:\n${formatBlockItems(items, `${indent}  `)}`
      continue
    }

    if (entry.map !== map) {
      refuseUserData(input, entry.start, key, 'is merged in with `<<`', `move it next to \`${removed.key}:\``)
    }
    for (const { start, key: name } of [entry, removed]) {
      if (countOpenStatements(text.slice(0, start)) > 0 && countOpenStatements(text.slice(start)) < 0) {
        refuseUserData(
          input,
          start,
          name,
          'is inside a condition or loop of the template',
          'move the key out of it, and keep only its entries inside',
        )
      }
    }

    edits.push(...prependItems(input, entry, items))
  }

  // Apply the edits from the end of the file, so that the offsets of the remaining edits stay valid.
  return [...edits, { ...extractEntry(input, removed), text: replacement }]
    .sort((a, b) => b.start - a.start)
    .reduce((result, edit) => result.slice(0, edit.start) + edit.text + result.slice(edit.end), text)
}
