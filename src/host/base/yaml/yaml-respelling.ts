/**
 * Kubernetes and Helm parse YAML 1.1 with go-yaml, while the `yaml` package follows YAML 1.2. This file splits a
 * document into tokens by go-yaml's rules, and respells each token that the package would refuse or read differently.
 * The result is only parsed: the cluster gets the user's own text.
 */
import { INPUT_LIMITS, type LongList, Outline, YamlLimitError, type YamlLimits } from './yaml-outline.ts'

export interface Respelling {
  readonly text: string
  /** Converts an offset in `text` to the offset in the original document. */
  originalOffset(offset: number): number
  /** The first mistake of each kind that the `yaml` package would not report. */
  readonly mistakes: readonly Mistake[]
  readonly longLists: readonly LongList[]
}

interface Mistake {
  readonly offset: number
  readonly description: string
  readonly effect: string
  readonly hint: string
}

interface Edit {
  readonly start: number
  readonly end: number
  readonly text: string
  /** The offset in the respelled document at which `text` ends. */
  readonly respelledEnd: number
}

/** YAML 1.1 also ends a line at NEL, and at the Unicode line and paragraph separators. */
const OTHER_BREAKS = /[\u0085\u2028\u2029]/g
const CONTROL_CHARACTER = /[^\t\n\r\u0020-\u007E\u0085\u00A0-\uFFFD]/
/** Limits how far a line is indented, so that a deeply nested document cannot grow without bounds. */
const INDENT_MAX = 200

