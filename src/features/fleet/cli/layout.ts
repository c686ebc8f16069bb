/** Determines which sites fleet.yaml means, their waves, and which of its entries apply to each site. */

import { CliError } from '../../../cli/framework/errors.ts'
import { nearest } from '../../../cli/framework/nearest.ts'
import type { ClusterContext, ClusterContexts } from '../../../cli/sites/contexts-file.ts'
import type { KeyPath } from '../../../config/reading/written-yaml.ts'
import { type Groups, isPattern, selects, sitesByWave } from '../core/selection.ts'
import type { SiteEntry } from './fleet-file.ts'
import type { FolderReader } from './folder-reader.ts'
import type { Wave } from './waves.ts'

/** The top level of fleet.yaml, or one entry under `sites`. */
export interface Layer {
  readonly entry: SiteEntry
  readonly path: KeyPath
}

export interface PlacedSite {
  readonly name: string
  /** The site's context, or the reason why it has none. */
  readonly saved: ClusterContext | Error
  /** The top level, then the matching groups and patterns in the file's order, and last the site's own entry. */
  readonly layers: readonly Layer[]
}

export interface Layout {
  readonly waves: readonly Wave<PlacedSite>[]
  readonly groups: Groups
  /** The contexts that are in no wave. */
  readonly unplaced: readonly string[]
}

export function layoutOf(reader: FolderReader, { all, faulty }: ClusterContexts): Layout {
  const { fleet, written } = reader.file
  const contexts = [...all.keys(), ...faulty.keys()]
  const groups = new Map(Object.entries(fleet.groups))
  const selectors = fleet.waves.map(({ sites }) => sites)
  const entries = written.keysAt(['sites'])
  // The folder can name a site before it has a context, or after its context was removed.
  const named = [...selectors, ...groups.values(), entries]
    .flat()
    .filter((word) => !isPattern(word) && !groups.has(word))
  const names = sitesByWave(selectors, [...new Set([...contexts, ...named])], groups)
  const placed = names.flat()

  const siteOf = (name: string): PlacedSite => {
    const saved = all.get(name) ?? noContextError(name, faulty.get(name))
    const shared = entries.filter((key) => key !== name && selects(key, name, groups))
    const keys = entries.includes(name) ? [...shared, name] : shared
    const own = keys.flatMap((key) =>
      fleet.sites[key] ? [{ entry: fleet.sites[key], path: ['sites', key] }] : [],
    )
    return { name, saved, layers: [{ entry: fleet, path: [] }, ...own] }
  }
  const waves = fleet.waves.map(({ name, soak = fleet.soak, max_failed: allowance }, index) => ({
    ...{ name, soakMs: soak, allowance },
    sites: (names[index] ?? []).map(siteOf),
  }))
  return { waves, groups, unplaced: contexts.filter((name) => !placed.includes(name)) }
}

const noContextError = (name: string, invalid: Error | undefined): CliError =>
  new CliError(
    'MUSTER_E_CONTEXTS',
    invalid?.message ?? `no context is called ${name}`,
    invalid
      ? 'correct the contexts file'
      : 'run `muster context add`, or correct or remove the name in fleet.yaml',
  )

/** Throws for a mistake in the names, and warns about a pattern that matches no site. */
export function checkLayout(
  { waves, groups, unplaced }: Layout,
  reader: FolderReader,
  contexts: ClusterContexts,
): void {
  const { fleet, written } = reader.file
  for (const [group, members] of groups) {
    if (contexts.all.has(group) || contexts.faulty.has(group) || isPattern(group))
      throw reader.mistake(['groups', group], 'is also a context or a pattern', 'rename the group')
    const nested = members.findIndex((member) => groups.has(member))
    if (nested >= 0)
      throw reader.mistake(
        written.itemPath(['groups', group], nested),
        'a group cannot contain a group',
        'list its sites',
      )
  }
  const placed = waves.flatMap(({ sites }) => sites.map(({ name }) => name))
  const matches = (selector: string, names: readonly string[]): boolean =>
    groups.has(selector) || names.some((name) => selects(selector, name, groups))
  const selectors = new Set([...fleet.waves.map(({ sites }) => sites), ...groups.values()].flat())
  const unmatched = [...selectors].filter((selector) => !matches(selector, [...placed, ...unplaced]))
  for (const selector of unmatched) reader.context.printNote(`warning: no context matches ${selector}`)
  for (const key of written.keysAt(['sites'])) {
    if (matches(key, placed) || unmatched.includes(key)) continue
    const hint = unplaced.includes(key) ? 'add the site to a wave' : nearest(key, placed, 'sites')
    throw reader.mistake(['sites', key], 'is in no wave', hint)
  }
}
