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
import { findYamlExcess } from '../../host/base/yaml/yaml-respelling.ts'
import { ConfigError } from '../config-error.ts'
import {
  findPasteArtifact,
  type PasteArtifact,
  UNICODE_SPACE,
  unusualSpaceAt,
} from '../reading/pasted-text.ts'
import { unsupportedUserDataFormat } from '../reading/user-data-forms.ts'
import { yamlErrorDetail } from '../reading/yaml-errors.ts'
import { hasPlaceholder, maskMatches, PLACEHOLDER, STATEMENT_LINE, VALUE_LINE } from './placeholders.ts'

export interface CloudConfig {
  readonly file: string
  readonly text: string
  readonly document: Document
}

export const nodeStart = (node: Node): number => node.range?.[0] ?? 0
export const lineAtOffset = (text: string, offset: number): number => text.slice(0, offset).split('\n').length

export function refuseUserData(
  { file, text }: Pick<CloudConfig, 'file' | 'text'>,
  offset: number,
  key: string | null,
  message: string,
  hint: string,
): never {
  throw new ConfigError([{ file, line: lineAtOffset(text, offset), key, message, hint }])
}

export function listNodes(root: Document | Node): Node[] {
  const nodes: Node[] = []
  visit(root, { Node: (_, node) => void nodes.push(node) })
  return nodes
}

/** Matches an unquoted value in which a Unicode space stands for the indentation, or follows a `-` or a key. */
const PASTED_START = new RegExp(`^(-|[\\w-]+:)?${UNICODE_SPACE.source}`)

const plainSource = (node: Node): string =>
  isScalar(node) && node.type === 'PLAIN' ? (node.source ?? '') : ''

