/** Parses YAML as Kubernetes and Helm do, and edits a manifest's text without re-serialising it. */

import { isMap, isSeq, YAMLError, type YAMLMap } from 'yaml'
import type { Explanation } from '../../core/base/problem.ts'
import { isRecord, jsonOrNull } from '../../host/base/files/json.ts'
import {
  INPUT_LIMITS,
  STORED_LIMITS,
  YamlLimitError,
  type YamlLimits,
} from '../../host/base/yaml/yaml-outline.ts'
import { findYamlExcess, type Respelling, respellAsYaml12 } from '../../host/base/yaml/yaml-respelling.ts'
import { describeValue } from '../config-error.ts'
import { lookalikeCharacterHint, pasteMistakeHint } from '../reading/pasted-text.ts'
import { yamlErrorDetail } from '../reading/yaml-errors.ts'
import { BatchedDocument } from './yaml-batches.ts'
import { type OverriddenKey, ValueError, ValueReader } from './yaml-values.ts'

/** An error or warning about a manifest. */
export type ManifestIssue = Explanation

type YamlDocument =
  | {
      readonly value: unknown
      readonly line: number
      readonly warnings: readonly ManifestIssue[]
      /** True if k3s takes the document for JSON, although it is only valid as YAML. */
      readonly isMistakenForJson: boolean
    }
  | { readonly error: ManifestIssue }

