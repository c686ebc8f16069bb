/** Merges the Kairos blocks of all files as Kairos does: maps by key, lists concatenated, later scalars winning. */
import type { HostProblem, ProblemCode } from '../../core/base/problem.ts'
import { isRecord } from '../../host/base/files/json.ts'
import {
  type ConfigIssue,
  type ConfigLocation,
  keyText,
  locationText,
  REPORTED_KEYS_MAX,
  shown,
} from '../config-error.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { type Suggestion, suggestion } from '../reading/suggestion.ts'
import { numberOf } from '../reading/values.ts'
import { emptyDraft, isEmptyOrFalse, KAIROS_BLOCKS, KAIROS_SYNONYMS, KAIROS_TABLE } from './kairos.ts'
import type { KairosDraft } from './types.ts'

interface LocatedValue {
  readonly value: unknown
  readonly place: ConfigLocation
}

export interface KairosReading {
  readonly draft: KairosDraft
  readonly warnings: readonly HostProblem[]
  /** The Kairos keys that are set to a value other than false or empty. */
  readonly given: readonly string[]
  place(key: string): ConfigLocation
  isFaulty(key: string): boolean
  hasWarning(key: string): boolean
  /** Returns the location of an unknown key that is probably a misspelling of `key`. */
  meant(key: string): ConfigLocation | null
}

/**
 * Translates the Kairos blocks to muster settings. A Kairos key is skipped if the equivalent key under `muster:` is
 * set, which the `named` callback reports.
 */
export function readKairosBlocks(
  documents: readonly ConfigDocument[],
  named: (musterKey: string) => boolean,
  errors: ConfigIssue[],
): KairosReading {
  const warnings: HostProblem[] = []
  const warnedPlaces = new Set<string>()

  const warn = (place: ConfigLocation, code: ProblemCode, message: string, hint: string): void => {
    warnedPlaces.add(locationText(place))
    warnings.push({ code, severity: 'warning', message: `${locationText(place)}: ${message}`, hint })
  }

  const before = errors.length
  const given = new Map<string, LocatedValue>()
  const unknown: { readonly place: ConfigLocation; readonly meant: string | undefined }[] = []
  let hasP2p = false
  // Read only cloud-config files, because Kairos blocks in other files have already been reported as errors.
  for (const document of documents.filter(({ isCloudConfig }) => isCloudConfig)) {
    const blocks = document.topKeys().filter((key) => KAIROS_BLOCKS.includes(key))
    for (const block of new Set(blocks)) {
      hasP2p ||= block === 'p2p'
      const collect = new Collector(document, given, errors, (place, name, { hint, meant }) => {
        unknown.push({ place, meant })
        warn(place, 'config.ignored', `${name} is not a Kairos key and is ignored`, hint)
      })
      collect.section(document.block(block, errors), [block])
      if (collect.passedOver > 0) {
        const message = `has ${collect.passedOver} more keys that are not Kairos keys`
        warn(document.place([block]), 'config.ignored', message, 'check that you specified the correct file')
      }
    }
  }
  const draft = emptyDraft()
  for (const entry of KAIROS_TABLE) {
    const { key, becomes } = entry
    const found = given.get(key)
    if (found === undefined && !(hasP2p && key.startsWith('p2p.'))) continue
    if (becomes !== null && named(becomes)) continue
    const place = found?.place ?? { file: null, line: null, key }
    if (entry.isIdle?.(draft)) {
      if (!isEmptyOrFalse(found?.value)) {
        warn(place, 'config.ignored', 'is ignored, as in Kairos', 'set k3s-agent.enabled to true')
      }
      continue
    }
    // Treat an empty string as unset, as Kairos does.
    const isSet = found !== undefined && found.value !== ''
    const message = isSet ? entry.validate(found.value) : null
    if (message !== null) {
      errors.push({ ...place, message, hint: 'see the Kairos documentation for this key' })
    }
    const value = isSet && message === null ? found.value : undefined
    entry.take(value, draft, (code, text, hint) => warn(place, code, text, hint))
  }
  countMasters(draft, given)
  const placeOf = (key: string): ConfigLocation => given.get(key)?.place ?? { file: null, line: null, key }
  return {
    draft,
    warnings,
    given: KAIROS_TABLE.map(({ key }) => key).filter((key) => !isEmptyOrFalse(given.get(key)?.value)),
    place: placeOf,
    hasWarning: (key) => warnedPlaces.has(locationText(placeOf(key))),
    isFaulty: (key) =>
      errors.slice(before).some((error) => error.key !== null && `${key}.`.startsWith(`${error.key}.`)),
    meant: (key) => unknown.find(({ meant }) => meant === key)?.place ?? null,
  }
}

