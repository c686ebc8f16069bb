/** Determines which sites fleet.yaml means, their waves, and which of its entries apply to each site. */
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
  readonly saved: ClusterContext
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
  const requireKnown = (selector: string, path: KeyPath): void => {
    if (contexts.some((name) => selects(selector, name, groups))) return
    const message = isPattern(selector)
      ? `no context matches ${selector}`
      : `no context is called ${selector}`
    throw reader.mistake(path, message, 'correct the name, or run `muster context add`')
  }
  for (const [group, members] of groups) {
    if (contexts.includes(group) || isPattern(group))
      throw reader.mistake(['groups', group], 'is also a context or a pattern', 'rename the group')
    for (const [at, member] of members.entries()) {
      const path = written.itemPath(['groups', group], at)
      if (groups.has(member)) throw reader.mistake(path, 'a group cannot contain a group', 'list its sites')
      requireKnown(member, path)
    }
  }
  for (const [index, { sites }] of fleet.waves.entries())
    for (const [at, selector] of sites.entries())
      if (groups.get(selector)?.length !== 0) requireKnown(selector, ['waves', index, 'sites', at])

  const selectors = fleet.waves.map(({ sites }) => sites)
  const names = sitesByWave(selectors, contexts, groups)
  const placed = names.flat()
  const entries = written.keysAt(['sites'])
  for (const key of entries)
    if (!groups.has(key) && !placed.some((name) => selects(key, name, groups))) {
      const hint = contexts.includes(key) ? 'add the site to a wave' : nearest(key, placed, 'sites')
      throw reader.mistake(['sites', key], 'is in no wave', hint)
    }

  const siteOf = (name: string): PlacedSite => {
    const saved = all.get(name)
    if (saved === undefined) throw faulty.get(name)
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