export function parseCloudConfig(file: string, text: string): CloudConfig {
  const excess = findYamlExcess(text)
  if (excess !== null) refuseUserData({ file, text }, excess.offset, null, excess.message, excess.hint)

  const input: CloudConfig = { file, ...parseLikePyYaml(text) }
  // A no-break space can leave the YAML valid, and silently become part of a key or a value.
  const pastedNode = listNodes(input.document).find((node) => PASTED_START.test(plainSource(node)))
  if (pastedNode !== undefined) refusePasted(input, unusualSpaceAt(nodeStart(pastedNode)))

  const [error] = input.document.errors
  if (error === undefined) return input

  const [offset] = error.pos
  if (error.code === 'MULTIPLE_DOCS') {
    // Ignore the further documents if they have only separators, comments and blank lines.
    if (!/^(?! *(--- *)?(#.*)?$)/m.test(input.text.slice(offset))) {
      return { ...input, ...parseLikePyYaml(input.text.slice(0, offset)) }
    }
    refuseUserData(
      input,
      offset,
      null,
      'contains more than one YAML document',
      'remove the `---` between the keys',
    )
  }

  const artifact = findPasteArtifact(text)
  if (artifact !== null) refusePasted(input, artifact)

  const hint = `check indentation, quotes and brackets at this line${hasPlaceholder(text) ? ', or fill in the template first' : ''}`
  const unsupportedFormat = /^Content-Type:/im.test(text) ? unsupportedUserDataFormat(text) : null
  return refuseUserData(
    input,
    offset,
    null,
    ...(unsupportedFormat ?? ([`is not valid YAML here${yamlErrorDetail(error)}`, hint] as const)),
  )
}

function refusePasted(input: CloudConfig, { offset, description, hint }: PasteArtifact): never {
  refuseUserData(input, offset, null, `has ${description} here`, hint)
}

/** Parses the text with its placeholders masked. The returned text has spaces instead of tabs between tokens. */
function parseLikePyYaml(original: string): Pick<CloudConfig, 'text' | 'document'> {
  const parseMasked = (lines: string): Pick<CloudConfig, 'text' | 'document'> => {
    const maskedCopy = joinContinuations(maskMatches(lines, PLACEHOLDER, 'x'))
    const document = parseDocument(maskedCopy, { uniqueKeys: false, prettyErrors: false, logLevel: 'error' })
    document.errors = document.errors.filter(
      ({ message }) => !message.startsWith('Comments must be separated'),
    )

    // PyYAML accepts no tab between tokens, as in JSON that is indented with tabs.
    const characters = original.split('')
    for (const { type, start, end } of lexTokens(maskedCopy)) {
      for (let index = start; type === 'space' && index < end; index++) {
        if (characters[index] === '\t') characters[index] = ' '
      }
    }
    return { text: characters.join(''), document }
  }

  const lines = maskMatches(original.replace(/[\u2028\u2029]/g, '\n'), STATEMENT_LINE, '\n')
  const parsed = parseMasked(lines)
  // A placeholder on a line of its own stands for either a value or whole entries.
  return parsed.document.errors.length === 0 ? parsed : parseMasked(maskMatches(lines, VALUE_LINE, '\n'))
}

interface Token {
  readonly type: string
  readonly start: number
  readonly end: number
}

/** Yields the YAML tokens with their offsets. Some tokens of the lexer are only markers, and cover no text. */
function* lexTokens(text: string): Generator<Token> {
  let start = 0
  let type = ''
  for (const source of new Lexer().lex(text)) {
    type = type === 'scalar' ? 'text' : (CST.tokenType(source) ?? '')
    const end = ['scalar', 'doc-mode', 'flow-error-end'].includes(type) ? start : start + source.length
    yield { type, start, end }
    start = end
  }
}

/** Returns 1 for an opening bracket, -1 for a closing bracket, and 0 for any other type of token. */
function depthChange(type: string): number {
  if (!/^flow-(map|seq)-/.test(type)) return 0
  return type.endsWith('start') ? 1 : -1
}

/** Puts quoted and bracketed values on one line, because PyYAML lets them continue at any indentation. */
function joinContinuations(original: string): string {
  let text = original
  for (let checkedUpTo = 0, isChanged = true; isChanged;) {
    isChanged = false
    for (const { type, start } of lexTokens(text)) {
      if (start < checkedUpTo || !(type.endsWith('quoted-scalar') || depthChange(type) > 0)) continue
      const value = firstValueOnOneLine(text.slice(start))
      if (value === null) return text
      checkedUpTo = start + value.length
      isChanged = !text.startsWith(value, start)
      if (!isChanged) continue
      text = text.slice(0, start) + value + text.slice(checkedUpTo)
      break
    }
  }
  return text
}

/** At the start of a document, the YAML library accepts any indentation too. Returns null if a bracket stays open. */
function firstValueOnOneLine(text: string): string | null {
  let value = ''
  let depth = 0
  for (const { type, start, end } of lexTokens(text)) {
    value += maskMatches(text.slice(start, end), type === 'comment' ? /.+/g : /\n/g, ' ')
    depth += depthChange(type)
    if (depth === 0 && end > 0) return value
  }
  return null
}

const KNOWN_TAG =
  /^(!|tag:yaml\.org,2002:(binary|bool|float|int|map|merge|null|omap|pairs|seq|set|str|timestamp|python\/unicode))$/

/** Refuses YAML for which cloud-init would ignore the whole file. `nodes` are those that cloud-init gets to see. */
export function checkCloudInitCanRead(input: CloudConfig, nodes: readonly Node[]): void {
  const reject = (offset: number, flaw: string, hint: string): never =>
    refuseUserData(input, offset, null, `has ${flaw} here, so cloud-init would ignore the whole file`, hint)

  const controlOffset = input.text.search(/(?![\t\n])\p{Cc}/u)
  if (controlOffset >= 0) reject(controlOffset, 'a control character', 'delete the character')

  const quoteHint = 'put the value in quotes'
  const anchors = new Set<string>()
  let flowEnd = 0
  for (const node of nodes) {
    const nodeOffset = nodeStart(node)
    if (isCollection(node) && node.flow) flowEnd = Math.max(flowEnd, node.range?.[1] ?? 0)
    if (plainSource(node).includes('\t')) reject(nodeOffset, 'a tab', quoteHint)
    if (nodeOffset < flowEnd && /^:|\?/.test(plainSource(node))) {
      reject(nodeOffset, 'a `?` or a leading `:` inside brackets', quoteHint)
    }
    if (plainSource(node) === '=') reject(nodeOffset, 'a single `=`', quoteHint)
    if (!KNOWN_TAG.test(node.tag ?? '!')) reject(nodeOffset, 'an unknown YAML tag', quoteHint)
    if (isAlias(node) && !anchors.has(node.source)) {
      reject(nodeOffset, 'a YAML alias without an anchor', quoteHint)
    }
    if (node.anchor === undefined) continue
    if (anchors.has(node.anchor)) reject(nodeOffset, 'a repeated YAML anchor', 'rename the anchor')
    anchors.add(node.anchor)
  }
}
