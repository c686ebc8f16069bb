/** Merges the Kairos blocks of all files as Kairos does: maps by key, lists concatenated, later scalars winning. */
import type { HostProblem, ProblemCode } from '../../core/base/problem.ts'
import { isRecord } from '../../host/base/files/json.ts'
import {
  type ConfigIssue,
  type ConfigLocation,
  describeValue,
  formatKeyPath,
  formatLocation,
  REPORTED_KEYS_MAX,
} from '../config-error.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { type Suggestion, suggestKey } from '../reading/suggestion.ts'
import { coerceInteger } from '../reading/values.ts'
import { emptyKairosDraft, isEmptyOrFalse, KAIROS_BLOCKS, KAIROS_SYNONYMS, KAIROS_TABLE } from './kairos.ts'
import type { KairosDraft } from './types.ts'

interface LocatedValue {
  readonly value: unknown
  readonly location: ConfigLocation
}

export interface ParsedKairosConfig {
  readonly draft: KairosDraft
  readonly warnings: readonly HostProblem[]
  /** The Kairos keys that are set to a value other than false or empty. */
  readonly providedKeys: readonly string[]
  locationOf(key: string): ConfigLocation
  hasError(key: string): boolean
  hasWarning(key: string): boolean
  /** Returns the location of an unknown key that is probably a misspelling of `key`. */
  misspellingOf(key: string): ConfigLocation | null
}

/**
 * Translates the Kairos blocks to muster settings. A Kairos key is skipped if the equivalent key under `muster:` is
 * set, which the `isSetInMuster` callback reports.
 */
export function readKairosBlocks(
  documents: readonly ConfigDocument[],
  isSetInMuster: (musterKey: string) => boolean,
  errors: ConfigIssue[],
): ParsedKairosConfig {
  const warnings: HostProblem[] = []
  const warnedLocations = new Set<string>()

  const warn = (location: ConfigLocation, code: ProblemCode, message: string, hint: string): void => {
    warnedLocations.add(formatLocation(location))
    warnings.push({ code, message: `${formatLocation(location)}: ${message}`, hint })
  }

  const errorCountBefore = errors.length
  const providedValues = new Map<string, LocatedValue>()
  const unknownKeys: { readonly location: ConfigLocation; readonly meant: string | undefined }[] = []
  let hasP2p = false
  // Read only cloud-config files, because Kairos blocks in other files have already been reported as errors.
  for (const document of documents.filter(({ isCloudConfig }) => isCloudConfig)) {
    const blocks = document.topKeys().filter((key) => KAIROS_BLOCKS.includes(key))
    for (const block of new Set(blocks)) {
      hasP2p ||= block === 'p2p'
      const collector = new KairosKeyCollector(
        document,
        providedValues,
        errors,
        (location, name, { hint, meant }) => {
          unknownKeys.push({ location, meant })
          warn(location, 'config.ignored', `${name} is not a Kairos key and is ignored`, hint)
        },
      )
      collector.collectSection(document.block(block, errors), [block])
      if (collector.unreportedCount > 0) {
        const message = `has ${collector.unreportedCount} more keys that are not Kairos keys`
        warn(
          document.locationOf([block]),
          'config.ignored',
          message,
          'check that you specified the correct file',
        )
      }
    }
  }

  const draft = emptyKairosDraft()
  for (const entry of KAIROS_TABLE) {
    const { key, musterKey } = entry
    const provided = providedValues.get(key)
    // If there is a `p2p:` block, its unset keys are translated too, so that Kairos' defaults apply.
    if (provided === undefined && !(hasP2p && key.startsWith('p2p.'))) continue
    if (musterKey !== null && isSetInMuster(musterKey)) continue

    const location = provided?.location ?? { file: null, line: null, key }
    if (entry.isInactive?.(draft)) {
      if (!isEmptyOrFalse(provided?.value)) {
        warn(location, 'config.ignored', 'is ignored, as in Kairos', 'set k3s-agent.enabled to true')
      }
      continue
    }

    // Treat an empty string as unset, as Kairos does.
    const isSet = provided !== undefined && provided.value !== ''
    const message = isSet ? entry.validate(provided.value) : null
    if (message !== null) {
      errors.push({ ...location, message, hint: 'see the Kairos documentation for this key' })
    }

    const value = isSet && message === null ? provided.value : undefined
    entry.apply(value, draft, (code, text, hint) => warn(location, code, text, hint))
  }

  raiseExpectToMasterCount(draft, providedValues)

  const locationOf = (key: string): ConfigLocation =>
    providedValues.get(key)?.location ?? { file: null, line: null, key }

  return {
    draft,
    warnings,
    providedKeys: KAIROS_TABLE.map(({ key }) => key).filter(
      (key) => !isEmptyOrFalse(providedValues.get(key)?.value),
    ),
    locationOf,
    hasWarning: (key) => warnedLocations.has(formatLocation(locationOf(key))),
    hasError: (key) =>
      errors
        .slice(errorCountBefore)
        .some((error) => error.key !== null && `${key}.`.startsWith(`${error.key}.`)),
    misspellingOf: (key) => unknownKeys.find(({ meant }) => meant === key)?.location ?? null,
  }
}

