/** Converts parsed YAML to the JSON value that Kubernetes and Helm get from it. */
import {
  isAlias,
  isMap,
  isNode,
  isPair,
  isScalar,
  isSeq,
  type Node,
  type Pair,
  type Scalar,
  type YAMLSeq,
} from 'yaml'
import { isRecord } from '../../host/base/files/json.ts'

/** Why a document has no JSON value. */
export class ValueError extends Error {
  readonly kind: 'unknown-anchor' | 'complex-key' | 'merge' | 'too-many-aliases'
  readonly offset: number

  constructor(kind: ValueError['kind'], node: unknown) {
    super(kind)
    this.kind = kind
    this.offset = offsetOf(node)
  }
}

/** A key whose value is lost, because the same key or a merge (`<<`) follows it in the map. */
export interface OverriddenKey {
  readonly key: string
  readonly offset: number
  readonly isByMerge: boolean
}

/** The most values that aliases may add to a document. go-yaml's limit is slightly lower. */
const ALIASED_VALUES_MAX = 1_500_000
/** A long string counts as several values, so that its aliases cannot expand to gigabytes. */
const CHARACTERS_PER_VALUE = 64
const TAG_PREFIX = 'tag:yaml.org,2002:'

const offsetOf = (node: unknown): number => (isNode(node) ? (node.range?.[0] ?? 0) : 0)

/** Converts one document that was parsed with the failsafe schema, in which every scalar is a string. */
export class ValueReader {
  readonly overriddenKeys: OverriddenKey[] = []
  /** Each anchor's value, and the number of values in it. */
  readonly #anchors = new Map<string, { readonly value: unknown; readonly size: number }>()
  readonly #maps = new WeakMap<Node, unknown>()
  readonly #itemsOf: (list: YAMLSeq) => Iterable<unknown>
  #literalValueCount = 0
  #aliasedValueCount = 0

  constructor(itemsOf: (list: YAMLSeq) => Iterable<unknown>) {
    this.#itemsOf = itemsOf
  }

  read(node: unknown): unknown {
    if (isAlias(node)) return this.#resolveAlias(node.source, node)

    const countBefore = this.#literalValueCount + this.#aliasedValueCount
    this.#literalValueCount +=
      1 + (isScalar(node) ? Math.floor((node.source?.length ?? 0) / CHARACTERS_PER_VALUE) : 0)
    const value = this.#readContent(node)
    const size = this.#literalValueCount + this.#aliasedValueCount - countBefore

    if (isNode(node) && node.anchor !== undefined) this.#anchors.set(node.anchor, { value, size })
    if (isMap(node)) this.#maps.set(node, value)
    return value
  }

  /** Returns the value of a map in the document that was read. */
  valueOfMap(node: Node): unknown {
    return this.#maps.get(node)
  }

  #readContent(node: unknown): unknown {
    if (isScalar(node)) return scalarValue(node)
    if (isSeq(node)) return Array.from(this.#itemsOf(node), (item) => this.read(item))
    if (isMap(node)) return this.#readMap(node.items)
    return isPair(node) ? this.#readMap([node]) : null
  }

  #resolveAlias(name: string, node: Node): unknown {
    const anchor = this.#anchors.get(name)
    if (anchor === undefined) throw new ValueError('unknown-anchor', node)

    this.#aliasedValueCount += anchor.size
    if (this.#aliasedValueCount > ALIASED_VALUES_MAX) throw new ValueError('too-many-aliases', node)
    return anchor.value
  }

