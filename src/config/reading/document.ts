/** Parses one YAML configuration file, and maps its keys to line numbers. */
import {
  type Document,
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  parseDocument,
  visit,
} from 'yaml'
import { findYamlExcess } from '../../host/base/yaml/yaml-respelling.ts'
import { type ConfigIssue, type ConfigLocation, formatKeyPath, REPORTED_KEYS_MAX } from '../config-error.ts'
import { type ConfigFile, describeEncodingError, readConfigFile } from './config-files.ts'
import { CODE_FENCE, UNICODE_SPACE } from './pasted-text.ts'
import { isJinjaTemplate, unsupportedUserDataFormat } from './user-data-forms.ts'
import { yamlErrorDetail } from './yaml-errors.ts'

/** Matches the `#cloud-config` header and its Kairos variants at the start of a file, even with text after it. */
const CLOUD_HEADER = /^#(cloud|kairos|node)-config\b/
/** Matches a misspelled #cloud-config header, which Kairos does not accept. */
const MISSPELLED_HEADER = /^\s*#\s*(cloud|kairos|node)[-_ ]?config\b/i
/** How many lines are searched for the `#cloud-config` header. As in Kairos, comments may precede the header. */
const HEADER_SEARCH_LINES = 10
/**
 * The maximum number of YAML aliases, which prevents "billion laughs" attacks. It is enough for the largest cluster.
 */
export const YAML_ALIASES_MAX = 10_000

export class ConfigDocument {
  readonly file: string
  readonly isCloudConfig: boolean
  readonly isPublic: boolean
  readonly isTemplate: boolean
  readonly misspelledHeaderLine: number | null
  readonly #document: Document
  readonly #lines: LineCounter

  private constructor(source: ConfigFile, isCloudConfig: boolean, document: Document, lines: LineCounter) {
    this.file = source.file
    this.isCloudConfig = isCloudConfig
    this.isPublic = source.isWorldReadable
    this.isTemplate = isJinjaTemplate(source.text)
    const misspelledIndex = isCloudConfig
      ? -1
      : source.text.split('\n').findIndex((line) => MISSPELLED_HEADER.test(line))
    this.misspelledHeaderLine = misspelledIndex === -1 ? null : misspelledIndex + 1
    this.#document = document
    this.#lines = lines
  }

  /** Reads and parses a file. On failure, records an error and returns null. */
  static read(path: string, errors: ConfigIssue[]): ConfigDocument | null {
    const source = readConfigFile(path, false, errors)
    return source === null ? null : ConfigDocument.parse(source, ['muster'], errors)
  }

