/**
 * Keeps what a plain object loses of a YAML file: the order of keys such as `2048`, and the spelling of inline values.
 */
import { parseDocument, visit } from 'yaml'
import { removePasteArtifacts } from './document.ts'

export type KeyPath = readonly (string | number)[]

/** A scalar without quotes that may be a number, a boolean or null. Helm and muster disagree on some, such as `yes`. */
class UnquotedScalar {
  readonly spelling: string

  constructor(spelling: string) {
    this.spelling = spelling
  }
}

export class WrittenYaml {
  readonly #root: unknown

  /** `text` must be valid, with a bounded number of aliases. */
  constructor(text: string) {
    const document = parseDocument(removePasteArtifacts(text), { merge: true, logLevel: 'silent' })
    visit(document, {
      Scalar(role, scalar) {
        const spelling = scalar.source ?? ''
        if (scalar.type !== 'PLAIN' || scalar.tag !== undefined || !/^(-?[\w.+~][\w.+-]*)?$/.test(spelling)) {
          return
        }
        scalar.value = role === 'key' ? spelling : new UnquotedScalar(spelling || 'null')
      },
    })
    this.#root = document.toJS({ mapAsMap: true, maxAliasCount: -1 })
  }

  keysAt(path: KeyPath): string[] {
    const value = this.#valueAt(path)
    return value instanceof Map ? [...value.keys()].map(String) : []
  }

  /** Returns the value as one line of YAML, with its aliases resolved. */
  textAt(path: KeyPath): string {
    return toFlowYaml(this.#valueAt(path))
  }

  /** Returns the path of a list's item. A single value may stand for a list with one item. */
  itemPath(path: KeyPath, index: number): KeyPath {
    return Array.isArray(this.#valueAt(path)) ? [...path, index] : path
  }

  #valueAt(path: KeyPath): unknown {
    let value = this.#root
    for (const step of path) {
      if (value instanceof Map) value = value.get(step)
      else value = Array.isArray(value) ? value[Number(step)] : undefined
    }
    return value
  }
}

function toFlowYaml(value: unknown): string {
  if (value instanceof UnquotedScalar) return value.spelling
  if (Array.isArray(value)) return `[${value.map(toFlowYaml).join(', ')}]`
  if (!(value instanceof Map)) return JSON.stringify(value ?? null)
  return `{${[...value].map(([key, child]) => `${toFlowYaml(key)}: ${toFlowYaml(child)}`).join(', ')}}`
}
