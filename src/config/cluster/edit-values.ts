/** Parses the value arguments of `muster config set`, `add` and `remove`. */
import { basename } from 'node:path'
import { isAlias, isMap, isScalar, isSeq, type Node, parseDocument, Scalar, visit, YAMLSeq } from 'yaml'
import { ConfigError, describeValue, NO_LOCATION } from '../config-error.ts'
import { musterSchema } from '../merging/schema.ts'
import { fileNameFromUrl } from '../reading/checksums.ts'
import { normalizeManifestName } from './manifests.ts'

export function refuseEdit(key: string, message: string, hint: string): never {
  throw new ConfigError([{ ...NO_LOCATION, key: `muster.${key}`, message, hint }])
}

/** Whether a configuration key accepts this type of value, even if the value is invalid for another reason. */
function acceptsType(key: string, value: unknown): boolean {
  const nestedValue = key.split('.').reduceRight<unknown>((inside, name) => ({ [name]: inside }), value)
  const issues = musterSchema().safeParse(nestedValue).error?.issues ?? []
  return !issues.some(({ code }) => ['invalid_type', 'invalid_value', 'invalid_union'].includes(code))
}

/**
 * Converts an argument to a YAML node. Only lists and maps are parsed as YAML. Other values stay literal strings, so
 * that a password such as `!s3cret` is preserved. The schema converts strings to numbers and booleans.
 */
export function parseSettingValue(key: string, arg: string): Node {
  const isList = acceptsType(key, [])
  if (!isList && !acceptsType(key, {})) return new Scalar(arg)

  const node = parseYamlArg(key, arg)
  if (!isList || !isScalar(node) || arg.trim() === '') return node
  return refuseEdit(
    key,
    'is a list: write it in [ ], with commas between the items',
    `\`muster config add ${key} ITEM\` adds one item, and keeps the others`,
  )
}

/** Parses an argument as YAML. Text that only looks like YAML, such as `*.example`, is kept as a literal string. */
function parseYamlArg(key: string, arg: string): Node {
  const document = parseDocument(arg, { logLevel: 'error' })
  const { contents, errors, comment } = document
  const isCleanParse = errors.length === 0 && comment === null && !contents?.comment
  if (isCleanParse && contents !== null && !isAlias(contents) && !isScalar(contents)) {
    visit(contents, {
      Alias(_, alias): void {
        if (alias.resolve(document) === undefined) {
          refuseEdit(key, `YAML reads *${alias.source} as an alias`, 'put that item in double quotes')
        }
      },
    })
    return contents
  }

  if (!/^\s*[[{]/.test(arg)) return new Scalar(arg)
  const hint = 'write a list as [a, b] and a map as {a: b}, with shell quotes around the whole value'
  return refuseEdit(key, 'the value is not valid YAML', hint)
}

/** Returns a copy of the list with the items of `arg` added or removed. Refuses to remove an item that is absent. */
export function editList(kind: 'add' | 'remove', key: string, arg: string, currentList: unknown): YAMLSeq {
  if (!acceptsType(key, [])) {
    return refuseEdit(key, 'is not a list', `use \`muster config set ${key} VALUE\` to change this setting`)
  }

  const items = isSeq(currentList) ? (currentList.items as Node[]) : []
  const isText = !acceptsType(key, [{}]) && !arg.trimStart().startsWith('[')
  const node = isText ? new Scalar(arg) : parseYamlArg(key, arg)
  const providedItems = isSeq(node) ? (node.items as Node[]) : [node]
  const list = new YAMLSeq()

  if (kind === 'add') {
    list.items = [...items, ...providedItems.filter((item) => !items.map(itemText).includes(itemText(item)))]
    return list
  }

  const names = items.map((item) => itemName(key, item))
  const removedNames = providedItems.map((item) => itemName(key, item))
  const missingName = removedNames.find((name) => !names.includes(name))
  if (missingName !== undefined) {
    return refuseEdit(
      key,
      `does not contain ${missingName === '' ? describeValue(arg) : missingName}`,
      items.length === 0 ? 'the list is empty' : `it contains ${names.join(', ')}`,
    )
  }

  list.items = items.filter((item) => !removedNames.includes(itemName(key, item)))
  return list
}

const itemText = (item: Node): string => (isScalar(item) ? String(item.value) : String(item))

/** Identifies a list item. Manifests and images use their name, which may be derived from a path or URL. */
function itemName(key: string, item: Node): string {
  const isManifest = key === 'distribution.manifests'
  if (!isManifest && key !== 'distribution.images') return itemText(item)

  const source = isMap(item)
    ? String(item.get('name') ?? item.get('url') ?? item.get('file') ?? item.get('chart') ?? '')
    : itemText(item)
  const name = /^https?:/.test(source) && URL.canParse(source) ? fileNameFromUrl(source) : basename(source)
  return isManifest ? normalizeManifestName(name) : name
}