  /**
   * Returns null if the file is not meant for muster, or if it is invalid. An invalid file also adds an error.
   * @param formHint replaces the hint about a `muster:` block, for a file that has other keys
   */
  static parse(
    source: ConfigFile,
    relevantKeys: readonly string[],
    errors: ConfigIssue[],
    formHint?: string,
  ): ConfigDocument | null {
    const isCloudConfig = hasCloudConfigHeader(source.text)
    if (source.isDiscovered && !(isCloudConfig && mentionsTopLevelKey(source.text, relevantKeys))) return null

    const refuse = (line: number | null, message: string, hint: string): null => {
      errors.push({ file: source.file, line, key: null, message, hint })
      return null
    }

    if (source.brokenLine !== null) {
      return refuse(source.brokenLine, ...describeEncodingError(source.brokenLine))
    }

    const text = removePasteArtifacts(source.text)
    const excess = findYamlExcess(text)
    if (excess !== null)
      return refuse(text.slice(0, excess.offset).split('\n').length, excess.message, excess.hint)

    const lines = new LineCounter()
    // Allow duplicate YAML keys for now. They are rejected later, but only in the sections that muster reads.
    const document = parseDocument(text, {
      lineCounter: lines,
      prettyErrors: false,
      uniqueKeys: false,
      // Enable merge keys (`<<: *name`), because Kairos supports them.
      merge: true,
      // With the log level `silent`, the YAML parser would not report a file that contains several documents.
      logLevel: 'error',
    })

    const error = document.errors[0]
    if (error !== undefined) {
      const line = lines.linePos(error.pos[0]).line
      const unsupportedFormat = error.code === 'MULTIPLE_DOCS' ? null : unsupportedUserDataFormat(text)
      if (unsupportedFormat !== null) return refuse(null, ...unsupportedFormat)
      if (error.code === 'MULTIPLE_DOCS') {
        const firstDocument = text.slice(0, error.pos[0])
        const areExtraDocumentsIgnorable = isIgnorable(
          text.slice(error.pos[0]),
          isCloudConfig ? relevantKeys : null,
        )
        if (areExtraDocumentsIgnorable) {
          return ConfigDocument.parse({ ...source, text: firstDocument }, relevantKeys, errors)
        }
        return refuse(
          line,
          'contains more than one YAML document',
          'remove the extra documents, or put each document in its own file',
        )
      }
      return refuse(
        line,
        `is not valid YAML here${yamlErrorDetail(error)}`,
        'check indentation, quotes and brackets at this line',
      )
    }

    const root = document.contents
    if (root === null || (isScalar(root) && root.value === null)) {
      return refuse(null, 'is empty', formHint ?? 'add a `muster:` block')
    }
    if (!isMap(root)) {
      return refuse(1, 'is not a map of settings', formHint ?? 'start the file with a `muster:` block')
    }
    return new ConfigDocument(source, isCloudConfig, document, lines)
  }