const SPACES_AND_COMMENTS = /(?:[ \t\n]+|#[^\n]*|(?<=^|\n)\uFEFF)*/y
const BLOCK_INDICATOR = /[-?:](?=[ \t\n]|$)/y
const QUOTED = /"[^"\\]*(?:\\[\s\S][^"\\]*)*"?|'[^']*(?:''[^']*)*'?/y
/** An escaped line break includes the empty lines after it. */
const ESCAPE = /\\\n(?:[ \t]*\n)*|\\[^\n]/g
const ANCHOR_OR_ALIAS = /[&*][^ \t\n,[\]{}:]*/y
const TAG = /![^ \t\n]*/y
const BLOCK_SCALAR_HEADER = /[|>][^\n]*/y
const VALID_HEADER = /^([|>](?:[-+][1-9]?|[1-9][-+]?)?)[ \t]*(?:#|$)/
const SPACES = /[ \n]*/y
/** What a word processor makes of a quoted value or of a list item. */
const TYPOGRAPHIC = /^[\u2018-\u201F].*[\u2018-\u201F]$|^[\u2013\u2014\u2212] /
const BLANKS = /[ \t\n]*/y
/** Each finds the end of one line of a plain scalar, outside and inside brackets. */
const BLOCK_PLAIN_END = /:(?=[ \t\n]|$)|(?<=[ \t])#|\n|$/g
const FLOW_PLAIN_END = /:(?=[ \t\n]|$)|(?<=[ \t])#|[\n,[\]{}]|$/g

/** @throws YamlLimitError */
export function respellAsYaml12(original: string, limits: YamlLimits): Respelling {
  const { text, edits, mistakes, longLists } = new Scanner(original, limits).scan()
  const chunks: string[] = []
  let copiedUpTo = 0
  for (const edit of edits) {
    chunks.push(text.slice(copiedUpTo, edit.start), edit.text)
    copiedUpTo = edit.end
  }

  const originalOffset = offsetConverter(edits)
  return { text: chunks.join('') + text.slice(copiedUpTo), originalOffset, mistakes, longLists }
}

/** Checks YAML or JSON text against the limits for input, in much less time and memory than parsing it takes. */
export function findYamlExcess(text: string): YamlLimitError | null {
  try {
    new Scanner(text, INPUT_LIMITS).scan()
    return null
  } catch (error) {
    if (error instanceof YamlLimitError) return error
    throw error
  }
}

const offsetConverter =
  (edits: readonly Edit[]) =>
  (offset: number): number => {
    // A binary search for the first edit that ends after the offset.
    let [low, high] = [0, edits.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (offset < (edits[middle]?.respelledEnd ?? 0)) high = middle
      else low = middle + 1
    }

    const { end = 0, respelledEnd = 0 } = edits[low - 1] ?? {}
    return Math.min(edits[low]?.start ?? Infinity, offset - (respelledEnd - end))
  }

class Scanner {
  readonly #original: string
  /** The document with only line feeds as line breaks. It has the same offsets as the original. */
  readonly #text: string
  readonly #edits: Edit[] = []
  readonly #mistakes: Mistake[] = []
  /** The columns of the enclosing block maps and lists. */
  readonly #indents: number[] = []
  readonly #outline: Outline
  #position = 0
  /** How much longer the respelled text is than the original, up to the position. */
  #growth = 0
  #lineStart = 0
  /** The number of open brackets. */
  #flowDepth = 0
  /** The column of the token on this line that a colon would make a key. */
  #keyColumn: number | null = null
  /** The last value token, which a colon would make a key. */
  #lastValue: string | null = null

  constructor(original: string, limits: YamlLimits) {
    this.#original = original
    this.#text = original.replace(OTHER_BREAKS, '\n')
    this.#outline = new Outline(limits, {
      originalOffset: () => this.#position,
      respelledOffset: () => this.#position + this.#growth,
    })
  }

  scan(): Omit<Respelling, 'originalOffset'> & { readonly edits: readonly Edit[] } {
    const controlOffset = this.#text.search(CONTROL_CHARACTER)
    if (controlOffset >= 0) {
      this.#reject(
        controlOffset,
        'a control character',
        'delete it, or write it as an escape such as "\\x1b"',
      )
    }

    for (this.#skipSpaces(); this.#position < this.#text.length; this.#skipSpaces()) {
      if (this.#flowDepth > 0) this.#scanFlowToken()
      else this.#scanBlockToken()
    }
    return {
      text: this.#text,
      edits: this.#edits,
      mistakes: this.#mistakes,
      longLists: this.#outline.longLists,
    }
  }

  get #indent(): number {
    return this.#indents.at(-1) ?? -1
  }

  /** The spaces that make a line part of the current block map or list. go-yaml does not require them. */
  get #margin(): string {
    return ' '.repeat(Math.min(this.#indent + 1, INDENT_MAX))
  }

  #scanBlockToken(): void {
    const column = this.#position - this.#lineStart
    while (this.#indent > column) this.#indents.pop()

    const character = this.#text.charAt(this.#position)
    const indicator = this.#peek(BLOCK_INDICATOR)
    this.#outline.blockToken(column, indicator === '-')

    if (indicator !== '') {
      const start = character === ':' ? (this.#keyColumn ?? column) : column
      if (start > this.#indent) this.#indents.push(start)
      if (indicator === '-') this.#outline.dash(column, this.#peek(SPACES, this.#lineStart).length === column)
      else this.#outline.blockKey(start, indicator === ':' ? this.#lastValue : null)
      this.#keyColumn = null
      this.#consume(character)
    } else if (character === '|' || character === '>') {
      this.#scanBlockScalar(column)
    } else {
      this.#keyColumn ??= column
      this.#scanValueToken()
    }
  }

  #scanFlowToken(): void {
    const character = this.#text.charAt(this.#position)
    // Inside brackets, these two are indicators even without a space after them.
    if (character === '?' || character === ':') {
      if (character === ':') this.#outline.key(this.#lastValue)
      const hasSpace = this.#text.charAt(this.#position + 1) === ' '
      this.#consume(character, hasSpace ? character : `${character} `)
    } else if (character === ',') {
      this.#consume(character)
      this.#outline.nextItem()
    } else if (character === ']' || character === '}') {
      this.#flowDepth -= 1
      this.#outline.close()
      this.#consume(character)
    } else {
      this.#scanValueToken()
    }
  }

  #scanValueToken(): void {
    const start = this.#position
    const character = this.#text.charAt(start)
    if (character === '[' || character === '{') {
      this.#flowDepth += 1
      this.#outline.open(character === '[' ? 'list' : 'map', null)
      this.#consume(character)
    } else if (character === '"' || character === "'") {
      this.#scanQuotedScalar()
    } else if (character === '&' || character === '*') {
      this.#scanAnchorOrAlias()
    } else if (character === '!') {
      this.#scanTag()
    } else {
      this.#scanPlainScalar()
    }
    this.#lastValue = this.#text.slice(start, this.#position)
  }

  #skipSpaces(): void {
    const spaces = this.#peek(SPACES_AND_COMMENTS)
    if (spaces === '' || spaces === ' ') {
      this.#position += spaces.length
      return
    }

    const isInFlow = this.#flowDepth > 0
    const tabOffset = isInFlow ? -1 : spaces.search(/(?<=\n)\t+[^\t\n]|(?<=\n)\t+$/)
    if (tabOffset >= 0) {
      this.#reject(this.#position + tabOffset, 'a tab at the start of a line', 'indent with spaces')
    }
    // The `yaml` package is stricter about the indentation of comments, and about tabs between tokens.
    const uncommented = spaces.replace(/#[^\n]*|\uFEFF/g, '')
    const normalizedSpaces = uncommented.replace(/^[^\n]+/, (line) => line.replaceAll('\t', ' '))
    this.#consume(spaces, isInFlow ? this.#indented(normalizedSpaces) : normalizedSpaces)
  }

  #scanQuotedScalar(): void {
    const token = this.#peek(QUOTED)
    const tokenWithSeparators = this.#withSeparators(token)
    const unescaped = tokenWithSeparators.startsWith('"')
      ? tokenWithSeparators.replace(ESCAPE, (sequence) => this.#respellEscape(sequence))
      : tokenWithSeparators
    this.#consume(token, this.#indented(unescaped))
  }

  /** A line or paragraph separator stays in a value, but swallows the spaces around it like a line break. */
  #withSeparators(token: string): string {
    const original = this.#original.slice(this.#position, this.#position + token.length)
    if (original === token) return token
    return original
      .replaceAll('\u0085', '\n')
      .split(/([\u2028\u2029])/)
      .map((segment) => segment.replace(/^[ \t]+|(?<![ \t])[ \t]+$/g, ''))
      .join('')
  }

  #respellEscape(sequence: string): string {
    if (sequence.includes('\n')) return `${'\\n'.repeat(sequence.split('\n').length - 2)}\\\n`
    if (sequence === '\\/') this.#reject(this.#position, 'the escape \\/', 'write a plain slash')
    return sequence === "\\'" ? "'" : sequence
  }

  #scanAnchorOrAlias(): void {
    const token = this.#peek(ANCHOR_OR_ALIAS)
    if (!/^.[\w-]*$/.test(token)) {
      this.#reject(this.#position, 'an anchor with a special character', 'use only letters, digits, _ and -')
    }
    this.#consume(token, this.#text.charAt(this.#position + token.length) === ':' ? `${token} ` : token)
  }

  /** In YAML 1.1, a tag may contain commas, brackets and further exclamation marks. */
  #scanTag(): void {
    const token = this.#peek(TAG)
    this.#consume(token, token.startsWith('!<') ? token : token.replace(/[,[\]]|(?<=..)!/g, '_'))
  }

  #scanPlainScalar(): void {
    const token = this.#text.slice(this.#position, this.#plainScalarEnd())
    const isInFlow = this.#flowDepth > 0
    if (isInFlow && token.includes('?')) {
      this.#reject(
        this.#position,
        'a question mark in an unquoted value inside brackets',
        'put the value in quotes',
      )
    }

    if (TYPOGRAPHIC.test(token)) {
      this.#warn({
        offset: this.#position,
        description: 'a typographic quotation mark or dash',
        effect: 'which becomes part of the value',
        hint: 'retype it as a plain " or -, or put the whole value in plain quotes',
      })
    }

    const tokenWithSeparators = this.#withSeparators(token)
    // Before a comma or a bracket, YAML 1.2 takes a lone dash for a list item, and a colon for the end of a key.
    const isAmbiguous = token === '-' || token.endsWith(':') || tokenWithSeparators !== token
    const spelling = isAmbiguous ? `'${tokenWithSeparators.replaceAll("'", "''")}'` : token
    this.#consume(token, isInFlow ? this.#indented(spelling) : spelling)
  }

  #plainScalarEnd(): number {
    const lineEnd = this.#flowDepth > 0 ? FLOW_PLAIN_END : BLOCK_PLAIN_END
    let end = this.#position + 1
    for (let start = this.#position; ;) {
      lineEnd.lastIndex = start
      const stop = lineEnd.exec(this.#text)?.index ?? this.#text.length
      let trimmedEnd = stop
      while (trimmedEnd > start && ' \t'.includes(this.#text.charAt(trimmedEnd - 1))) trimmedEnd -= 1
      if (trimmedEnd > start) end = trimmedEnd
      if (this.#text.charAt(stop) !== '\n') return end

      const blanks = this.#peek(BLANKS, stop)
      start = stop + blanks.length
      const column = blanks.length - blanks.lastIndexOf('\n') - 1
      if (this.#text.charAt(start) === '#' || (this.#flowDepth === 0 && column <= this.#indent)) return end
    }
  }

  /** Respells a block scalar as a quoted one, because the parsers disagree about lines that have only spaces. */
  #scanBlockScalar(column: number): void {
    const header = this.#peek(BLOCK_SCALAR_HEADER)
    const indicators = VALID_HEADER.exec(header)?.[1]
    if (indicators === undefined) {
      this.#consume(header)
      return
    }

    const start = this.#position + header.length + 1
    const explicitIndent = Number(/\d/.exec(indicators)?.[0] ?? 0)
    const leadingBlanks = this.#peek(SPACES, start).split('\n')
    const detectedIndent = leadingBlanks.reduce(
      (longest, { length }) => Math.max(longest, length),
      this.#indent + 1,
    )
    const indent =
      explicitIndent > 0 ? Math.max(this.#indent, 0) + explicitIndent : Math.max(detectedIndent, 1)

    const lastBreak = new RegExp(`\\n(?! {${indent}}| *\\n)|$`, 'g')
    lastBreak.lastIndex = start - 1
    const token = this.#text.slice(this.#position, lastBreak.exec(this.#text)?.index)
    const lines = token
      .split('\n')
      .slice(1)
      .map((line) => line.slice(indent))

    const margin = column <= this.#indent ? ' ' : ''
    this.#consume(token, margin + JSON.stringify(blockText(lines, indicators)))
  }

  #indented(token: string): string {
    return token.replaceAll('\n', `\n${this.#margin}`)
  }

  #peek(pattern: RegExp, position = this.#position): string {
    pattern.lastIndex = position
    return pattern.exec(this.#text)?.[0] ?? ''
  }

  /** Moves past the token, and records its new spelling. */
  #consume(token: string, spelling = token): void {
    const start = this.#position
    this.#position += token.length
    if (spelling !== token) {
      this.#growth += spelling.length - token.length
      const end = this.#position
      this.#edits.push({ start, end, text: spelling, respelledEnd: end + this.#growth })
    }

    const lastBreak = token.lastIndexOf('\n')
    if (lastBreak < 0) return
    this.#lineStart = start + lastBreak + 1
    this.#keyColumn = null
  }

  /** Records text that go-yaml rejects. This is only a warning, and scanning continues. */
  #reject(offset: number, description: string, hint: string): void {
    this.#warn({ offset, description, effect: 'which Kubernetes and Helm reject', hint })
  }

  #warn(mistake: Mistake): void {
    if (!this.#mistakes.some(({ description }) => description === mistake.description)) {
      this.#mistakes.push(mistake)
    }
  }
}

/** Joins the unindented lines of a block scalar. `indicators` is its header, such as `>-`. */
function blockText(lines: readonly string[], indicators: string): string {
  const contentLineCount = lines.findLastIndex((line) => line !== '') + 1
  const literal = lines.slice(0, contentLineCount).join('\n')
  // Folding joins two lines of text, or drops one of the line breaks between them. Indented lines are not folded.
  const text = indicators.startsWith('>')
    ? literal.replace(
        /(?<=^|\n)([^ \t\n][^\n]*)\n(\n*)(?=[^ \t\n])/g,
        (_, line, breaks) => line + (breaks || ' '),
      )
    : literal

  if (indicators.includes('-')) return text
  const terminatedText = contentLineCount === 0 ? '' : `${text}\n`
  return indicators.includes('+')
    ? terminatedText + '\n'.repeat(lines.length - contentLineCount)
    : terminatedText
}