/**
 * Raises `expect`, the number of machines that muster waits for before it forms a cluster, to at least `master_nodes` +
 * 1. Kairos waits for that many machines, because its `master_nodes` setting does not count the first server.
 */
function countMasters(draft: KairosDraft, given: ReadonlyMap<string, LocatedValue>): void {
  const masters = numberOf(given.get('p2p.auto.ha.master_nodes')?.value)
  if (draft.expect === null || typeof masters !== 'number') return
  if (draft.servers === 1 || masters < draft.expect.count) return
  draft.expect = { count: masters + 1, isFrom: 'master_nodes' }
}

function mergeValues(under: unknown, over: unknown): unknown {
  if (Array.isArray(under) && Array.isArray(over)) {
    const before = new Set<unknown>(under)
    return [...under, ...over.filter((item) => !before.has(item))]
  }
  if (!isRecord(under) || !isRecord(over)) return over
  const keys = [...new Set([...Object.keys(under), ...Object.keys(over)])]
  return Object.fromEntries(
    keys.map((key) => [key, key in over ? mergeValues(under[key], over[key]) : under[key]]),
  )
}

class Collector {
  readonly #document: ConfigDocument
  readonly #given: Map<string, LocatedValue>
  readonly #errors: ConfigIssue[]
  readonly #unknown: (place: ConfigLocation, name: string, suggestion: Suggestion) => void
  #reported = 0
  passedOver = 0

  constructor(
    document: ConfigDocument,
    given: Map<string, LocatedValue>,
    errors: ConfigIssue[],
    unknown: (place: ConfigLocation, name: string, suggestion: Suggestion) => void,
  ) {
    this.#document = document
    this.#given = given
    this.#errors = errors
    this.#unknown = unknown
  }

  section(data: unknown, path: readonly string[]): void {
    if (data === undefined || data === null) return
    const place = this.#document.place(path)
    if (typeof data !== 'object' || Array.isArray(data)) {
      this.#errors.push({
        ...place,
        message: `this block must be a map of settings, not ${shown(data)}`,
        hint: 'see the Kairos documentation for this block',
      })
      return
    }
    for (const [name, value] of Object.entries(data)) this.#key(value, [...path, name])
  }

  #key(value: unknown, path: readonly string[]): void {
    const written = path.join('.')
    const key = KAIROS_SYNONYMS.get(written) ?? written
    if (KAIROS_TABLE.some((candidate) => candidate.key === key)) {
      if (value === null) return
      const place = this.#document.place(path)
      this.#given.set(key, { value: mergeValues(this.#given.get(key)?.value, value), place })
    } else if (KAIROS_TABLE.some((candidate) => candidate.key.startsWith(`${key}.`))) {
      this.section(value, path)
    } else if (this.#reported === REPORTED_KEYS_MAX) {
      this.passedOver += 1
    } else {
      this.#reported += 1
      // An unknown key is not an error, because Kairos ignores unknown keys and its files must also work with muster.
      const [block = '', ...rest] = path
      const known = KAIROS_TABLE.flatMap((entry) =>
        entry.key.startsWith(`${block}.`) ? [entry.key.slice(block.length + 1)] : [],
      )
      this.#unknown(this.#document.place(path), keyText(path.slice(-1)), suggestion(rest, known, block))
    }
  }
}
