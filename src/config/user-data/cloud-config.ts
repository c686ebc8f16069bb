/**
 * Locates the keys of a cloud-config as cloud-init's parser (PyYAML) would. The YAML library parses a copy of the same
 * length, without the syntax that only PyYAML or a template engine accepts. Its offsets apply to the original text.
 */
import {
  CST,
  type Document,
  isAlias,
  isCollection,
  isScalar,
  Lexer,
  type Node,
  parseDocument,
  visit,
} from 'yaml'
import { ConfigError } from '../config-error.ts'
import { ODD_SPACE, plainYaml } from '../reading/document.ts'
import { otherForm } from '../reading/user-data-forms.ts'
import { whyInvalid } from '../reading/yaml-errors.ts'
import { hasPlaceholder, masked, PLACEHOLDER, STATEMENT_LINE, VALUE_LINE } from './placeholders.ts'

export interface CloudConfig {
  readonly file: string
  readonly text: string
  readonly document: Document
  /** Whether code fences or no-break spaces broke the file's structure, and were replaced in `text`. */
  readonly isPasted: boolean
}

export const startOf = (node: Node): number => node.range?.[0] ?? 0
export const lineOf = (text: string, offset: number): number => text.slice(0, offset).split('\n').length

export function refuse(
  { file, text }: CloudConfig,
  offset: number,
  key: string | null,
  message: string,
  hint: string,
): never {
  throw new ConfigError([{ file, line: lineOf(text, offset), key, message, hint }])
}

export function nodesIn(root: Document | Node): Node[] {
  const nodes: Node[] = []
  visit(root, { Node: (_, node) => void nodes.push(node) })
  return nodes
}

const PASTED_START = new RegExp(`^(-|[\\w-]+:)?${ODD_SPACE.source}`)

const plainSource = (node: Node): string =>
  isScalar(node) && node.type === 'PLAIN' ? (node.source ?? '') : ''

