/**
 * Follows the maps and lists of a document while it is scanned. A syntax tree takes about a hundred times the size of
 * its text, so this refuses excessive input before any tree is built, and finds where a long list can be split.
 */

export interface YamlLimits {
  readonly depth: number
  /** How often the keys of one map may be repeated. */
  readonly repeatedKeys: number
}

/** The parser overflows the stack at not much more than this depth. Large CRDs are about 40 levels deep. */
export const INPUT_LIMITS: YamlLimits = { depth: 500, repeatedKeys: 1_000 }
/** A manifest that a cluster already has must stay readable, so only Kubernetes' own limit applies to it. */
export const STORED_LIMITS: YamlLimits = { depth: 10_000, repeatedKeys: Infinity }

const EXCESSES = {
  depth: { description: 'is nested too deeply', hint: 'put deeply nested data into a quoted string' },
  repeatedKeys: {
    description: `repeats keys more than ${INPUT_LIMITS.repeatedKeys} times in one map`,
    hint: 'remove the duplicate keys, or begin each item of a list with a dash',
  },
}

export class YamlLimitError extends Error {
  readonly hint: string
  /** The offset in the original document. */
  readonly offset: number

  constructor(limit: keyof YamlLimits, offset: number) {
    super(EXCESSES[limit].description)
    this.hint = EXCESSES[limit].hint
    this.offset = offset
  }
}

/** A list that is in no other list, and long enough to be parsed in batches. */
export interface LongList {
  /** The column of the dashes, or null for a list in brackets. */
  readonly column: number | null
  /** The offsets of items in the respelled document. Each batch extends from one offset to the next. */
  readonly boundaries: readonly number[]
}

/** A batch's syntax tree is small enough to be collected while it is still in the young generation. */
const BATCH_CHARACTERS = 1_024

interface OpenList {
  readonly kind: 'list'
  readonly column: number | null
  readonly boundaries: number[]
  lastBoundary: number
}

interface OpenMap {
  readonly kind: 'map'
  readonly column: number | null
  readonly keys: Set<string>
  repeatedKeys: number
}

/** The scanner's position. */
interface Cursor {
  originalOffset(): number
  respelledOffset(): number
}

export class Outline {
  readonly longLists: LongList[] = []
  readonly #limits: YamlLimits
  readonly #cursor: Cursor
  readonly #open: (OpenList | OpenMap)[] = []
  #outermostList: OpenList | null = null

  constructor(limits: YamlLimits, cursor: Cursor) {
    this.#limits = limits
    this.#cursor = cursor
  }

  /** Closes the block maps and lists that a token in this column ends. */
  blockToken(column: number, isDash: boolean): void {
    for (let top = this.#open.at(-1); top?.column != null; top = this.#open.at(-1)) {
      const endsList = top.kind === 'list' && top.column === column && !isDash
      if (top.column <= column && !endsList) return
      this.close()
    }
  }

  /** @param isSplittable whether only spaces precede the dash on its line */
  dash(column: number, isSplittable: boolean): void {
    const top = this.#open.at(-1)
    if (top?.kind !== 'list' || top.column !== column) this.open('list', column)
    else if (isSplittable) this.nextItem()
  }

  blockKey(column: number, key: string | null): void {
    if (this.#open.at(-1)?.column !== column) this.open('map', column)
    this.key(key)
  }

  open(kind: 'list' | 'map', column: number | null): void {
    if (this.#open.length >= this.#limits.depth)
      throw new YamlLimitError('depth', this.#cursor.originalOffset())

    if (kind === 'map') {
      this.#open.push({ kind, column, keys: new Set(), repeatedKeys: 0 })
      return
    }
    const list: OpenList = { kind, column, boundaries: [], lastBoundary: this.#cursor.respelledOffset() }
    this.#open.push(list)
    this.#outermostList ??= list
  }

  close(): void {
    if (this.#open.pop() === this.#outermostList) this.#outermostList = null
  }

  key(key: string | null): void {
    const map = this.#open.at(-1)
    if (map?.kind !== 'map' || key === null) return

    if (map.keys.has(key)) map.repeatedKeys += 1
    else map.keys.add(key)
    if (map.repeatedKeys > this.#limits.repeatedKeys) {
      throw new YamlLimitError('repeatedKeys', this.#cursor.originalOffset())
    }
  }

  nextItem(): void {
    const list = this.#outermostList
    const offset = this.#cursor.respelledOffset()
    if (list === null || list !== this.#open.at(-1) || offset - list.lastBoundary < BATCH_CHARACTERS) return

    list.lastBoundary = offset
    list.boundaries.push(offset)
    if (list.boundaries.length === 2) this.longLists.push(list)
  }
}
