/** Parses the value arguments of `muster config set`, `add` and `remove`. */
import { basename } from 'node:path'
import { isAlias, isMap, isScalar, isSeq, type Node, parseDocument, Scalar, visit, YAMLSeq } from 'yaml'
import { ConfigError, NOWHERE, shown } from '../config-error.ts'
import { musterSchema } from '../merging/schema.ts'
import { fileNameOf } from '../reading/checksums.ts'
import { manifestName } from './manifests.ts'

export function refuse(key: string, message: string, hint: string): never {
  throw new ConfigError([{ ...NOWHERE, key: `muster.${key}`, message, hint }])
}

/** Whether a configuration key accepts this type of value, even if the value is invalid for another reason. */
function acceptsType(key: string, value: unknown): boolean {
  const nested = key.split('.').reduceRight<unknown>((inside, name) => ({ [name]: inside }), value)
  const issues = musterSchema().safeParse(nested).error?.issues ?? []
  return !issues.some(({ code }) => ['invalid_type', 'invalid_value', 'invalid_union'].includes(code))
}

/**
 * Converts an argument to a YAML node. Only lists and maps are parsed as YAML. Other values stay literal strings, so
 * that a password such as `!s3cret` is preserved. The schema converts strings to numbers and booleans.
 */
export function nodeFor(key: string, word: string): Node {
  const isList = acceptsType(key, [])
  if (!isList && !acceptsType(key, {})) return new Scalar(word)
  const node = yamlOf(key, word)
  if (!isList || !isScalar(node) || word.trim() === '') return node
  return refuse(
    key,
    'is a list: write it in [ ], with commas between the items',
    `\`muster config add ${key} ITEM\` adds one item, and keeps the others`,
  )
}

/** Parses an argument as YAML. Text that only looks like YAML, such as `*.example`, is kept as a literal string. */
function yamlOf(key: string, word: string): Node {
  const document = parseDocument(word, { logLevel: 'error' })
  const { contents, errors, comment } = document
  const isWhole = errors.length === 0 && comment === null && !contents?.comment
  if (isWhole && contents !== null && !isAlias(contents) && !isScalar(contents)) {
    visit(contents, {
      Alias(_, alias): void {
        if (alias.resolve(document) === undefined) {
          refuse(key, `YAML reads *${alias.source} as an alias`, 'put that item in double quotes')
        }
      },
    })
    return contents
  }
  if (!/^\s*[[{]/.test(word)) return new Scalar(word)
  const hint = 'write a list as [a, b] and a map as {a: b}, with shell quotes around the whole value'
  return refuse(key, 'the value is not valid YAML', hint)
}

export function listWith(kind: 'add' | 'remove', key: string, word: string, before: unknown): YAMLSeq {
  if (!acceptsType(key, [])) {
    return refuse(key, 'is not a list', `use \`muster config set ${key} VALUE\` to change this setting`)
  }
  const items = isSeq(before) ? (before.items as Node[]) : []
  const isText = !acceptsType(key, [{}]) && !word.trimStart().startsWith('[')
  const node = isText ? new Scalar(word) : yamlOf(key, word)
  const given = isSeq(node) ? (node.items as Node[]) : [node]
  const list = new YAMLSeq()
  if (kind === 'add') {
    list.items = [...items, ...given.filter((item) => !items.map(textOf).includes(textOf(item)))]
    return list
  }
  const names = items.map((item) => nameOf(key, item))
  const gone = given.map((item) => nameOf(key, item))
  const missing = gone.find((name) => !names.includes(name))
  if (missing !== undefined) {
    return refuse(
      key,
      `does not contain ${missing === '' ? shown(word) : missing}`,
      items.length === 0 ? 'the list is empty' : `it contains ${names.join(', ')}`,
    )
  }
  list.items = items.filter((item) => !gone.includes(nameOf(key, item)))
  return list
}

const textOf = (item: Node): string => (isScalar(item) ? String(item.value) : String(item))

/** Identifies a list item. Manifests and images use their name, which may be derived from a path or URL. */
function nameOf(key: string, item: Node): string {
  const isManifest = key === 'distribution.manifests'
  if (!isManifest && key !== 'distribution.images') return textOf(item)
  const word = isMap(item)
    ? String(item.get('name') ?? item.get('url') ?? item.get('file') ?? item.get('chart') ?? '')
    : textOf(item)
  const name = /^https?:/.test(word) && URL.canParse(word) ? fileNameOf(word) : basename(word)
  return isManifest ? manifestName(name) : name
}