/**
 * Raises `expect`, the number of machines that muster waits for before it forms a cluster, to at least `master_nodes` +
 * 1. Kairos waits for that many machines, because its `master_nodes` setting does not count the first server.
 */
function raiseExpectToMasterCount(
  draft: KairosDraft,
  providedValues: ReadonlyMap<string, LocatedValue>,
): void {
  const masters = coerceInteger(providedValues.get('p2p.auto.ha.master_nodes')?.value)
  if (draft.expect === null || typeof masters !== 'number') return
  if (draft.servers === 1 || masters < draft.expect.count) return
  draft.expect = { count: masters + 1, isFrom: 'master_nodes' }
}

function mergeValues(base: unknown, override: unknown): unknown {
  if (Array.isArray(base) && Array.isArray(override)) {
    const baseItems = new Set<unknown>(base)
    return [...base, ...override.filter((item) => !baseItems.has(item))]
  }

  if (!isRecord(base) || !isRecord(override)) return override
  const keys = [...new Set([...Object.keys(base), ...Object.keys(override)])]
  return Object.fromEntries(
    keys.map((key) => [key, key in override ? mergeValues(base[key], override[key]) : base[key]]),
  )
}

/** Walks one Kairos block, merges the values of known keys into `providedValues`, and reports unknown keys. */
class KairosKeyCollector {
  readonly #document: ConfigDocument
  readonly #providedValues: Map<string, LocatedValue>
  readonly #errors: ConfigIssue[]
  readonly #onUnknownKey: (location: ConfigLocation, name: string, suggestion: Suggestion) => void
  #reportedCount = 0
  unreportedCount = 0

  constructor(
    document: ConfigDocument,
    providedValues: Map<string, LocatedValue>,
    errors: ConfigIssue[],
    onUnknownKey: (location: ConfigLocation, name: string, suggestion: Suggestion) => void,
  ) {
    this.#document = document
    this.#providedValues = providedValues
    this.#errors = errors
    this.#onUnknownKey = onUnknownKey
  }

  collectSection(data: unknown, path: readonly string[]): void {
    if (data === undefined || data === null) return
    const location = this.#document.locationOf(path)
    if (typeof data !== 'object' || Array.isArray(data)) {
      this.#errors.push({
        ...location,
        message: `this block must be a map of settings, not ${describeValue(data)}`,
        hint: 'see the Kairos documentation for this block',
      })
      return
    }

    for (const [name, value] of Object.entries(data)) this.#collectKey(value, [...path, name])
  }

  #collectKey(value: unknown, path: readonly string[]): void {
    const writtenKey = path.join('.')
    const key = KAIROS_SYNONYMS.get(writtenKey) ?? writtenKey

    if (KAIROS_TABLE.some((candidate) => candidate.key === key)) {
      if (value === null) return
      const location = this.#document.locationOf(path)
      this.#providedValues.set(key, {
        value: mergeValues(this.#providedValues.get(key)?.value, value),
        location,
      })
    } else if (KAIROS_TABLE.some((candidate) => candidate.key.startsWith(`${key}.`))) {
      this.collectSection(value, path)
    } else if (this.#reportedCount === REPORTED_KEYS_MAX) {
      this.unreportedCount += 1
    } else {
      this.#reportedCount += 1
      // An unknown key is not an error, because Kairos ignores unknown keys and its files must also work with muster.
      const [block = '', ...keysInBlock] = path
      const knownKeys = KAIROS_TABLE.flatMap((entry) =>
        entry.key.startsWith(`${block}.`) ? [entry.key.slice(block.length + 1)] : [],
      )
      this.#onUnknownKey(
        this.#document.locationOf(path),
        formatKeyPath(path.slice(-1)),
        suggestKey(keysInBlock, knownKeys, block),
      )
    }
  }
}