export function parseCloudConfig(file: string, text: string): CloudConfig {
  let input: CloudConfig = { file, isPasted: false, ...parse(text) }
  const isBroken =
    input.document.errors.length > 0 ||
    nodesIn(input.document).some((node) => PASTED_START.test(plainSource(node)))
  if (isBroken && plainYaml(text) !== text) input = { file, isPasted: true, ...parse(plainYaml(text)) }
  const [error] = input.document.errors
  if (error === undefined) return input
  const [offset] = error.pos
  if (error.code === 'MULTIPLE_DOCS') {
    if (!/^(?! *(--- *)?(#.*)?$)/m.test(input.text.slice(offset))) {
      return { ...input, ...parse(input.text.slice(0, offset)) }
    }
    refuse(input, offset, null, 'contains more than one YAML document', 'remove the `---` between the keys')
  }
  const hint = `check indentation, quotes and brackets at this line${hasPlaceholder(text) ? ', or fill in the template first' : ''}`
  const form = /^Content-Type:/im.test(text) ? otherForm(text) : null
  return refuse(
    input,
    offset,
    null,
    ...(form ?? ([`is not valid YAML here${whyInvalid(error)}`, hint] as const)),
  )
}

function parse(original: string): Pick<CloudConfig, 'text' | 'document'> {
  const attempt = (lines: string): Pick<CloudConfig, 'text' | 'document'> => {
    const copy = joinContinuations(masked(lines, PLACEHOLDER, 'x'))
    const document = parseDocument(copy, { uniqueKeys: false, prettyErrors: false, logLevel: 'error' })
    document.errors = document.errors.filter(
      ({ message }) => !message.startsWith('Comments must be separated'),
    )
    // PyYAML accepts no tab between tokens, as in JSON that is indented with tabs.
    const characters = original.split('')
    for (const { type, start, end } of tokens(copy)) {
      for (let at = start; type === 'space' && at < end; at++) {
        if (characters[at] === '\t') characters[at] = ' '
      }
    }
    return { text: characters.join(''), document }
  }

  const lines = masked(original.replace(/[\u2028\u2029]/g, '\n'), STATEMENT_LINE, '\n')
  const parsed = attempt(lines)
  // A placeholder on a line of its own stands for either a value or whole entries.
  return parsed.document.errors.length === 0 ? parsed : attempt(masked(lines, VALUE_LINE, '\n'))
}

interface Token {
  readonly type: string
  readonly start: number
  readonly end: number
}

function* tokens(text: string): Generator<Token> {
  let start = 0
  let type = ''
  for (const source of new Lexer().lex(text)) {
    type = type === 'scalar' ? 'text' : (CST.tokenType(source) ?? '')
    const end = ['scalar', 'doc-mode', 'flow-error-end'].includes(type) ? start : start + source.length
    yield { type, start, end }
    start = end
  }
}

const depthChange = (type: string): number =>
  /^flow-(map|seq)-/.test(type) ? (type.endsWith('start') ? 1 : -1) : 0

/** Puts quoted and bracketed values on one line, because PyYAML lets them continue at any indentation. */
function joinContinuations(original: string): string {
  let text = original
  for (let checked = 0, isChanged = true; isChanged; ) {
    isChanged = false
    for (const { type, start } of tokens(text)) {
      if (start < checked || !(type.endsWith('quoted-scalar') || depthChange(type) > 0)) continue
      const value = firstValueOnOneLine(text.slice(start))
      if (value === null) return text
      checked = start + value.length
      isChanged = !text.startsWith(value, start)
      if (!isChanged) continue
      text = text.slice(0, start) + value + text.slice(checked)
      break
    }
  }
  return text
}

/** At the start of a document, the YAML library accepts any indentation too. Returns null if a bracket stays open. */
function firstValueOnOneLine(text: string): string | null {
  let value = ''
  let depth = 0
  for (const { type, start, end } of tokens(text)) {
    value += masked(text.slice(start, end), type === 'comment' ? /.+/g : /\n/g, ' ')
    depth += depthChange(type)
    if (depth === 0 && end > 0) return value
  }
  return null
}

const KNOWN_TAG =
  /^(!|tag:yaml\.org,2002:(binary|bool|float|int|map|merge|null|omap|pairs|seq|set|str|timestamp|python\/unicode))$/

/** Refuses YAML for which cloud-init would ignore the whole file. `nodes` are those that cloud-init gets to see. */
export function checkReadable(input: CloudConfig, nodes: readonly Node[]): void {
  const reject = (offset: number, what: string, hint: string): never =>
    refuse(input, offset, null, `has ${what} here, so cloud-init would ignore the whole file`, hint)

  const control = input.text.search(/(?![\t\n])\p{Cc}/u)
  if (control >= 0) reject(control, 'a control character', 'delete the character')
  const quote = 'put the value in quotes'
  const anchors = new Set<string>()
  let flowEnd = 0
  for (const node of nodes) {
    const at = startOf(node)
    if (isCollection(node) && node.flow) flowEnd = Math.max(flowEnd, node.range?.[1] ?? 0)
    if (plainSource(node).includes('\t')) reject(at, 'a tab', quote)
    if (at < flowEnd && /^:|\?/.test(plainSource(node))) {
      reject(at, 'a `?` or a leading `:` inside brackets', quote)
    }
    if (plainSource(node) === '=') reject(at, 'a single `=`', quote)
    if (!KNOWN_TAG.test(node.tag ?? '!')) reject(at, 'an unknown YAML tag', quote)
    if (isAlias(node) && !anchors.has(node.source)) reject(at, 'a YAML alias without an anchor', quote)
    if (node.anchor === undefined) continue
    if (anchors.has(node.anchor)) reject(at, 'a repeated YAML anchor', 'rename the anchor')
    anchors.add(node.anchor)
  }
}
