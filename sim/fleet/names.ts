/** Draws a fleet.yaml, and mistypes each name in it in turn. The production code must accept only the original. */

import { UsageError } from '../../src/cli/framework/errors.ts'
import type { ClusterContexts } from '../../src/cli/sites/contexts-file.ts'
import { ConfigError } from '../../src/config/config-error.ts'
import { parseFleetFile } from '../../src/features/fleet/cli/fleet-file.ts'
import { buildLayout, checkLayout } from '../../src/features/fleet/cli/layout.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import { VIOLATIONS } from './violations.ts'

const SHOPS = Array.from({ length: 9 }, (_, index) => `shop-${index + 1}`)
/** A shop that has no context yet. */
const PLANNED = 'shop-77'
/** The checks read only the names of the contexts, so these need no addresses or keys. */
const CONTEXTS: ClusterContexts = {
  current: null,
  byName: new Map(),
  invalidEntries: new Map(SHOPS.map((name) => [name, new UsageError('simulated', '')])),
}

/** Returns the first violation, or null. */
export function checkNames(seed: number): string | null {
  const random = randomFrom(seed, 'fleet names')
  const text = drawFleet(random)
  if (!isAccepted(text)) return `${VIOLATIONS.rejected}: ${text}`
  for (const { 0: name, index } of text.matchAll(/shop-\d+|airport/g)) {
    const mistyped = text.slice(0, index) + mistype(name, random) + text.slice(index + name.length)
    if (isAccepted(mistyped)) return `${VIOLATIONS.mistyped}: ${mistyped}`
  }
  return null
}

function drawFleet(random: Random): string {
  const shops = random.shuffled(SHOPS)
  const pilots = shops.splice(0, random.between(1, 2))
  const airport = shops.splice(0, random.between(1, 3))
  const last = shops.splice(0, 1)
  const entries = random.shuffled(SHOPS).slice(0, 2)
  if (random.perMille(500)) entries.push('airport')
  if (random.perMille(500)) {
    random.pick([pilots, airport, last]).push(PLANNED)
    entries.push(PLANNED)
  }
  const waves = [pilots, ['airport'], random.pick([shops, ['shop-*'], ['*']]), last]
  return [
    `groups: ${JSON.stringify({ airport })}`,
    `waves: ${JSON.stringify(waves.map((sites, index) => ({ name: `wave-${index}`, sites })))}`,
    `sites: {${entries.map((name) => `"${name}": {window: 23:00-01:00}`).join(', ')}}`,
  ].join('\n')
}

/** Doubles, replaces, drops or swaps a character. The result is never another valid name. */
function mistype(name: string, random: Random): string {
  const at = random.below(name.length)
  const before = name.slice(0, at)
  const character = name.charAt(at)
  const after = name.slice(at + 1)
  const typos = [
    before + character + character + after,
    `${before}x${after}`,
    before + after,
    before + after.charAt(0) + character + after.slice(1),
  ]
  return random.pick(typos.filter((typo) => ![name, PLANNED, ...SHOPS].includes(typo)))
}

function isAccepted(text: string): boolean {
  const file = parseFleetFile({
    file: 'fleet.yaml',
    text,
    isDiscovered: false,
    isWorldReadable: false,
    brokenLine: null,
  })
  const refusal = new ConfigError([{ ...file.document.locationOf([]), message: 'refused', hint: '' }])
  const reader = { file, configError: () => refusal }
  try {
    checkLayout(buildLayout(reader, CONTEXTS), reader, CONTEXTS)
    return true
  } catch (error) {
    if (error !== refusal) throw error
    return false
  }
}
