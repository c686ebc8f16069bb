/**
 * Parses a respelled document without building the whole syntax tree of a long list, such as the `items` of a `List`.
 * One placeholder item stands for the middle of such a list, which is parsed in batches when its items are read.
 */
import { setFlagsFromString } from 'node:v8'
import { Composer, type Document, isNode, isSeq, Parser, YAMLParseError, type YAMLSeq } from 'yaml'
import type { LongList } from '../../host/base/yaml/yaml-outline.ts'

const PARSE_OPTIONS = {
  schema: 'failsafe',
  resolveKnownTags: false,
  uniqueKeys: false,
  logLevel: 'error',
  // Accept a `#` comment with no space before it, as Kubernetes does. The parser's strict mode would reject it.
  strict: false,
} as const

/** From about this many batches, the trees that V8 would otherwise keep amount to tens of megabytes. */
const MANY_BATCHES = 256

export class BatchedDocument {
  readonly document: Document.Parsed
  readonly #text: string
  readonly #listsByPlaceholderOffset = new Map<number, LongList>()

  constructor(text: string, longLists: readonly LongList[]) {
    // If the first tree survives a collection, V8 allocates all later trees in the old generation, where they pile up.
    // This is no launcher option, because Node would then discard its code cache at the start of every command.
    if (longLists.some(({ boundaries }) => boundaries.length > MANY_BATCHES)) {
      setFlagsFromString('--no-allocation-site-pretenuring')
    }

    const chunks: string[] = []
    let copiedUpTo = 0
    for (const list of longLists) {
      const { column, boundaries } = list
      const [start = 0, end = 0] = [boundaries[0], boundaries.at(-1)]
      const [placeholder, margin] = column === null ? ['x,', ''] : ['- x', `\n${' '.repeat(column)}`]

      // The padding keeps the offsets of the text that follows.
      chunks.push(text.slice(copiedUpTo, start), placeholder.padEnd(end - start - margin.length), margin)
      copiedUpTo = end
      this.#listsByPlaceholderOffset.set(start + placeholder.indexOf('x'), list)
    }

    this.#text = text
    this.document = parseAt(0, chunks.join('') + text.slice(copiedUpTo))
  }

  /** Yields all items of a list. Call it once for each list. @throws YAMLParseError if a batch is invalid */
  *itemsOf(list: YAMLSeq): Generator<unknown> {
    for (const item of list.items) {
      const offset = (isNode(item) ? item.range?.[0] : undefined) ?? -1
      const longList = this.#listsByPlaceholderOffset.get(offset)
      // A batch can have a nested item at the same offset, so each placeholder is used only once.
      this.#listsByPlaceholderOffset.delete(offset)

      if (longList === undefined) yield item
      else yield* this.#batchedItems(longList)
    }
  }

  *#batchedItems({ column, boundaries }: LongList): Generator<unknown> {
    const [prefix, suffix] = column === null ? ['[', ']'] : [' '.repeat(column), '']

    for (const [index, end] of boundaries.slice(1).entries()) {
      const start = boundaries[index] ?? 0
      const { contents, errors } = parseAt(
        start - prefix.length,
        prefix + this.#text.slice(start, end) + suffix,
      )
      if (errors[0] !== undefined) throw errors[0]
      if (!isSeq(contents)) throw new YAMLParseError([start, end], 'UNEXPECTED_TOKEN', 'Expected a list')
      yield* contents.items
    }
  }
}

/** Like `parseDocument`, for a text that begins at `offset` of a longer one. */
function parseAt(offset: number, text: string): Document.Parsed {
  const parser = Object.assign(new Parser(), { offset })
  const [document, nextDocument] = new Composer(PARSE_OPTIONS).compose(
    parser.parse(text),
    true,
    offset + text.length,
  )
  if (document === undefined) throw new Error('the YAML parser returned no document')

  if (nextDocument !== undefined) {
    const [start, end] = nextDocument.range
    document.errors.push(
      new YAMLParseError([start, end], 'MULTIPLE_DOCS', 'Source contains multiple documents'),
    )
  }
  return document
}