  topKeys(): string[] {
    return keysOf(this.#document.contents)
  }

  /** Returns a top-level key's value. Duplicate keys are an error, because parsers disagree on which one wins. */
  block(key: string, errors: ConfigIssue[]): unknown {
    const node = this.#nodeAt([key])
    if (node === undefined) return undefined

    try {
      const topLevelDuplicates = findDuplicateKeys(this.#document.contents, [], 1).filter(
        ([name]) => name === key,
      )
      const duplicatePaths = [
        ...topLevelDuplicates,
        ...findDuplicateKeys(node, [key], Number.MAX_SAFE_INTEGER),
      ]
      for (const path of duplicatePaths.slice(0, REPORTED_KEYS_MAX)) {
        const message = 'appears twice in the same map'
        errors.push({ ...this.locationOf(path), message, hint: 'remove the duplicate key' })
      }

      preserveNumberSpelling(node)
      return duplicatePaths.length > 0
        ? undefined
        : node.toJS(this.#document, { maxAliasCount: YAML_ALIASES_MAX })
    } catch {
      const message = `cannot be read: it is nested too deeply, or uses a YAML anchor that is undefined or referenced more than ${YAML_ALIASES_MAX} times`
      errors.push({ ...this.locationOf([key]), message, hint: 'replace the YAML aliases with their values' })
      return undefined
    }
  }

  /** Like `block()`, but returns numbers and booleans as their source text. */
  blockAsText(key: string, errors: ConfigIssue[]): unknown {
    if (this.block(key, errors) === undefined) return undefined

    const copy = this.#document.clone()
    visit(copy, {
      Scalar(_, scalar) {
        if (['number', 'boolean'].includes(typeof scalar.value)) scalar.value = scalar.source
      },
    })

    const node: unknown = copy.get(key, true)
    return isNode(node) ? node.toJS(copy, { maxAliasCount: YAML_ALIASES_MAX }) : undefined
  }

  locationOf(path: readonly PropertyKey[]): ConfigLocation {
    return {
      file: this.file,
      line: lineOfKeyPath(this.#document, this.#lines, path),
      key: formatKeyPath(path),
    }
  }

  #nodeAt(path: readonly [string]): Node | undefined {
    const node: unknown = this.#document.getIn(path, true)
    return isMap(node) || isSeq(node) || isScalar(node) || isAlias(node) ? node : undefined
  }
}

/** Returns the line number of a key path, or of its nearest ancestor that exists in the file. */
export function lineOfKeyPath(
  document: Document,
  lines: LineCounter,
  path: readonly PropertyKey[],
): number | null {
  let node: unknown = document.contents
  let offset: number | undefined

  for (const step of path) {
    if (isAlias(node)) node = node.resolve(document)
    if (isMap(node)) {
      const pair = node.items.findLast((item) => keyName(item.key) === String(step))
      if (pair === undefined) break
      offset = offsetOf(pair.key) ?? offset
      node = pair.value
    } else if (isSeq(node)) {
      node = node.items[Number(step)]
      offset = offsetOf(node) ?? offset
    } else {
      break
    }
  }

  return offset === undefined ? null : lines.linePos(offset).line
}

/** Replaces Unicode spaces and removes code fences, which come from copy and paste. Line numbers are preserved. */
export const removePasteArtifacts = (text: string): string =>
  text.replace(UNICODE_SPACE, ' ').replace(CODE_FENCE, '')

/**
 * Whether the extra YAML documents (after `---`) in a configuration file can be ignored. That is safe if they are
 * empty, or contain none of the keys that muster reads (`relevantKeys`). If that is null, they must be empty.
 */
const isIgnorable = (documents: string, relevantKeys: readonly string[] | null): boolean =>
  documents.split('\n').every((line) => /^\s*(---\s*)?(#.*)?$/.test(line)) ||
  (relevantKeys !== null && !mentionsTopLevelKey(documents, relevantKeys))

export const hasCloudConfigHeader = (text: string): boolean =>
  CLOUD_HEADER.test(text) ||
  text.split('\n', HEADER_SEARCH_LINES).some((line) => /^#(cloud|kairos|node)-config$/.test(line.trimEnd()))

/** Whether the text has any of these top-level keys. This also works on files that are not valid YAML. */
export function mentionsTopLevelKey(text: string, keys: readonly string[]): boolean {
  return text.split('\n').some((line) => {
    const name = /^["']?([A-Za-z0-9_-]+)["']?[ \t]*:/.exec(line)?.[1]
    return name !== undefined && keys.includes(name)
  })
}

/** The maps whose values keep their source text, so that `UMASK: 0022` does not become 22. */
const TEXT_MAPS: ReadonlySet<string> = new Set(['env', 'labels'])

export function preserveNumberSpelling(node: Node): void {
  visit(node, {
    Pair(_, { key, value }) {
      if (!TEXT_MAPS.has(keyName(key)) || !isMap(value)) return
      for (const { value: text } of value.items) {
        if (isScalar(text) && typeof text.value === 'number') text.value = text.source ?? text.value
      }
    },
  })
}

const keyName = (key: unknown): string => (isScalar(key) ? String(key.value) : '')

const keysOf = (node: unknown): string[] => (isMap(node) ? node.items.map((pair) => keyName(pair.key)) : [])

function offsetOf(node: unknown): number | undefined {
  return isMap(node) || isSeq(node) || isScalar(node) || isAlias(node) ? node.range?.[0] : undefined
}

export function findDuplicateKeys(
  node: unknown,
  path: readonly PropertyKey[],
  depth: number,
): PropertyKey[][] {
  if (depth === 0) return []
  if (isSeq(node)) {
    return node.items.flatMap((item, index) => findDuplicateKeys(item, [...path, index], depth - 1))
  }
  if (!isMap(node)) return []

  const seenNames = new Set<string>()
  return node.items.flatMap((pair) => {
    const name = keyName(pair.key)
    const isDuplicate = seenNames.has(name)
    seenNames.add(name)
    return [
      ...(isDuplicate ? [[...path, name]] : []),
      ...findDuplicateKeys(pair.value, [...path, name], depth - 1),
    ]
  })
}