/** Kubernetes splits a file at these lines before it parses the documents. */
const DOCUMENT_SEPARATOR = /((?<=^|\n)---[ \t]*(?:#[^\n]*)?(?=\n|$))/
const WARNINGS_PER_KIND_MAX = 10

interface DocumentSource {
  readonly separator: string
  readonly text: string
  /** k3s parses a document as JSON if it starts with `{`. It keeps the file's first line, even if that is `---`. */
  readonly isTakenForJson: boolean
}

function splitDocuments(file: string): DocumentSource[] {
  const chunks = ['', ...file.split(DOCUMENT_SEPARATOR)]
  return Array.from({ length: chunks.length / 2 }, (_, index) => {
    const [separator = '', text = ''] = chunks.slice(2 * index, 2 * index + 2)
    const followsFirstLine = index === 1 && chunks[1] === ''
    return { separator, text, isTakenForJson: !followsFirstLine && /^\s*\{/.test(text) }
  })
}

/** Yields one document at a time, because a parsed document uses about forty times its size in memory. */
export function* yamlDocuments(
  text: string,
  file = 'the manifest',
  limits = INPUT_LIMITS,
): Generator<YamlDocument> {
  let line = 1
  for (const part of splitDocuments(text)) {
    yield readDocument(part, { file, firstLine: line, limits })
    line += part.text.split('\n').length - 1
  }
}

/** Yields the documents of a text that was accepted earlier, possibly by a release with other limits. */
export const storedDocuments = (text: string): Generator<YamlDocument> =>
  yamlDocuments(text, 'the manifest', STORED_LIMITS)

/**
 * Rewrites the two forms that kubectl reads but k3s rejects: several JSON objects without `---` between them, and a YAML
 * document in braces. Any other text stays unchanged.
 */
export function rewriteForK3s(text: string): string {
  const rewriteDocument = ({ text: document, isTakenForJson }: DocumentSource): string => {
    if (!isTakenForJson || findYamlExcess(document) !== null || jsonOrNull(document) !== null) return document
    const objects = document.split(/(?<=\})\s*\n(?=\{)/)
    if (objects.every((object) => jsonOrNull(object) !== null)) return objects.join('\n---\n')
    return document.replace('{', '!!map {')
  }

  return splitDocuments(text)
    .map((part) => part.separator + rewriteDocument(part))
    .join('')
}

/** Edits each document's text, and keeps the separators. */
export const editDocuments = (text: string, edit: (document: string) => string): string =>
  splitDocuments(text)
    .map((part) => part.separator + edit(part.text))
    .join('')

/** Adds `metadata.namespace` to the selected objects of a valid manifest, unless they have one. */
export const insertNamespace = (
  text: string,
  namespace: string,
  isSelected: (object: unknown) => boolean,
): string =>
  splitDocuments(text)
    .map((part) => insertField(part.text, ['metadata', 'namespace'], namespace, isSelected))
    .join('---')

/**
 * Adds a string field to the selected objects of a valid document, unless they have it. The text is edited in place,
 * because parsing and re-serialising it would change values on which YAML versions disagree, such as 0644.
 */
export function insertField(
  original: string,
  [parentKey, key]: readonly [string, string],
  value: string,
  isSelected: (object: unknown) => boolean,
): string {
  const { text, longLists, originalOffset } = respell(original, STORED_LIMITS)
  const batched = new BatchedDocument(text, longLists)
  const items = batched.document.get('items')
  const edits: TextEdit[] = []

  const editObject = (object: unknown): void => {
    if (!isMap(object)) return
    const parent = object.items.findLast((item) => String(item.key) === parentKey)?.value
    if (!isMap(parent) || !isSelected(reader.valueOfMap(object))) return
    const fields = reader.valueOfMap(parent)
    if (isRecord(fields) && !fields[key])
      edits.push(fieldEdit(original, parent, [key, value], originalOffset))
  }

  // An item of a `List` is edited right after it has been read, because its syntax tree is not kept.
  const reader: ValueReader = new ValueReader(function* (list) {
    for (const item of batched.itemsOf(list)) {
      yield item
      if (list === items) editObject(item)
    }
  })
  reader.read(batched.document.contents)
  if (!isSeq(items)) editObject(batched.document.contents)

  const chunks = edits.map(
    (edit, index) => original.slice(edits[index - 1]?.end ?? 0, edit.start) + edit.text,
  )
  return chunks.join('') + original.slice(edits.at(-1)?.end ?? 0)
}

interface TextEdit {
  readonly start: number
  readonly end: number
  readonly text: string
}

function fieldEdit(
  source: string,
  parent: YAMLMap,
  [key, value]: readonly [string, string],
  originalOffset: (offset: number) => number,
): TextEdit {
  const [emptyStart, emptyEnd = 0] = parent.get(key, true)?.range?.map(originalOffset) ?? []
  if (emptyStart !== undefined) return { start: emptyStart, end: emptyEnd, text: ` "${value}" ` }

  const parentOffset = originalOffset(parent.range?.[0] ?? 0)
  const start = (parent.flow ? parentOffset : source.lastIndexOf('\n', parentOffset)) + 1
  const pair = `"${key}": "${value}"`
  const flowEntry = parent.items.length === 0 ? pair : `${pair}, `
  const text = parent.flow ? flowEntry : `${/^ */.exec(source.slice(start))?.[0]}${pair}\n`
  return { start, end: start, text }
}

/** Kubernetes ends the last line, which a block scalar then includes. */
const respell = (original: string, limits: YamlLimits): Respelling =>
  respellAsYaml12(original.endsWith('\n') ? original : `${original}\n`, limits)

interface DocumentContext {
  readonly file: string
  readonly firstLine: number
  readonly limits: YamlLimits
}

const lineAtOffset = (text: string, offset: number, firstLine: number): number =>
  firstLine + text.slice(0, offset).split('\n').length - 1

function readDocument({ text, isTakenForJson }: DocumentSource, context: DocumentContext): YamlDocument {
  const { file, firstLine, limits } = context
  let respelling: Respelling
  try {
    respelling = respell(text, limits)
  } catch (error) {
    if (error instanceof YamlLimitError)
      return { error: limitError(error, file, lineAtOffset(text, error.offset, firstLine)) }
    throw error
  }

  const json = isTakenForJson ? jsonOrNull(text) : null
  if (json === null) {
    const parsed = parseAndConvert(text, respelling, context)
    return 'error' in parsed ? parsed : { ...parsed, isMistakenForJson: isTakenForJson }
  }

  // Only the YAML parser finds repeated keys, and only new input needs that warning.
  const parsed = limits === INPUT_LIMITS ? parseAndConvert(text, respelling, context) : null
  const warnings = parsed === null || 'error' in parsed ? [] : parsed.keyWarnings
  return { value: json, line: firstLine, warnings, isMistakenForJson: false }
}

type ParseResult =
  | {
      readonly value: unknown
      readonly line: number
      readonly warnings: readonly ManifestIssue[]
      /** The warnings that also apply if the document is JSON. */
      readonly keyWarnings: readonly ManifestIssue[]
    }
  | { readonly error: ManifestIssue }

function parseAndConvert(
  original: string,
  respelling: Respelling,
  { file, firstLine }: DocumentContext,
): ParseResult {
  const lineAt = (offset: number): number => lineAtOffset(original, offset, firstLine)
  const lineOf = (offset: number): number => lineAt(respelling.originalOffset(offset))

  try {
    const batched = new BatchedDocument(respelling.text, respelling.longLists)
    const { contents, errors } = batched.document
    if (errors[0] !== undefined) throw errors[0]

    const reader = new ValueReader((list) => batched.itemsOf(list))
    const value = reader.read(contents)
    const spellingWarnings = respelling.mistakes.map(({ offset, description, effect, hint }) => ({
      message: `${file} has ${description} at line ${lineAt(offset)}, ${effect}`,
      hint,
    }))
    const keyWarnings = reader.overriddenKeys
      .slice(0, WARNINGS_PER_KIND_MAX)
      .map((overriddenKey) => overriddenWarning(overriddenKey, file, lineOf(overriddenKey.offset)))

    const line = lineOf(contents?.range[0] ?? 0)
    return { value, line, keyWarnings, warnings: [...spellingWarnings, ...keyWarnings] }
  } catch (failure) {
    if (failure instanceof ValueError) return { error: valueError(failure, file, lineOf(failure.offset)) }
    if (failure instanceof RangeError) return { error: tooDeepError(file, firstLine) }
    if (!(failure instanceof YAMLError)) throw failure

    const line = lineOf(failure.pos[0])
    return { error: syntaxError(failure, file, line, original.split('\n')[line - firstLine] ?? '') }
  }
}

const limitError = ({ message, hint }: YamlLimitError, file: string, line: number): ManifestIssue => ({
  message: `${file} cannot be read from line ${line} on: it ${message}`,
  hint,
})

const tooDeepError = (file: string, line: number): ManifestIssue =>
  limitError(new YamlLimitError('depth', 0), file, line)

/** The error never quotes `source`, the text of the line, which may contain a secret. */
function syntaxError(error: YAMLError, file: string, line: number, source: string): ManifestIssue {
  const invalidPrefix = `${file} is not valid YAML at line ${line}`
  switch (error.code) {
    case 'RESOURCE_EXHAUSTION':
      return tooDeepError(file, line)
    case 'MULTIPLE_DOCS':
      return {
        message: `${file} has a document at line ${line} that Kubernetes would ignore or reject, because it does not follow a line with only ---`,
        hint: 'separate the documents with a line that has only ---',
      }
    case 'UNEXPECTED_TOKEN':
      return {
        message: `${invalidPrefix}: this text does not belong to the map or list before it`,
        hint: 'check quotes and brackets, and indent the line at least as far as the first line of its document',
      }
    case 'BAD_DQ_ESCAPE':
      return {
        message: `${invalidPrefix}: a backslash in double quotes begins an unknown escape`,
        hint: "use single quotes, such as 'C:\\data', or double the backslash",
      }
    case 'BAD_SCALAR_START':
      return {
        message: `${invalidPrefix}: a value begins with a reserved character`,
        hint: 'put the value in quotes',
      }
    default:
      return {
        message: `${invalidPrefix}${yamlErrorDetail(error)}`,
        hint:
          lookalikeCharacterHint(source) ??
          pasteMistakeHint(source) ??
          'check indentation, quotes and brackets at this line',
      }
  }
}

function valueError({ kind }: ValueError, file: string, line: number): ManifestIssue {
  const issues = {
    'unknown-anchor': {
      message: `${file} is not valid YAML at line ${line}: a value that begins with * is an alias, but no earlier value has that anchor`,
      hint: 'put the value in quotes, such as "*.example.org"',
    },
    'complex-key': {
      message: `${file} has a template’s {{ … }} at line ${line}, or a map or list where YAML expects a key name`,
      hint: 'render the template first; if the braces are intended, put the value in quotes',
    },
    merge: {
      message: `${file} uses << at line ${line} on a value that is not a map`,
      hint: 'merge a map or a list of maps, such as `<<: [*a, *b]`',
    },
    'too-many-aliases': {
      message: `${file} has YAML aliases that expand to more values than Kubernetes accepts, at line ${line}`,
      hint: 'use fewer aliases inside anchored values',
    },
  }
  return issues[kind]
}

const overriddenWarning = ({ key, isByMerge }: OverriddenKey, file: string, line: number): ManifestIssue =>
  isByMerge
    ? {
        message: `${file} has << at line ${line}, which overrides the earlier key ${describeValue(key)} in Kubernetes and Helm`,
        hint: 'move the << line to the top of its map',
      }
    : {
        message: `${file} has the key ${describeValue(key)} twice in one map, at line ${line}: only the last value is used`,
        hint: 'remove the duplicate key',
      }