  /** Unlike in other parsers, a merge also overrides the keys that precede it. */
  #readMap(pairs: readonly Pair[]): Record<string, unknown> {
    const entries = new Map<string, unknown>()
    const explicitKeys = new Set<string>()
    for (const pair of pairs) {
      const isByMerge = isMergeKey(pair.key)
      const newEntries = isByMerge
        ? this.#readMergedEntries(pair)
        : [[this.#readKey(pair.key), this.read(pair.value)] as const]
      for (const [key, value] of newEntries) {
        if (explicitKeys.has(key)) this.overriddenKeys.push({ key, offset: offsetOf(pair.key), isByMerge })
        if (!isByMerge) explicitKeys.add(key)
        entries.set(key, value)
      }
    }

    return Object.fromEntries(entries)
  }

  /** In a list of maps to merge, earlier maps take precedence. */
  #readMergedEntries({ key, value }: Pair): [string, unknown][] {
    const merged = this.read(value)
    const maps = isSeq(value) && Array.isArray(merged) ? merged.toReversed() : [merged]
    if (!maps.every(isRecord)) throw new ValueError('merge', key)
    return maps.flatMap((map) => Object.entries(map))
  }

  #readKey(node: unknown): string {
    const key = this.read(node)
    if (typeof key === 'object' && key !== null) throw new ValueError('complex-key', node)

    const isFloat = typeof key === 'number' && !(isScalar(node) && parseInteger(String(node.source)) !== null)
    return isFloat && !(isAlias(node) && Number.isInteger(key)) ? formatFloatKey(key) : String(key ?? '')
  }
}

const isMergeKey = (key: unknown): boolean =>
  isScalar(key) && key.source === '<<' && (key.tag === `${TAG_PREFIX}merge` || isUntaggedPlain(key))

const isUntaggedPlain = ({ tag, type }: Scalar): boolean => tag === undefined && type === 'PLAIN'

function scalarValue(scalar: Scalar): unknown {
  const text = scalar.source ?? ''
  const type = scalar.tag?.replace(TAG_PREFIX, '!!')
  if (type === '!!binary') return Buffer.from(text, 'base64').toString()
  const isTyped = isUntaggedPlain(scalar) || /^!!(bool|int|float|null)$/.test(type ?? '')
  return isTyped ? typedValue(text) : text
}

function typedValue(text: string): unknown {
  if (/^(~|null|Null|NULL)?$/.test(text)) return null
  if (/^(y|Y|yes|Yes|YES|true|True|TRUE|on|On|ON)$/.test(text)) return true
  if (/^(n|N|no|No|NO|false|False|FALSE|off|Off|OFF)$/.test(text)) return false
  return parseInteger(text) ?? parseFloatValue(text) ?? text
}

/** Reads an integer of at most 64 bits. Underscores are ignored, and a leading zero means octal. */
function parseInteger(text: string): number | null {
  const digits = text.startsWith('_') ? '' : text.replaceAll('_', '').toLowerCase()
  const [, sign, body] = /^([-+]?)(0x[\da-f]+|0b[01]+|0o[0-7]+|0[0-7]*|[1-9]\d*)$/.exec(digits) ?? []
  if (body === undefined || body.length > 80) return null

  const magnitude = BigInt(body.replace(/^0(?=\d)/, '0o'))
  const limit = sign === '' ? 2n ** 64n - 1n : 2n ** 63n - (sign === '+' ? 1n : 0n)
  return magnitude > limit ? null : Number(sign === '-' ? -magnitude : magnitude)
}

function parseFloatValue(text: string): number | null {
  // After a leading dot, an underscore counts only between digits.
  const digits = text.replace(text.startsWith('.') ? /(?<=\d)_(?=\d)/g : /(?!^)_/g, '')
  if (!/^[-+]?(\.\d+|\d+(\.\d*)?)(e[-+]?\d+)?$/i.test(digits)) return null
  return Number.isFinite(Number(digits)) ? Number(digits) : null
}

/** Formats a number as Go does: the shortest text of a 32-bit float, with an exponent if it is very small or large. */
function formatFloatKey(number: number): string {
  const float32 = Math.fround(number)
  if (!Number.isFinite(float32)) return float32 > 0 ? '.inf' : '-.inf'

  const candidates = Array.from({ length: 9 }, (_, decimals) => float32.toExponential(decimals))
  const shortest = candidates.find((candidate) => Math.fround(Number(candidate)) === float32) ?? ''
  const exponent = Number(shortest.split('e')[1])
  return exponent < -4 || exponent >= 6 ? shortest.replace(/(?<=e[-+])\d$/, '0$&') : String(Number(shortest))
}
