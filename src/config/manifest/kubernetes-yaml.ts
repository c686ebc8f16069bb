/**
 * Parses YAML as Kubernetes does. Its lenient YAML 1.1 parser accepts input that the `yaml` package rejects: duplicate
 * keys, and bracketed or quoted values that continue on an unindented line.
 */
import {
  type Document,
  isCollection,
  isMap,
  isScalar,
  isSeq,
  Lexer,
  LineCounter,
  parseDocument,
  visit,
} from 'yaml'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { shown } from '../config-error.ts'
import { ALIASES_MAX, whyInvalid } from '../reading/yaml-errors.ts'

/** An error or warning about a manifest. */
export interface ManifestIssue {
  readonly message: string
  readonly hint: string
}

type YamlDocument =
  | { readonly value: unknown; readonly line: number; readonly warnings: readonly ManifestIssue[] }
  | { readonly error: ManifestIssue }

const SEPARATOR = /^---[ \t]*(?:#.*)?$/m
const FALSE_OR_TRUE = /^(?:(n|N|no|No|NO|off|Off|OFF)|y|Y|yes|Yes|YES|on|On|ON)$/

/** Yields one document at a time, because a parsed document uses about forty times its size in memory. */
export function* yamlDocuments(text: string, file = 'the manifest'): Generator<YamlDocument> {
  let line = 1
  for (const part of text.split(SEPARATOR)) {
    const read = readDocument(part, line, file)
    // k3s parses a manifest document as JSON instead of YAML if it starts with `{`. For the first document, k3s looks
    // at the start of the file, so a leading `---` makes it YAML.
    const isTakenForJson = /^\s*\{/.test(line === 1 ? text : part)
    yield 'value' in read && isTakenForJson && jsonOrNull(part) === null
      ? { ...read, warnings: [notJson(file, read.line), ...read.warnings] }
      : read
    line += part.split('\n').length - 1
  }
}

/**
 * Adds `metadata.namespace` to the selected objects of a valid manifest, unless they have one. The text is edited in
 * place, because parsing and re-serialising it would change values on which YAML versions disagree, such as 0644.
 */
export function insertNamespace(
  text: string,
  namespace: string,
  isSelected: (object: unknown) => boolean,
): string {
  const edit = (part: string): string => {
    let source = parse(part).error === undefined ? part : indented(part)
    const { document } = parse(source)
    const items = document.get('items')
    for (const object of (isSeq(items) ? items.items : [document.contents]).filter(isMap).reverse()) {
      const metadata = object.get('metadata')
      if (!isMap(metadata) || metadata.toJS(document).namespace || !isSelected(object.toJS(document)))
        continue
      const empty = metadata.get('namespace', true)?.range
      const [first = 0] = metadata.range ?? []
      const start = empty?.[0] ?? (metadata.flow ? first : source.lastIndexOf('\n', first)) + 1
      const pair = `"namespace": "${namespace}"`
      const entry = metadata.flow ? `${pair}, ` : `${/^ */.exec(source.slice(start))?.[0]}${pair}\n`
      const added = empty ? ` "${namespace}" ` : entry
      source = source.slice(0, start) + added + source.slice(empty?.[1] ?? start)
    }
    return source
  }
  return text.split(SEPARATOR).map(edit).join('---')
}

const notJson = (file: string, line: number): ManifestIssue => ({
  message: `${file} has a document that begins with { at line ${line}: k3s parses that document as JSON, and rejects the whole manifest`,
  hint: 'remove the outer braces, and put each key on its own line',
})

function readDocument(text: string, firstLine: number, file: string): YamlDocument {
  try {
    const strictly = parse(text)
    const { document, lines, error } = strictly.error === undefined ? strictly : parse(indented(text))
    const lineOf = (offset = 0): number => firstLine + lines.linePos(offset).line - 1
    if (error !== undefined) {
      const message = `${file} is not valid YAML at line ${lineOf(error.pos[0])}${whyInvalid(error)}`
      return { error: { message, hint: 'check indentation, quotes and brackets at this line' } }
    }
    const { errors, warnings } = inspect(document, file, lineOf)
    if (errors[0] !== undefined) return { error: errors[0] }
    const value: unknown = document.toJS({ maxAliasCount: ALIASES_MAX })
    return { value, line: lineOf(document.contents?.range?.[0]), warnings }
  } catch {
    const message = `${file} cannot be read from line ${firstLine} on: it is nested too deeply, uses << on a value that is not a map, or uses a YAML anchor more than ${ALIASES_MAX} times`
    return { error: { message, hint: 'replace the YAML aliases with their values' } }
  }
}

function parse(text: string) {
  const lines = new LineCounter()
  const document = parseDocument(text, {
    lineCounter: lines,
    prettyErrors: false,
    uniqueKeys: false,
    merge: true,
    logLevel: 'error',
    // Accept a `#` comment with no space before it, as Kubernetes does. The parser's strict mode would reject it.
    strict: false,
  })
  return { document, lines, error: document.errors[0] }
}

/** Finds errors and duplicate keys, and converts values such as `yes` and `off` to booleans as Kubernetes does. */
function inspect(document: Document, file: string, lineOf: (offset?: number) => number) {
  const errors: ManifestIssue[] = []
  const warnings: ManifestIssue[] = []
  const anchors = new Set<string>()
  const keysOf = new Map<object, Set<unknown>>()
  visit(document, {
    Alias(_, { source, range }) {
      if (anchors.has(source)) return
      errors.push({
        message: `${file} is not valid YAML at line ${lineOf(range?.[0])}: a value that begins with * is an alias, but no anchor has that name`,
        hint: 'put the value in quotes, such as "*.example.org"',
      })
    },
    Value(place, node) {
      if (node.anchor !== undefined) anchors.add(node.anchor)
      if (place === 'key' && isCollection(node))
        errors.push({
          message: `${file} has a template’s {{ … }} at line ${lineOf(node.range?.[0])}, or a map or list where YAML expects a key name`,
          hint: 'render the template first; if the braces are intended, put the value in quotes',
        })
      if (place === 'key' || !isScalar(node) || node.type !== 'PLAIN' || node.tag !== undefined) return
      const truth = FALSE_OR_TRUE.exec(node.source ?? '')
      if (truth !== null) node.value = truth[1] === undefined
    },
    Pair(_, { key }, path) {
      const map = path.at(-1)
      if (map === undefined || !isScalar(key) || typeof key.value === 'symbol') return
      const seen = keysOf.get(map) ?? new Set()
      if (seen.has(key.value))
        warnings.push({
          message: `${file} has the key ${shown(key.value)} twice in one map, at line ${lineOf(key.range?.[0])}: only the last value is used`,
          hint: 'remove the duplicate key',
        })
      keysOf.set(map, seen.add(key.value))
    },
  })
  return { errors, warnings }
}

/**
 * The maximum number of spaces added when re-indenting a multi-line YAML value. Real manifests are not nested this
 * deeply.
 */
const INDENT_MAX = 200

/** Indents the continuation lines of bracketed and quoted values, without changing values or line numbers. */
function indented(text: string): string {
  let done = ''
  let rest = text
  for (let start = firstOpener(rest); start !== null; start = firstOpener(rest)) {
    const end = start + lengthOfValue(rest.slice(start))
    const column = start - rest.lastIndexOf('\n', start)
    const value = rest.slice(start, end).replaceAll('\n', `\n${' '.repeat(Math.min(column, INDENT_MAX))}`)
    done += rest.slice(0, start) + value
    rest = rest.slice(end)
  }
  return done + rest
}

/** Control tokens that the YAML lexer emits but that are not part of the source text. */
const [DOCUMENT, BROKEN_FLOW, SCALAR] = ['\x02', '\x18', '\x1f']

/** Yields tokens with their offsets. Plain and block scalars are skipped, as they may start with any character. */
function* tokensOf(text: string): Generator<readonly [token: string, offset: number]> {
  let offset = 0
  let isScalar = false
  for (const token of new Lexer().lex(text)) {
    const isMark: boolean = !isScalar && [DOCUMENT, BROKEN_FLOW, SCALAR].includes(token)
    if (!isScalar && !isMark) yield [token, offset]
    if (!isMark) offset += token.length
    isScalar = isMark && token === SCALAR
  }
}

function firstOpener(text: string): number | null {
  for (const [token, offset] of tokensOf(text)) if (/^[[{"']/.test(token)) return offset
  return null
}

/** Returns the length of the bracketed or quoted YAML value at the start of the text, regardless of its indentation. */
function lengthOfValue(text: string): number {
  let depth = 0
  for (const [token, offset] of tokensOf(text)) {
    if (token === '[' || token === '{') depth += 1
    if (token === ']' || token === '}') depth -= 1
    if (depth === 0) return offset + token.length
  }
  return text.length
}
