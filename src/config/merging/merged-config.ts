/** Merges the `muster:` blocks of all files, and tracks where each key was set. */
import type { HostProblem } from '../../core/base/problem.ts'
import { type ConfigIssue, type ConfigLocation, formatLocation, NO_LOCATION } from '../config-error.ts'
import { resolveRelativeToFile } from '../reading/config-files.ts'
import { extractToken } from '../reading/pasted-token.ts'
import type { MusterBlock } from './muster-block.ts'
import { type MusterKeys, mergeMusterKeys } from './schema.ts'

/** Keys that must agree in all files. Otherwise a leftover file could make the machine join another cluster. */
const KEYS_THAT_MUST_AGREE = ['token', 'token_file', 'expect'] as const

export interface MergedConfig {
  readonly values: MusterKeys
  locationOf(key: string): ConfigLocation
  /** Whether any file sets the key, even to an invalid value. */
  isSet(key: string): boolean
  /**
   * Whether the user may have tried to set the key, but it is invalid, misspelled or in an unreadable file. An error
   * has already been reported in those cases.
   */
  mayBeSet(key: string): boolean
}

/** Merges the `muster:` blocks of all files. `isPartial` is true if any file was unreadable or had misplaced keys. */
export function mergeBlocks(
  blocks: readonly MusterBlock[],
  isPartial: boolean,
  errors: ConfigIssue[],
): MergedConfig {
  for (const key of KEYS_THAT_MUST_AGREE) {
    const [firstBlock, ...laterBlocks] = blocks.filter(({ values }) => values[key] !== undefined)
    const conflictingBlock = laterBlocks.find(
      (block) => firstBlock !== undefined && normalizedValue(block, key) !== normalizedValue(firstBlock, key),
    )
    if (firstBlock === undefined || conflictingBlock === undefined) continue
    errors.push({
      ...conflictingBlock.locationOf(key),
      message: `differs from ${formatLocation(firstBlock.locationOf(key))}`,
      hint: 'remove one of the two values, because they describe different clusters',
    })
  }

  const lastBlockWith = (key: string): MusterBlock | undefined =>
    blocks.findLast(({ values }) => valueAt(values, key) !== undefined)

  const isInvalid = (key: string): boolean =>
    blocks.some(({ invalidKeys }) =>
      invalidKeys.some((path) => path === '' || path === key || key.startsWith(`${path}.`)),
    )

  const isMistyped = (key: string): boolean => errors.some(({ meant }) => meant === `muster.${key}`)

  return {
    values: blocks.reduce<MusterKeys>((merged, { values }) => mergeMusterKeys(merged, values), {}),
    locationOf: (key) => lastBlockWith(key)?.locationOf(key) ?? NO_LOCATION,
    isSet: (key) => lastBlockWith(key) !== undefined || isInvalid(key),
    mayBeSet: (key) => isPartial || isInvalid(key) || isMistyped(key),
  }
}

function normalizedValue(
  { values, document }: MusterBlock,
  key: (typeof KEYS_THAT_MUST_AGREE)[number],
): unknown {
  const value = values[key]
  if (typeof value !== 'string') return value
  return key === 'token_file' ? resolveRelativeToFile(document.file, value) : extractToken(value)
}

function valueAt(values: unknown, key: string): unknown {
  let value = values
  for (const step of key.split('.')) {
    if (typeof value !== 'object' || value === null) return undefined
    value = Object.entries(value).find(([name]) => name === step)?.[1]
  }
  return value
}

/**
 * The inputs for parsing one configuration section: the merged `muster:` block, and lists that collect errors and
 * warnings.
 */
export interface SectionInputs {
  readonly muster: MergedConfig
  readonly errors: ConfigIssue[]
  readonly warnings: HostProblem[]
}
