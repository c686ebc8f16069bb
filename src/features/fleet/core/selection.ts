/** Resolves the names, groups and patterns with which fleet.yaml, --only and --skip select sites. */

export type Groups = ReadonlyMap<string, readonly string[]>

/** In a pattern, `*` stands for any text. The name of a context cannot contain that character. */
export const isPattern = (selector: string): boolean => selector.includes('*')

export function matchesPattern(pattern: string, name: string): boolean {
  if (!isPattern(pattern)) return name === pattern
  const literals = pattern.split(/\*+/).map((text) => text.replace(/\W/g, '\\$&'))
  return new RegExp(`^${literals.join('.*')}$`).test(name)
}

export const selectsSite = (selector: string, name: string, groups: Groups): boolean =>
  (groups.get(selector) ?? [selector]).some((pattern) => matchesPattern(pattern, name))

/**
 * Returns the sites of each wave. A site belongs to the wave that lists its name, and otherwise to the first wave that
 * has a matching group or pattern.
 */
export function sitesByWave(
  waves: readonly (readonly string[])[],
  contexts: readonly string[],
  groups: Groups,
): string[][] {
  const assignedSites = new Set(waves.flat().filter((selector) => contexts.includes(selector)))
  return waves.map((selectors) =>
    selectors.flatMap((selector) => {
      if (contexts.includes(selector)) return [selector]
      const matching = contexts.filter(
        (name) => !assignedSites.has(name) && selectsSite(selector, name, groups),
      )
      for (const name of matching) assignedSites.add(name)
      return matching
    }),
  )
}
